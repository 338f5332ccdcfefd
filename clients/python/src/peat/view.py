"""Keeps the result of a query up to date."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from .documents import Document, fields
from .query import Selection, field
from .watch import Connected, ConnectionEvent, Deleted, Event, Follower, Lost, SnapshotComplete, Upserted, Watch


@dataclass(frozen=True)
class ViewState:
    """The result of a query. While the node does not answer, `is_current` is false and it may be outdated."""

    documents: Sequence[Document]
    is_current: bool
    is_partial: bool = False
    """The node is a partial replica (`--hold`) that may lack selected documents."""


class View(Iterator[ViewState]):
    """Yields the whole result of a query, and again whenever it has changed. A slow reader gets only the latest.

    It keeps every document that matches in memory, also those beyond the limit.
    """

    def __init__(self, watch: Watch[Event | ConnectionEvent], selection: Selection) -> None:
        self._watch = watch
        # The thread that follows the watch has no reference to the view, so dropping the view ends it.
        self._states = Table(selection).states(watch)

    def __next__(self) -> ViewState:
        return next(self._states)

    def close(self) -> None:
        """Ends the iteration, from any thread."""
        self._watch.close()

    def __enter__(self) -> "View":  # noqa: PYI034 - Python 3.10 has no Self
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Table:
    """The documents of a view."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        # By id, each with the key that orders it. None: it lacks the field to order by.
        self._documents: dict[str, tuple[Any, Document]] = {}
        self._is_complete = self._is_lost = self._is_changed = self._is_partial = False

    def states(self, watch: Watch[Event | ConnectionEvent]) -> Iterator[ViewState]:
        follower, last = Follower(watch, self._apply), None
        with watch:
            while True:
                with follower.changed:
                    if not follower.wait_for(lambda: self._is_changed and (self._is_complete or self._is_lost)):
                        return
                    self._is_changed = False
                    entries, is_current, is_partial = [*self._documents.values()], not self._is_lost, self._is_partial
                documents = self._ordered(entries)
                summary = is_current, is_partial, [(each.id, each.version) for each in documents]
                if summary != last:
                    last = summary
                    yield ViewState(documents, is_current, is_partial)

    def _apply(self, event: Event | ConnectionEvent) -> None:
        self._is_changed = True
        match event:
            case Upserted():
                self._documents[event.id] = sort_key(event, self._selection.order_by), event
            case Deleted():
                self._documents.pop(event.id, None)
            case SnapshotComplete():
                self._is_complete, self._is_partial = True, event.partial
            case Connected() | Lost():
                self._is_lost = isinstance(event, Lost)

    def _ordered(self, entries: list[tuple[Any, Document]]) -> list[Document]:
        entries.sort(key=lambda entry: (entry[0] or (), entry[1].id), reverse=self._selection.descending)
        entries.sort(key=lambda entry: entry[0] is None)
        return [document for _, document in entries[: self._selection.limit]]


def sort_key(document: Document, order_by: str) -> tuple[Any, ...] | None:
    """Orders as `ListRequest.order_by` does."""
    if not order_by:
        return None
    value: Any = fields(document)
    for name in field(order_by).path.split("/")[1:]:
        members = {str(index): each for index, each in enumerate(value)} if isinstance(value, list) else value
        name = name.replace("~1", "/").replace("~0", "~")
        if not isinstance(members, dict) or name not in members:
            return None
        value = members[name]
    return ranked(value)


def ranked(value: Any) -> tuple[int, Any]:
    """Orders values by their types first."""
    if isinstance(value, list):
        return 4, [ranked(each) for each in value]
    if isinstance(value, dict):
        return 5, [(name, ranked(value[name])) for name in sorted(value)]
    return {type(None): 0, bool: 1, int: 2, float: 2, str: 3}[type(value)], value
