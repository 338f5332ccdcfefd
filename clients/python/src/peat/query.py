"""Builds queries, and lists the documents that they select."""

import json
import logging
import threading
from collections.abc import Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NoReturn

from . import api
from .documents import MAX_ITEMS, Document
from .errors import Error
from .values import encode, pointer

log = logging.getLogger("peat")
# Keeps the warning to one for each process.
has_warned_of_part = threading.Event()


@dataclass(frozen=True)
class Query:
    """A condition on documents, from `field`. Combine queries with `&`, `|` and `~`."""

    message: api.SubscriptionQuery

    def __and__(self, other: "Query") -> "Query":
        # One level for a whole chain, since a node accepts only 16.
        clauses = self.message["and"]["clauses"] if "and" in self.message else [self.message]
        return Query({"and": {"clauses": [*clauses, other.message]}})

    def __or__(self, other: "Query") -> "Query":
        clauses = self.message["or"]["clauses"] if "or" in self.message else [self.message]
        return Query({"or": {"clauses": [*clauses, other.message]}})

    def __invert__(self) -> "Query":
        return Query({"not": self.message})

    def __bool__(self) -> NoReturn:
        raise TypeError("combine queries with &, | and ~: `and`, `or` and `not` would drop one")


@dataclass(frozen=True)
class Field:
    """A field of documents. `lt`, `le`, `gt` and `ge` compare two numbers, strings or times, and nothing else."""

    path: str

    def eq(self, value: Any) -> Query:
        return Query({"eq": {"path": self.path, "value": encode(value)}})

    def lt(self, value: Any) -> Query:
        return Query({"lt": {"path": self.path, "value": encode(value)}})

    def le(self, value: Any) -> Query:
        return Query({"le": {"path": self.path, "value": encode(value)}})

    def gt(self, value: Any) -> Query:
        return Query({"gt": {"path": self.path, "value": encode(value)}})

    def ge(self, value: Any) -> Query:
        return Query({"ge": {"path": self.path, "value": encode(value)}})

    def is_in(self, values: Iterable[Any]) -> Query:
        if isinstance(values, str):
            raise TypeError("is_in takes a list of values, not a string")
        return Query({"in": {"path": self.path, "values": [encode(value) for value in values]}})

    def contains(self, element: Any) -> Query:
        """Matches if the field is a list or a set with this element."""
        return Query({"contains": {"path": self.path, "value": encode(element)}})

    def exists(self) -> Query:
        return Query({"exists": {"path": self.path}})


def field(name: str) -> Field:
    """Names a field: `state`, `position.lat`, `crew.0`, or `lines.*.part` for that of any element or member.

    A name with a dot needs a JSON Pointer: `/hosts/a.org`.
    """
    return Field(pointer(name))


@dataclass(frozen=True)
class Selection:
    """The arguments of `Client.list` and `Client.view`."""

    collection: str
    prefix: str
    query: Query | None
    order_by: str
    descending: bool
    limit: int | None
    ignore_case: bool = False
    only_conflicts: bool = False

    def __post_init__(self) -> None:
        if self.limit is not None and not (isinstance(self.limit, int) and self.limit >= 0):
            raise Error("INVALID_ARGUMENT", f"limit: {self.limit} is not a non-negative integer")
        if not isinstance(self.query, Query | None):
            raise Error("INVALID_ARGUMENT", "query: build it with `peat.field`")

    @property
    def has_wildcard(self) -> bool:
        """Whether a path has a `*`, which an earlier release takes for a name."""
        return self.query is not None and has_wildcard(self.query.message)


def has_wildcard(part: object) -> bool:
    if isinstance(part, dict):
        return "*" in part.get("path", "").split("/") or any(map(has_wildcard, part.values()))
    return isinstance(part, list) and any(map(has_wildcard, part))


def warn_of_part(collection: str) -> None:
    """Logs once in a process that a result may lack documents."""
    if not has_warned_of_part.is_set():
        has_warned_of_part.set()
        log.warning(
            "%s: the node is a partial replica (--hold) or has quarantined or lost documents, "
            "so this list and others may be incomplete",
            collection,
        )


def select(node: api.NodeClient, selection: Selection) -> Generator[Document, None, None]:
    collection, remaining = selection.collection, selection.limit
    choice: api.ListRequest = {"idPrefix": selection.prefix, "descending": selection.descending}
    if selection.order_by:
        choice["orderBy"], choice["paged"] = field(selection.order_by).path, True
    if selection.query is not None:
        choice["query"] = selection.query.message
    if selection.ignore_case:
        choice["ignoreCase"] = True
    if selection.only_conflicts or selection.has_wildcard:
        # An earlier release refuses even a false.
        choice["onlyConflicts"] = selection.only_conflicts
    token = ""
    while remaining != 0:
        # The size of a page counts the documents without conflicts too.
        size = MAX_ITEMS if selection.only_conflicts else min(remaining or MAX_ITEMS, MAX_ITEMS)
        paging: api.ListRequest = {"pageSize": size, "pageToken": token, "includeDocuments": True}
        try:
            page = node.list({"collection": collection, **paging, **choice})
        except Error as error:
            # The node runs an earlier release.
            if error.message.startswith(("ignoreCase is unknown", "onlyConflicts is unknown")):
                raise Error("UNIMPLEMENTED", "this node has no *, ignore_case or only_conflicts: upgrade it") from None
            if not (error.message.startswith("paged is unknown") and choice.pop("paged", None)):
                raise
            continue
        documents = page.get("documents", [])[:remaining]
        if documents and "scanned" not in page and any(choice.values()):
            raise Error("UNIMPLEMENTED", "this node ignores prefix, query and order: upgrade it")
        if "leftOut" in page and remaining != size:
            raise Error("OUT_OF_RANGE", f"this node sorts at most {MAX_ITEMS} documents: set a limit, or upgrade it")
        if "undecrypted" in page:
            log.warning("%s: the node cannot decrypt %s documents for the query", collection, page["undecrypted"])
        if "partial" in page:
            warn_of_part(collection)
        for document in documents:
            parts = collection, document["docId"], document["jsonData"], document["version"]
            yield Document(*parts, is_incomplete=document.get("incomplete", False))
        remaining = remaining and remaining - len(documents)
        if not (token := page.get("nextPageToken", "")):
            return


@dataclass(frozen=True)
class Group:
    """The documents with one `value`, which is None if they lack the field. `sums` has the sum of each field."""

    value: Any
    count: int
    sums: Mapping[str, int | float]
    is_partial: bool = False
    """The node may lack selected documents: it is a partial replica (`--hold`), or some are quarantined or lost."""


def aggregate(node: api.NodeClient, selection: Selection, fields: Sequence[str], group_by: str) -> list[Group]:
    if isinstance(fields, str):
        raise TypeError("sum takes a list of fields, not a string")
    request: api.AggregateRequest = {"collection": selection.collection, "idPrefix": selection.prefix}
    request["sum"], request["groupBy"] = [pointer(name) for name in fields], group_by and pointer(group_by)
    if selection.query is not None:
        request["query"] = selection.query.message
    answer = node.aggregate(request)
    if "undecrypted" in answer:
        log.warning("%s: the node cannot decrypt %s documents", selection.collection, answer["undecrypted"])
    if "partial" in answer and not answer.get("groups"):
        # No group can say it.
        warn_of_part(selection.collection)

    def group(message: api.Group) -> Group:
        sums = {name: json.loads(total) for name, total in zip(fields, message.get("sums", ()), strict=True)}
        return Group(json.loads(message.get("value", "null")), int(message.get("count", 0)), sums, "partial" in answer)

    return [group(each) for each in answer.get("groups", ())]
