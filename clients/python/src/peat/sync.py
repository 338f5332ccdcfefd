"""The first sync of a node, and the state of its sync."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from . import api
from .errors import Error, Unavailable
from .values import decode

# Seconds that one call waits.
MAX_WAIT = 5


@dataclass(frozen=True)
class Peer:
    """Another node. `name` is its `--node-id`, or empty. `has_clone`: two nodes have its key."""

    name: str
    endpoint_id: str
    is_connected: bool
    is_up_to_date: bool
    last_seen: datetime | None
    has_clone: bool


@dataclass(frozen=True)
class SyncState:
    """`first_sync` is `ALONE`, `WAITING`, `RUNNING` or `DONE`.

    `unsent` counts the documents written here that no peer has confirmed, the oldest `unsent_age` seconds ago.
    `hold` has the entries of `--hold`, and none if the node holds everything. `is_covered`: a connected peer holds all
    of that.
    """

    first_sync: str
    unsent: int
    unsent_age: float
    peers: Sequence[Peer]
    hold: Sequence[str] = ()
    is_covered: bool = False


def await_first_sync(node: api.NodeClient, timeout: float) -> api.FirstSync:
    """The state once it is done, or after `timeout` seconds. Until then it also waits for a node that is away."""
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
        raise Error("UNIMPLEMENTED", "the node is of an earlier release, which does not know the state of its sync")
    oldest = decode(answer.get("oldestUnsent"), datetime | None, ())
    return SyncState(
        first_sync=answer["firstSync"].removeprefix("FIRST_SYNC_"),
        unsent=int(answer.get("unsentDocuments", 0)),
        unsent_age=max(time.time() - oldest.timestamp(), 0) if oldest else 0,
        peers=[peer(each) for each in [*answer.get("peers", ()), *answer.get("absentPeers", ())]],
        hold=tuple(answer.get("hold", ())),
        is_covered=answer.get("covered", False),
    )


def peer(message: api.Peer) -> Peer:
    return Peer(
        name=message.get("name", ""),
        endpoint_id=message["endpointId"],
        is_connected="connection" in message,
        is_up_to_date=message.get("upToDate", False),
        last_seen=decode(message.get("lastSeen"), datetime | None, ()),
        has_clone=message.get("hasClone", False),
    )
