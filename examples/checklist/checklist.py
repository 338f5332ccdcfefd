"""A checklist that people tick off on different nodes, with or without a connection between them.

checklist.py LIST add TEXT       adds an item and prints its id
checklist.py LIST tick ID NAME   marks an item as done by NAME
checklist.py LIST note ID TEXT   adds a note to an item
checklist.py LIST show           prints the list
checklist.py LIST watch          prints the open items whenever they change
"""

import sys
import uuid
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

import peat

COLLECTION = "checklist_items"
UTC = timezone.utc  # noqa: UP017 - Python 3.10 has no datetime.UTC


@dataclass
class Item:
    """Each item is a document, so that items from different nodes never conflict. Its id begins with its list."""

    text: str
    added: datetime
    done_by: str | None = None
    notes: list[str] = field(default_factory=list)


def change(client: peat.Client, id: str, **changes: Any) -> None:
    """An update preserves concurrent changes. The condition prevents it from creating an incomplete item."""
    while True:
        try:
            client.update(COLLECTION, id, **changes, if_version=client.get(COLLECTION, id).version)
            return
        except peat.Aborted:
            continue


def line(document: peat.Document) -> str:
    item = document.decode(Item)
    return " ".join([f"[{item.done_by or ' '}]", item.text, *(f"({note})" for note in item.notes)])


def main(client: peat.Client, arguments: list[str]) -> None:
    match arguments:
        case [name, "add", text]:
            id = uuid.uuid4().hex[:12]
            client.put(COLLECTION, f"{name}:{id}", Item(text, datetime.now(UTC)))
            print(id)
        case [name, "tick", id, person]:
            change(client, f"{name}:{id}", merge={"done_by": person})
        case [name, "note", id, text]:
            change(client, f"{name}:{id}", append={"notes": text})
        case [name, "show"]:
            if not client.wait_first_sync(timeout=0):
                print("This node has not completed its initial sync, so the list may be incomplete.", file=sys.stderr)
            for document in client.list(COLLECTION, prefix=f"{name}:", order_by="added"):
                print(document.id.removeprefix(f"{name}:"), line(document))
        case [name, "watch"]:
            is_open = peat.field("done_by").eq(None) | ~peat.field("done_by").exists()
            for state in client.view(COLLECTION, prefix=f"{name}:", query=is_open, order_by="added"):
                title = "Open:" if state.is_current else "Open when the node last answered:"
                print(title, ", ".join(map(line, state.documents)) or "nothing", flush=True)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(peat.Client(), sys.argv[1:])
    except peat.Error as error:
        sys.exit(error.message)
    except KeyboardInterrupt:
        pass
