"""The initial sync of a node, and the state of its sync."""

import time
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from datetime import datetime

from . import api
from .documents import MAX_ITEMS
from .errors import Error, Unavailable
from .values import decode

# Seconds that one call waits.
MAX_WAIT = 5


@dataclass(frozen=True)
class Peer:
    """Another node. `name` is its `--node-id`, or empty. `has_clone` is true if two nodes use its key."""

    name: str
    endpoint_id: str
    is_connected: bool
    is_up_to_date: bool
    last_seen: datetime | None
    has_clone: bool


@dataclass(frozen=True)
class NotAtHub:
    """The documents of a site that its hub has not confirmed, the oldest written `age` seconds ago.

    `reason` has the values of `SyncState.unsent_reason`.
    """

    documents: int
    age: float
    reason: str | None


@dataclass(frozen=True)
class SyncState:
    """`first_sync` is `ALONE`, `WAITING`, `RUNNING` or `DONE`.

    `unsent` counts the documents written here that no peer has confirmed, the oldest `unsent_age` seconds ago.
    `hold` has the entries of `--hold`, and is empty for a full replica. `is_covered` is true if a connected peer
    replicates all documents that this node replicates.

    `unsent_reason` is `IN_TRANSIT`, `OFFLINE`, `SYNC_OFF`, `REFUSED_BY_POLICY`, `NOT_HELD`, `PEER_DISK_FULL`,
    `PEER_DISK_FAILED`, `CLOCK` or `EARLIER_RELEASE`. It is None without unsent documents, or if the node reports none.
    `not_at_hub` is None if the node is not in a site, or runs an earlier release.
    """

    first_sync: str
    unsent: int
    unsent_age: float
    peers: Sequence[Peer]
    hold: Sequence[str] = ()
    is_covered: bool = False
    unsent_reason: str | None = None
    not_at_hub: NotAtHub | None = None


def await_first_sync(node: api.NodeClient, timeout: float) -> api.FirstSync:
    """The state after the initial sync, or after `timeout` seconds. It also waits for a node that is offline."""
    deadline = time.monotonic() + timeout
    while True:
        wait = min(max(deadline - time.monotonic(), 0), MAX_WAIT)
        try:
            state = node.await_first_sync({"wait": f"{wait:.3f}s"})["state"]
            if state == "FIRST_SYNC_DONE" or time.monotonic() >= deadline:
                return state
        except Unavailable:
            if time.monotonic() >= deadline:
                raise


def sync_state(node: api.NodeClient) -> SyncState:
    answer = node.peers()
    if "firstSync" not in answer:
        raise Error("UNIMPLEMENTED", "the node runs an earlier release, which does not report its sync state")
    return SyncState(
        first_sync=answer["firstSync"].removeprefix("FIRST_SYNC_"),
        unsent=int(answer.get("unsentDocuments", 0)),
        unsent_age=age(answer.get("oldestUnsent")),
        peers=[peer(each) for each in [*answer.get("peers", ()), *answer.get("absentPeers", ())]],
        hold=tuple(answer.get("hold", ())),
        is_covered=answer.get("covered", False),
        unsent_reason=reason(answer.get("unsentReason")),
        not_at_hub=not_at_hub(answer["notAtHub"]) if "notAtHub" in answer else None,
    )


def unsent(node: api.NodeClient, collection: str, is_for_hub: bool) -> Generator[tuple[str, str], None, None]:
    token = ""
    while True:
        page = node.list_unsent({"collection": collection, "notAtHub": is_for_hub, "pageSize": MAX_ITEMS, "pageToken": token})
        for document in page.get("documents", ()):
            yield document["collection"], document["docId"]
        if not (token := page.get("nextPageToken", "")):
            return


def not_at_hub(message: api.NotAtHub) -> NotAtHub:
    return NotAtHub(int(message.get("documents", 0)), age(message.get("oldest")), reason(message.get("reason")))


def age(timestamp: str | None) -> float:
    written = decode(timestamp, datetime | None, ())
    return max(time.time() - written.timestamp(), 0) if written else 0


def reason(name: api.UnsentReason | None) -> str | None:
    return name.removeprefix("UNSENT_REASON_") if name else None


def peer(message: api.Peer) -> Peer:
    return Peer(
        name=message.get("name", ""),
        endpoint_id=message["endpointId"],
        is_connected="connection" in message,
        is_up_to_date=message.get("upToDate", False),
        last_seen=decode(message.get("lastSeen"), datetime | None, ()),
        has_clone=message.get("hasClone", False),
    )
