"""The documents that agents and hubs exchange."""

import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from .documents import Document, fields

PLATFORMS = "platforms"
DEPLOYMENTS = "deployments"
COMMANDS = "commands"
RESULTS = "command_results"
# Seconds for which commands can be read after their expiry.
KEPT = 7 * 24 * 3600


@dataclass(frozen=True)
class FleetMember:
    """An agent as its reports describe it. `age` is the number of seconds since its last heartbeat."""

    name: str
    age: float
    heartbeat: dict[str, Any]
    deployments: list[dict[str, Any]]


@dataclass(frozen=True)
class Result:
    """The outcome of a command: `state` is `EXECUTING`, `COMPLETED` or `FAILED`, and `reason` says why it failed."""

    state: str
    reason: str
    output: Any


def members(platforms: Iterable[Document], deployments: Iterable[Document]) -> list[FleetMember]:
    """Skips malformed documents."""
    now = time.time()
    found: dict[str, FleetMember] = {}
    for document in platforms:
        match fields(document):
            case {"agent_id": str(name), "last_seen": int() | float() as last_seen} as heartbeat:
                found[name] = FleetMember(name, max(now - last_seen, 0), heartbeat, [])
    for document in deployments:
        match fields(document):
            case {"agent_id": str(name), "package": str()} as deployment if name in found:
                found[name].deployments.append(deployment)
    return [*found.values()]
