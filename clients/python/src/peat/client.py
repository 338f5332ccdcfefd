"""Reads and writes documents, finds agents and sends them commands."""

import math
import threading
import time
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal, overload
from weakref import WeakSet

from . import api as stubs
from . import documents, files, merges, sync
from .documents import Delete, Document, Edit, Merge, MergeElement, Put, RemoveElement, Update
from .errors import BatchError, Error, NotFound
from .files import Content, FileInfo, FileProgress
from .fleet import COMMANDS, DEPLOYMENTS, KEPT, PLATFORMS, RESULTS, FleetMember, Result, members
from .merges import Conflict, Keyed, MergeRule
from .node import File, Node
from .query import Group, Query, Selection, aggregate, select
from .sync import SyncState
from .values import encode, pointer
from .view import View
from .watch import ConnectionEvent, Event, Watch

POLL_INTERVAL = 0.1
# The first API revision with keyed lists.
KEYED_REVISION = 3


class Client:
    """A client of the node beside your program. Threads may share it.

    `api` is `http://HOST:PORT`, `https://HOST:PORT` or `unix:///PATH`. `ca`, `cert`, `key` and `token_file` name files:
    the CA of the node's certificate, a certificate to present, its key, and a token to send. Omitted settings come from
    the environment variables `PEAT_NODE_API`, `PEAT_NODE_API_CA`, `_CERT`, `_KEY` and `_TOKEN_FILE`.

    A call times out after `timeout` seconds. Until then it waits for a node that is starting. `node` and `sidecar` have
    every call of the API.
    """

    def __init__(
        self,
        api: str = "",
        *,
        ca: File = "",
        cert: File = "",
        key: File = "",
        token_file: File = "",
        timeout: float = 10,
    ) -> None:
        self._node = Node(api, ca, cert, key, token_file, timeout)
        self.node = stubs.NodeClient(self._node)
        self.sidecar = stubs.PeatSidecarClient(self._node)
        self._watches: WeakSet[Watch[Any]] = WeakSet()
        self._lock = threading.Lock()
        self._has_keyed_lists = False
        self.is_closed = False

    def get(self, collection: str, id: str) -> Document:
        """Reads a document. Raises `NotFound` if there is none."""
        [document] = self.get_many(collection, [id])
        if document is None:
            raise NotFound("NOT_FOUND", f"there is no document {collection}/{id}")
        return document

    def get_many(self, collection: str, ids: Iterable[str]) -> Sequence[Document | None]:
        """Reads any number of documents in few calls. The result has None for each id without a document."""
        if isinstance(ids, str):
            raise TypeError("get_many takes a list of ids, not a string")
        return documents.read(self.node, collection, [*ids])

    def merge(
        self,
        collection: str,
        id: str,
        fields: Mapping[str, Any],
        *,
        as_default: bool = False,
        if_absent: bool = False,
        if_exists: bool = False,
        if_version: str | None = None,
        ttl: float = 0,
        keep_ttl: bool = False,
        only_changes: bool = False,
        stored_by: int = 0,
        volumes_only: bool = False,
    ) -> str:
        """Sets some fields of a document and removes those that are None. Creates the document if there is none.

        Returns the new version. Raises `Aborted` if the document exists (`if_absent`), is missing (`if_exists`) or has
        another version (`if_version`). The document expires after `ttl` seconds unless it is written again, and with
        `keep_ttl` at the time that an earlier write has set. `stored_by` waits until this number of peers have stored
        it too. `volumes_only` counts only peers with a volume, and waits for at least one.

        Each named field beats earlier writes of other nodes, even if its value stays. A program that merges the same
        values again and again sets `only_changes`, which writes only those that differ.

        `as_default` writes a default document: any write or delete of the same id, on any node, takes precedence.
        If this node knows of such a write, nothing happens and the version is empty.
        """
        edit = Merge(
            collection,
            id,
            fields,
            as_default=as_default,
            if_absent=if_absent,
            if_exists=if_exists,
            if_version=if_version,
            ttl=ttl,
            keep_ttl=keep_ttl,
            only_changes=only_changes,
        )
        return self._write(edit, stored_by, volumes_only)

    def put(
        self,
        collection: str,
        id: str,
        value: Any,
        *,
        as_default: bool = False,
        if_absent: bool = False,
        if_exists: bool = False,
        if_version: str | None = None,
        ttl: float = 0,
        keep_ttl: bool = False,
        stored_by: int = 0,
        volumes_only: bool = False,
    ) -> str:
        """Creates a document from a dict or dataclass, or replaces it, including concurrent changes.

        Has the options of `merge`.
        """
        edit = Put(
            collection,
            id,
            value,
            as_default=as_default,
            if_absent=if_absent,
            if_exists=if_exists,
            if_version=if_version,
            ttl=ttl,
            keep_ttl=keep_ttl,
        )
        return self._write(edit, stored_by, volumes_only)

    def update(
        self,
        collection: str,
        id: str,
        *,
        merge: Mapping[str, Any] | None = None,
        increment: Mapping[str, int] | None = None,
        append: Mapping[str, Any] | None = None,
        if_exists: bool = False,
        if_version: str | None = None,
        ttl: float = 0,
        keep_ttl: bool = False,
        only_changes: bool = False,
        stored_by: int = 0,
        volumes_only: bool = False,
    ) -> str:
        """Merges fields, adds to counters and appends an element to lists: all or none, and without a read.

        Fields are named as for `field`. A counter needs its rule from `set_merge_rules`. The update is sent only once:
        after `Unavailable` it may or may not have been applied.
        """
        edit = Update(
            collection,
            id,
            merge=merge,
            increment=increment,
            append=append,
            if_exists=if_exists,
            if_version=if_version,
            ttl=ttl,
            keep_ttl=keep_ttl,
            only_changes=only_changes,
        )
        return self._write(edit, stored_by, volumes_only)

    def merge_element(
        self,
        collection: str,
        id: str,
        list: str,
        key: str | int,
        fields: Mapping[str, Any],
        *,
        if_exists: bool = False,
        if_version: str | None = None,
        ttl: float = 0,
        keep_ttl: bool = False,
        only_changes: bool = False,
        stored_by: int = 0,
        volumes_only: bool = False,
    ) -> str:
        """As `merge`, for the element with this key in a list that has the rule `Keyed`.

        The list is named as for `field`. Fails if it has no such element: `update` appends one.
        """
        edit = MergeElement(
            collection,
            id,
            list,
            key,
            fields,
            if_exists=if_exists,
            if_version=if_version,
            ttl=ttl,
            keep_ttl=keep_ttl,
            only_changes=only_changes,
        )
        return self._write(edit, stored_by, volumes_only)

    def remove_element(
        self,
        collection: str,
        id: str,
        list: str,
        key: str | int,
        *,
        if_exists: bool = False,
        if_version: str | None = None,
        ttl: float = 0,
        keep_ttl: bool = False,
        stored_by: int = 0,
        volumes_only: bool = False,
    ) -> str:
        """Removes the element with this key from a list that has the rule `Keyed`. Succeeds if there is none."""
        edit = RemoveElement(
            collection, id, list, key, if_exists=if_exists, if_version=if_version, ttl=ttl, keep_ttl=keep_ttl
        )
        return self._write(edit, stored_by, volumes_only)

    def delete(
        self, collection: str, id: str, *, if_version: str | None = None, stored_by: int = 0, volumes_only: bool = False
    ) -> None:
        """Deletes a document on every node. Succeeds if there is none."""
        self._write(Delete(collection, id, if_version=if_version), stored_by, volumes_only)

    def _require_keyed_lists(self, edits_or_rules: Iterable[object]) -> None:
        """Fails if one of them needs keyed lists, and the node has none.

        One answer is enough: a node that is downgraded later refuses them too, only less clearly.
        """
        is_needed = any(isinstance(each, Keyed | MergeElement | RemoveElement) for each in edits_or_rules)
        if not is_needed or self._has_keyed_lists:
            return
        if self.sidecar.get_status({}).get("apiRevision", 0) < KEYED_REVISION:
            raise Error("UNIMPLEMENTED", "the node runs an earlier release, which has no keyed lists")
        self._has_keyed_lists = True

    def _write(self, edit: Edit, stored_by: int, volumes_only: bool) -> str:
        self._require_keyed_lists([edit])
        [result] = documents.write(self.node, [edit], stored_by, volumes_only)
        if isinstance(result, Error):
            raise result
        return result

    def write_many(self, edits: Iterable[Edit], *, stored_by: int = 0, volumes_only: bool = False) -> Sequence[str]:
        """Applies any number of edits in few calls, and returns their versions.

        Not atomic: an edit that fails does not stop the others. `BatchError` then has the result of each.
        """
        edits = [*edits]
        self._require_keyed_lists(edits)
        results = documents.write(self.node, edits, stored_by, volumes_only)
        failed = [(edit, result) for edit, result in zip(edits, results, strict=True) if isinstance(result, Error)]
        if failed:
            edit, first = failed[0]
            reason = f"{len(failed)} of {len(edits)} edits failed, first {edit.collection}/{edit.id}: {first.message}"
            raise BatchError(first.code, reason, results)
        return [result for result in results if isinstance(result, str)]

    def transaction(self, edits: Iterable[Edit], *, stored_by: int = 0, volumes_only: bool = False) -> Sequence[str]:
        """Applies up to 1,000 edits in one commit, or none of them, and returns their versions.

        Raises the error of the edit that has failed. Conditions are checked on this node only, and other nodes may get
        the documents one by one; until they have all, those have `is_incomplete`.
        """
        edits = [*edits]
        self._require_keyed_lists(edits)
        return documents.transact(self.node, edits, stored_by, volumes_only)

    def set_merge_rules(self, collection: str, rules: Mapping[str, MergeRule | Keyed | None]) -> None:
        """Sets merge rules of a collection on every node, and removes those that are None. Its other rules stay.

        Fields are named as for `field`, with `*` for any one name.
        """
        self._require_keyed_lists(rules.values())
        merges.set_rules(self.sidecar, collection, rules)

    def set_indexes(self, collection: str, indexes: Iterable[str | Sequence[str]]) -> None:
        """Replaces the indexes of a collection on every node, and keeps its other settings.

        An index is a field, or a list of up to four: first those that queries compare with `eq`, `is_in` or `contains`,
        and last the one that they sort by or give a range of. A new node replaces those of the mesh too.
        """
        merges.set_indexes(self.sidecar, collection, indexes)

    def conflicts(self, collection: str, id: str) -> Sequence[Conflict]:
        """Reads the concurrent writes that lost in a document. A merge that names a field settles its conflicts."""
        return merges.conflicts(self.node, collection, id)

    def wait_first_sync(self, timeout: float) -> bool:
        """Waits until a new node has the documents of the mesh. Returns False after `timeout` seconds.

        A node without peers never completes its initial sync.
        """
        return sync.await_first_sync(self.node, timeout) == "FIRST_SYNC_DONE"

    def sync_state(self) -> SyncState:
        """Reports the node's unsent writes, and whether its peers are up to date."""
        return sync.sync_state(self.node)

    def unsent(self, collection: str = "", *, not_at_hub: bool = False) -> Generator[tuple[str, str], None, None]:
        """Yields collection and id of each document that was written or deleted here, and that no peer has confirmed.

        With `not_at_hub`, it yields the writes of the node's site that the hub has not confirmed.
        """
        return sync.unsent(self.node, collection, not_at_hub)

    def aggregate(
        self, collection: str, *, prefix: str = "", query: Query | None = None, sum: Sequence[str] = (), group_by: str = ""
    ) -> Sequence[Group]:
        """Counts the documents that `list` would yield, and adds up the fields in `sum`.

        The result has one group, or one for each value of the field `group_by`. The node reads all documents with the
        prefix.
        """
        return aggregate(self.node, Selection(collection, prefix, query, "", False, None), sum, group_by)

    def list(
        self,
        collection: str,
        *,
        prefix: str = "",
        query: Query | None = None,
        order_by: str = "",
        descending: bool = False,
        limit: int | None = None,
        ignore_case: bool = False,
        only_conflicts: bool = False,
    ) -> Generator[Document, None, None]:
        """Yields the documents whose id has `prefix` and that match `query`, in the order of their ids.

        The node reads only documents with the prefix. `order_by` names a field as `field` does. Without an
        index from `set_indexes`, a query or an order reads all the others. `ignore_case` sorts strings as their lower
        case. `only_conflicts` selects the documents that have `conflicts`.
        """
        selection = Selection(collection, prefix, query, order_by, descending, limit, ignore_case, only_conflicts)
        return select(self.node, selection)

    def view(
        self,
        collection: str,
        *,
        prefix: str = "",
        query: Query | None = None,
        order_by: str = "",
        descending: bool = False,
        limit: int | None = None,
        ignore_case: bool = False,
    ) -> View:
        """Yields the result of `list`, and again whenever it changes."""
        selection = Selection(collection, prefix, query, order_by, descending, limit, ignore_case)
        view: stubs.View = {"orderBy": order_by and pointer(order_by), "descending": descending}
        view["limit"] = min(limit or 0, 2**31)
        if ignore_case:
            view["ignoreCase"] = ignore_case
        watch = self._watch({"collections": [collection], "after": "", "idPrefix": prefix, "view": view}, query, True)
        return View(watch, selection)

    @overload
    def watch(
        self,
        *collections: str,
        after: str = "",
        query: Query | Mapping[str, Any] | None = None,
        prefix: str = "",
        connection_events: Literal[False] = False,
    ) -> Watch[Event]: ...

    @overload
    def watch(
        self,
        *collections: str,
        after: str = "",
        query: Query | Mapping[str, Any] | None = None,
        prefix: str = "",
        connection_events: bool,
    ) -> Watch[Event | ConnectionEvent]: ...

    def watch(
        self, *collections: str, after: str = "", query: Any = None, prefix: str = "", connection_events: bool = False
    ) -> Watch[Any]:
        """Watches some collections, or all.

        `after` is the token of an earlier event to continue from. `query` and `prefix` select documents; one that stops
        matching is reported as deleted. `connection_events` adds `Connected` and `Lost`; without it, the watch logs a
        warning when it loses the node.
        """
        return self._watch({"collections": [*collections], "after": after, "idPrefix": prefix}, query, connection_events)

    def _watch(self, request: stubs.WatchRequest, query: Any, connection_events: bool) -> Watch[Any]:
        if query is not None:
            request["query"] = query.message if isinstance(query, Query) else query
            request["reportUnmatched"] = True
        watch: Watch[Any] = Watch(self._node, request, connection_events)
        with self._lock:
            self._watches.add(watch)
            if self.is_closed:
                watch.close()
        return watch

    def put_file(
        self,
        name: str,
        content: Content,
        *,
        content_type: str = "",
        priority: str = "",
        targets: Sequence[str] = (),
        ttl: float = 0,
        sha256: str = "",
    ) -> FileInfo:
        """Stores a file or replaces it, and returns when it is on the disk of the node, however long that takes.

        `content` is bytes, a path, an open binary file or an iterable of bytes. If it fails, or does not have the hash
        `sha256`, nothing is stored. `priority` is `bulk`, `low`, `routine`, `priority` or `critical`. The nodes in
        `targets` fetch the file in advance. It expires after `ttl` seconds.
        """
        query = {"priority": priority, "to": targets, "ttl": documents.seconds(ttl) or "", "sha256": sha256}
        return files.put(self._node, name, content, content_type, query)

    def get_file(
        self,
        name: str,
        *,
        offset: int = 0,
        length: int | None = None,
        sha256: str = "",
        progress: Callable[[FileProgress], object] | None = None,
        timeout: float = math.inf,
    ) -> Generator[bytes, None, None]:
        """Waits until the node has the whole file, and yields its bytes, or at most `length` from `offset` on.

        `progress` is called about once a second while the node fetches the file, and when it has it. Raises
        `Unavailable` if no bytes come for `timeout` seconds. An interrupted transfer resumes where it stopped.
        Raises `Aborted` if the file was replaced meanwhile, or does not have the hash `sha256`.
        """
        return files.get(self._node, name, offset, length, sha256, progress, timeout)

    def list_files(self, prefix: str = "") -> Generator[FileInfo, None, None]:
        """Yields the files whose names begin with `prefix`, in the order of their names."""
        return files.select(self._node, prefix)

    def file_info(self, name: str) -> FileInfo:
        """Describes a file without making the node fetch it. Raises `NotFound` if there is none."""
        return files.info(self._node, name)

    def delete_file(self, name: str) -> None:
        """Deletes a file on every node. Raises `NotFound` if there is none."""
        self._node.send("DELETE", files.path(name), {}).close()

    def close(self) -> None:
        """Ends the watches and views of this client, and `Agent.commands`."""
        with self._lock:
            self.is_closed = True
            for watch in self._watches:
                watch.close()

    def __enter__(self) -> "Client":  # noqa: PYI034 - Python 3.10 has no Self
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def fleet(self) -> Sequence[FleetMember]:
        """Reads all agents whose heartbeat the node holds, with their deployments."""
        return members(self.list(PLATFORMS), self.list(DEPLOYMENTS))

    def send_command(self, target: str, type: str, payload: Any = None, *, ttl: float, id: str = "") -> str:
        """Sends a command and returns its id.

        `target` is the name of an agent, `*` for all, or `label:KEY=VALUE`. Agents that receive the command more than
        five minutes after `ttl` seconds do not execute it. With 0 it does not expire.
        """
        # A site that is a partial replica receives the ids that begin with its name, and those without a `:`.
        prefix = "" if target in ("*", "") or target.startswith("label:") else target.split(":")[0] + ":"
        id, now, ttl = id or prefix + str(uuid.uuid4()), int(time.time()), documents.seconds(ttl)
        command = {
            "target_id": target,
            "command_type": type,
            "payload_json": encode({} if payload is None else payload),
            "created_at": now,
            "expires_at": now + ttl if ttl else 0,
        }
        self.put(COMMANDS, id, command, ttl=ttl + KEPT if ttl else 0)
        return id

    def result(self, agent: str, id: str) -> Result:
        """Reads the outcome of a command on an agent. Raises `NotFound` if the agent has not begun."""
        result = self.get(RESULTS, f"{agent}:{id}").value
        return Result(result.get("state", ""), result.get("reason", ""), result.get("output"))

    def wait_result(self, agent: str, id: str, timeout: float) -> Result:
        """Waits until an agent has completed a command, or failed."""
        tries = self._final_result(agent, id, timeout)
        while not (result := next(tries)):
            time.sleep(POLL_INTERVAL)
        return result

    def _final_result(self, agent: str, id: str, timeout: float) -> Iterator[Result | None]:
        """Reads the result once for each step, and yields it if it is final."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                result = self.result(agent, id)
            except NotFound:
                result = None
            yield result if result and result.state not in ("PENDING", "EXECUTING") else None
            if time.monotonic() >= deadline:
                raise Error("DEADLINE_EXCEEDED", f"{agent} has not finished the command {id} within {timeout} s")
