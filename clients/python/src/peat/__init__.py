"""A client of the Peat node beside your program: documents, and agents with commands."""

from typing import TYPE_CHECKING

from . import api
from .agent import Agent
from .client import Client
from .documents import Delete, Document, Edit, Merge, MergeElement, Put, RemoveElement, Update
from .errors import Aborted, BatchError, Error, InvalidValue, NotFound, Unavailable
from .files import FileInfo, FileProgress
from .fleet import FleetMember, Result
from .merges import Conflict, Keyed, MergeRule
from .query import Field, Group, Query, field
from .sync import NotAtHub, Peer, SyncState
from .view import View, ViewState
from .watch import Connected, ConnectionEvent, Deleted, Event, Lost, SnapshotComplete, Upserted, Watch

if TYPE_CHECKING:
    from .aio import AsyncAgent, AsyncClient
else:

    def __getattr__(name: str) -> object:
        """Imports asyncio only for programs that use it, since that is slow."""
        if name not in ("AsyncAgent", "AsyncClient"):
            raise AttributeError(f"module 'peat' has no attribute {name!r}")
        from . import aio

        return getattr(aio, name)


__all__ = [
    "Aborted",
    "Agent",
    "AsyncAgent",
    "AsyncClient",
    "BatchError",
    "Client",
    "Conflict",
    "Connected",
    "ConnectionEvent",
    "Delete",
    "Deleted",
    "Document",
    "Edit",
    "Error",
    "Event",
    "Field",
    "FileInfo",
    "FileProgress",
    "FleetMember",
    "Group",
    "InvalidValue",
    "Keyed",
    "Lost",
    "Merge",
    "MergeElement",
    "MergeRule",
    "NotAtHub",
    "NotFound",
    "Peer",
    "Put",
    "Query",
    "RemoveElement",
    "Result",
    "SnapshotComplete",
    "SyncState",
    "Unavailable",
    "Update",
    "Upserted",
    "View",
    "ViewState",
    "Watch",
    "api",
    "field",
]
