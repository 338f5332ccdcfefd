"""Watches documents across restarts of the node and broken connections."""

import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from . import api
from .documents import Document
from .errors import Error, Unavailable
from .node import Node, pauses
from .query import has_wildcard
from .scope import Scope
from .sync import await_first_sync

log = logging.getLogger("peat")

# A watch that has worked ends only after so many refusals in a row, about five seconds. The node also refuses while
# a token or certificate is being replaced.
MAX_REFUSALS = 7
MAX_PAUSE = 10
# Seconds in which a new node may learn of its first peer.
MAX_ALONE = 10


@dataclass(frozen=True)
class Upserted(Document):
    """The document exists, or was created or changed: at the time `written`, in RFC 3339."""

    written: str
    token: str
    is_local: bool | None = field(default=None, kw_only=True, compare=False)
    """Whether an application on this node made the change. None if the node does not know, as in the snapshot."""


@dataclass(frozen=True)
class Ranked(Upserted):
    """A document of a view, which is in the ascending order of `sort_key`."""

    sort_key: str


@dataclass(frozen=True)
class Deleted:
    """The document was deleted or has expired. With `is_unmatched` it still exists, but has left the query."""

    collection: str
    id: str
    token: str
    is_unmatched: bool = False
    partial: bool = False
    """The node no longer has the document, which may still exist in the mesh."""
    is_local: bool | None = field(default=None, kw_only=True, compare=False)
    """As in `Upserted`."""


@dataclass(frozen=True)
class SnapshotComplete:
    """Every document that was stored when the watch began was reported. It repeats if `partial` is or was set."""

    token: str
    partial: bool = False
    """The node may lack watched documents: it is a partial replica (`--hold`), or some are quarantined or lost."""


@dataclass(frozen=True)
class Connected:
    """The node answers, for the first time or after `Lost`."""


@dataclass(frozen=True)
class Lost:
    """The node does not answer. The watch keeps trying."""

    error: Error


Event = Upserted | Deleted | SnapshotComplete
ConnectionEvent = Connected | Lost

E_co = TypeVar("E_co", bound=Event | ConnectionEvent, covariant=True)


class Watch(Iterable[E_co]):
    """Yields every stored document, then `SnapshotComplete`, then every change, until it is closed.

    If the node cannot resume, the watch yields all documents again, and those that are gone as deleted. On a node with
    a new store, the deletes and `SnapshotComplete` wait for the initial sync.

    To continue after a restart of your program, save the `token` of the last event that you have handled. If you get
    `SnapshotComplete` then, the node could not resume: forget documents that you have saved and did not get again.
    """

    def __init__(self, node: Node, request: api.WatchRequest, connection_events: bool) -> None:
        self._node = node
        # Continues after the last event that the reader has handled.
        self._request = request
        self._connection_events = connection_events
        # The documents that the reader has, each with the number of the last snapshot that had it.
        self._known: dict[tuple[str, str], int] = {}
        self._snapshot = 0
        self._is_complete = self._holds_part = False
        # The node could not resume, and no snapshot after its initial sync has shown yet what is gone.
        self._is_doubtful = False
        # The present stream began before the initial sync, so its snapshot may lack documents.
        self._is_early = False
        self._scope = Scope()

    def __iter__(self) -> Iterator[E_co]:
        return self._follow()

    def _follow(self) -> Iterator[Any]:
        tries, has_worked, refusals = pauses(MAX_PAUSE), False, 0
        is_connected = None
        has_synced = threading.Event()
        while not self._scope.cancelled.is_set():
            self._snapshot += 1
            started, has_events = time.monotonic(), False
            try:
                for message in self._messages(has_synced):
                    if not is_connected and self._connection_events:
                        yield Connected()
                    is_connected = True
                    if message is not None:
                        yield from self._events(message)
                        self._request["after"], has_events = message.get("token", ""), True
                raise Unavailable("UNAVAILABLE", "the node ended the stream")
            except Error as error:
                failure = error
            if self._scope.cancelled.is_set():
                return
            # A node of an earlier release knows no views.
            if has_synced.is_set() or (failure.message.startswith("view is unknown") and self._request.pop("view", None)):
                continue
            if has_events or time.monotonic() - started > MAX_PAUSE:
                tries, has_worked, refusals = pauses(MAX_PAUSE), True, 0
            if failure.code == "FAILED_PRECONDITION" and self._request["after"]:
                self._request["after"], self._is_doubtful = "", True
                continue
            refusals = 0 if isinstance(failure, Unavailable) else refusals + 1
            if refusals >= (MAX_REFUSALS if has_worked else 1):
                raise failure
            if is_connected is not False and self._connection_events:
                yield Lost(failure)
            elif is_connected is not False:
                log.warning("the watch has no connection, and keeps trying: %s", failure)
            is_connected = False
            self._scope.cancelled.wait(next(tries))

    def close(self) -> None:
        """Ends the iteration, from any thread."""
        self._scope.cancel()

    def __enter__(self) -> "Watch[E_co]":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _messages(self, has_synced: threading.Event) -> Iterator[api.WatchEvent | None]:
        """One stream. If it is early, it breaks at the initial sync and sets `has_synced` for the next."""
        must_ask = self._is_doubtful and not has_synced.is_set()
        has_synced.clear()
        if has_wildcard(self._request.get("query")):
            self._scope.run(self._require_wildcards)
        self._is_early = must_ask and self._scope.run(lambda: self._first_sync(0)) != "FIRST_SYNC_DONE"
        if self._is_doubtful and not self._is_early:
            self._request["after"] = ""
        stream = self._node.stream("/peat.node.v1.Node/Watch", self._request, reports_open=True)
        with closing(stream), ExitStack() as end:
            # The first step opens the connection.
            yield self._scope.run(lambda: next(stream))
            if self._is_early:
                waiting = Scope()
                end.callback(waiting.cancel)
                work = partial(self._break_at_first_sync, waiting, has_synced)
                threading.Thread(target=waiting.run, args=[work], daemon=True).start()
            yield from stream

    def _require_wildcards(self) -> None:
        if not api.PeatSidecarClient(self._node).get_status({}).get("apiRevision"):
            raise Error("UNIMPLEMENTED", "this node takes a * for a name: upgrade it")

    def _break_at_first_sync(self, own: Scope, has_synced: threading.Event) -> None:
        while not own.cancelled.is_set():
            with suppress(Error):
                if self._first_sync(MAX_ALONE) in ("FIRST_SYNC_DONE", "FIRST_SYNC_ALONE"):
                    has_synced.set()
                    self._scope.disconnect()
                    return

    def _first_sync(self, timeout: float) -> api.FirstSync:
        try:
            return await_first_sync(api.NodeClient(self._node), timeout)
        except Error as error:
            if isinstance(error, Unavailable) or error.code == "CANCELLED":
                raise
            # The node runs an earlier release, or refuses the caller. The stream reports the latter.
            return "FIRST_SYNC_DONE"

    def _events(self, message: api.WatchEvent) -> Iterator[Event]:
        # A later watch that resumed from an early stream would never report what is gone.
        token = "" if self._is_early else message.get("token", "")
        if message.get("snapshotComplete"):
            if self._is_early:
                return
            self._is_doubtful, holds_part = False, message.get("partial", False)
            for key in [key for key, snapshot in self._known.items() if snapshot < self._snapshot]:
                del self._known[key]
                yield Deleted(*key, token="", partial=holds_part)
            if not self._is_complete or holds_part or self._holds_part:
                self._is_complete, self._holds_part = True, holds_part
                yield SnapshotComplete(token, holds_part)
            return
        key = collection, id = message["collection"], message["docId"]
        # Nodes of earlier releases ignore the prefix.
        if not id.startswith(self._request["idPrefix"]):
            return
        if message["changeType"] == "CHANGE_TYPE_UPSERT":
            self._known[key] = self._snapshot
            parts = collection, id, message["jsonData"], message["version"], message["written"], token
            is_incomplete = message.get("incomplete", False)
            if "sortKey" in message:
                yield Ranked(*parts, message["sortKey"], is_incomplete=is_incomplete)
            else:
                yield Upserted(*parts, is_local=message.get("local"), is_incomplete=is_incomplete)
            return
        is_unmatched = message["changeType"] == "CHANGE_TYPE_UNMATCHED"
        # Without a snapshot, the reader may have the document from an earlier watch.
        if self._known.pop(key, None) or not is_unmatched or not self._is_complete:
            yield Deleted(collection, id, token, is_unmatched, is_local=message.get("local"))


class Follower:
    """Passes the events of a watch to `apply` on a thread of its own, while it holds `changed`.

    If `apply` returns False, nobody is woken.
    """

    def __init__(self, watch: Watch[Any], apply: Callable[[Any], bool | None]) -> None:
        self.changed = threading.Condition()
        self._has_ended = False
        self._failure: Exception | None = None
        threading.Thread(target=self._read, args=(watch, apply), daemon=True).start()

    def wait_for(self, condition: Callable[[], object], timeout: float | None = None) -> bool:
        """Returns False if the watch was closed, and raises its error. The caller holds `changed`."""
        self.changed.wait_for(lambda: self._has_ended or condition(), timeout)
        if self._failure:
            raise self._failure
        return not self._has_ended

    def _read(self, watch: Watch[Any], apply: Callable[[Any], bool | None]) -> None:
        try:
            for event in watch:
                with self.changed:
                    if apply(event) is not False:
                        self.changed.notify_all()
        except Exception as error:  # noqa: BLE001 - `wait_for` raises it
            self._failure = error
        with self.changed:
            self._has_ended = True
            self.changed.notify_all()
