"""Keeps the result of a query up to date."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from . import api
from .documents import Document
from .errors import Unavailable
from .query import Selection, select
from .watch import Connected, ConnectionEvent, Deleted, Event, Follower, Lost, Ranked, SnapshotComplete, Upserted, Watch


@dataclass(frozen=True)
class ViewState:
    """The result of a query. While the node does not answer, `is_current` is false and it may be outdated."""

    documents: Sequence[Document]
    is_current: bool
    is_partial: bool = False
    """The node may lack selected documents: it is a partial replica (`--hold`), or some are quarantined or lost."""


class View(Iterator[ViewState]):
    """Yields the whole result of a query, and again whenever it has changed. A slow reader gets only the latest.

    With a limit of up to 10,000, it keeps only so many documents in memory.
    """

    def __init__(self, watch: Watch[Event | ConnectionEvent], selection: Selection) -> None:
        self._watch = watch
        # The thread that follows the watch has no reference to the view, so dropping the view ends it.
        self._states = Table(api.NodeClient(watch._node), selection).states(watch)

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

    def __init__(self, node: api.NodeClient, selection: Selection) -> None:
        self._node, self._selection = node, selection
        self._documents: dict[str, Upserted] = {}
        self._result: list[Document] = []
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
                documents = self._ordered(entries, is_current)
                summary = is_current, is_partial, [(it.id, it.version, it.is_incomplete) for it in documents]
                if summary != last:
                    last = summary
                    yield ViewState(documents, is_current, is_partial)

    def _apply(self, event: Event | ConnectionEvent) -> bool:
        """Returns whether there is a state to show."""
        self._is_changed = True
        match event:
            case Upserted():
                self._documents[event.id] = event
            case Deleted():
                self._documents.pop(event.id, None)
            case SnapshotComplete():
                self._is_complete, self._is_partial = True, event.partial
            case Connected() | Lost():
                self._is_lost = isinstance(event, Lost)
        return self._is_complete or self._is_lost

    def _ordered(self, entries: list[Upserted], is_current: bool) -> list[Document]:
        ranked = [each for each in entries if isinstance(each, Ranked)]
        if len(ranked) == len(entries):
            self._result = [*sorted(ranked, key=lambda each: each.sort_key)[: self._selection.limit]]
        elif is_current:
            # A node of an earlier release sorts only lists.
            with suppress(Unavailable):
                self._result = [*select(self._node, self._selection)]
        return [*self._result]
