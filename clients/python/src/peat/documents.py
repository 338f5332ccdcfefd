"""Documents, and the calls that read and write many at a time."""

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property
from typing import Any, TypeVar

from . import api
from .errors import Aborted, Error, InvalidValue, error
from .values import decode, encode, plain, pointer

T = TypeVar("T")

# Every node accepts a request within these limits, whatever its flags.
MAX_ITEMS = 1000
MAX_BYTES = 64_000

# Begins the error of an edit of a transaction in which another one has failed.
NOT_MADE = "not made, because"


@dataclass(frozen=True)
class Document:
    """A document as the node had it. `version` is for the option `if_version`."""

    collection: str
    id: str
    json: str
    version: str
    is_incomplete: bool = field(default=False, kw_only=True, compare=False)
    """A transaction has edited it, and only some of its edits have reached the node."""

    @cached_property
    def value(self) -> dict[str, Any]:
        if not self.json.startswith("{"):
            reason = "is encrypted with a key that the node does not have"
            raise Error("FAILED_PRECONDITION", f"{self.collection}/{self.id} {reason}")
        return json.loads(self.json)

    def decode(self, kind: type[T]) -> T:
        """The document as a dataclass or TypedDict. Raises `InvalidValue` if a field is missing or has another type."""
        try:
            return decode(self.value, kind, ())
        except InvalidValue as failure:
            raise InvalidValue(failure.code, f"{self.collection}/{self.id}: {failure.message}") from None


def fields(document: Document) -> dict[str, Any]:
    """The fields of a document; none if it is encrypted with another key."""
    return document.value if document.json.startswith("{") else {}


@dataclass(frozen=True)
class _Write:
    collection: str
    id: str
    value: Any
    _: KW_ONLY
    as_default: bool = False
    if_absent: bool = False
    if_exists: bool = False
    if_version: str | None = None
    ttl: float = 0
    keep_ttl: bool = False


class Put(_Write):
    """An edit for `Client.write_many`, with the arguments of `Client.put`."""


@dataclass(frozen=True)
class Merge(_Write):
    """An edit for `Client.write_many`, with the arguments of `Client.merge`."""

    _: KW_ONLY
    only_changes: bool = False


@dataclass(frozen=True)
class Update:
    """An edit for `Client.write_many`, with the arguments of `Client.update`."""

    collection: str
    id: str
    _: KW_ONLY
    merge: Mapping[str, Any] | None = None
    increment: Mapping[str, int] | None = None
    append: Mapping[str, Any] | None = None
    if_exists: bool = False
    if_version: str | None = None
    ttl: float = 0
    keep_ttl: bool = False
    only_changes: bool = False


@dataclass(frozen=True)
class _ElementEdit:
    collection: str
    id: str
    list: str
    key: str | int
    _: KW_ONLY
    if_exists: bool = False
    if_version: str | None = None
    ttl: float = 0
    keep_ttl: bool = False


@dataclass(frozen=True)
class MergeElement(_ElementEdit):
    """An edit for `Client.write_many`, with the arguments of `Client.merge_element`."""

    fields: Mapping[str, Any]
    _: KW_ONLY
    only_changes: bool = False


class RemoveElement(_ElementEdit):
    """An edit for `Client.write_many`, with the arguments of `Client.remove_element`."""


@dataclass(frozen=True)
class Delete:
    """An edit for `Client.write_many`, with the arguments of `Client.delete`."""

    collection: str
    id: str
    _: KW_ONLY
    if_exists: bool = False
    if_version: str | None = None


Edit = Put | Merge | Update | MergeElement | RemoveElement | Delete


def seconds(ttl: float) -> int:
    """Rounds up, since 0 means no expiry."""
    if not 0 <= ttl < math.inf:
        raise Error("INVALID_ARGUMENT", f"ttl: {ttl} is not a non-negative number of seconds")
    return math.ceil(ttl)


def message(edit: Edit) -> api.Edit:
    result: api.Edit = {"collection": edit.collection, "docId": edit.id}
    if edit.if_version is not None:
        result["ifVersion"] = edit.if_version
    if edit.if_exists:
        if edit.if_version is not None or (isinstance(edit, _Write) and (edit.as_default or edit.if_absent)):
            raise Error("INVALID_ARGUMENT", "if_exists excludes as_default, if_absent and if_version")
        result["ifExists"] = {}
    if isinstance(edit, Delete):
        result["delete"] = {}
        return result
    if edit.ttl:
        result["ttlSecs"] = str(seconds(edit.ttl))
    if edit.keep_ttl:
        result["keepTtl"] = True
    if isinstance(edit, Merge | Update | MergeElement) and edit.only_changes:
        result["onlyChanges"] = True
    if isinstance(edit, Update):
        result["update"] = update_message(edit)
        return result
    if isinstance(edit, MergeElement | RemoveElement):
        result["element"] = element_message(edit)
        return result
    if sum(map(bool, (edit.as_default, edit.if_absent, edit.if_version is not None))) > 1:
        raise Error("INVALID_ARGUMENT", "as_default, if_absent and if_version exclude each other")
    if edit.as_default or edit.if_absent:
        result["ifAbsent"] = {"asDefault": True} if edit.as_default else {}
    if isinstance(edit, Put):
        result["putJson"] = encode(edit.value)
    else:
        result["mergeJson"] = encode(edit.value)
    return result


def update_message(edit: Update) -> api.Update:
    result: api.Update = {"increments": [], "appends": []}
    if edit.merge is not None:
        result["mergeJson"] = encode(edit.merge)
    for name, by in (edit.increment or {}).items():
        if type(by) is not int or not -(2**63) <= by < 2**63:
            raise InvalidValue("INVALID_ARGUMENT", f"{pointer(name)}: the increment {by!r} is not a 64-bit integer")
        result["increments"].append({"path": pointer(name), "by": str(by)})
    for name, element in (edit.append or {}).items():
        result["appends"].append({"path": pointer(name), "json": encode(plain(element, (pointer(name)[1:],)))})
    return result


def element_message(edit: MergeElement | RemoveElement) -> api.ElementEdit:
    result: api.ElementEdit = {"path": pointer(edit.list), "keyJson": encode(edit.key)}
    if isinstance(edit, MergeElement):
        result["mergeJson"] = encode(edit.fields)
    else:
        result["remove"] = {}
    return result


def write(
    node: api.NodeClient, edits: Iterable[Edit], stored_by: int, volumes_only: bool, is_atomic: bool = False
) -> list[str | Error]:
    """Returns the version or the error of each edit. Sends nothing if one of them is invalid."""
    if volumes_only and not stored_by:
        stored_by = 1
    messages = []
    for edit in edits:
        try:
            messages.append(message(edit))
        except Error as failure:
            raise type(failure)(failure.code, f"{edit.collection}/{edit.id}: {failure.message}") from None
    results: list[str | Error] = []
    for batch in [messages] if is_atomic else [*batches(messages)]:
        request: api.WriteRequest = {"edits": batch}
        if is_atomic:
            request["atomic"] = True
        if stored_by:
            request["concern"] = {"peers": stored_by}
        if volumes_only:
            request["concern"]["volumesOnly"] = True
        try:
            answers = node.write(request)["results"]
            results += (outcome(edit, answer, stored_by, is_atomic) for edit, answer in zip(batch, answers, strict=True))
        except Error as failure:
            # Later edits are not sent, since they may depend on these.
            return results + [failure] * (len(messages) - len(results))
    return results


def transact(node: api.NodeClient, edits: Sequence[Edit], stored_by: int, volumes_only: bool) -> list[str]:
    """Returns the versions, or raises the error of the edit that has kept all from being made."""
    results = write(node, edits, stored_by, volumes_only, is_atomic=True)
    for edit, result in zip(edits, results, strict=True):
        if isinstance(result, Error) and not result.message.startswith(NOT_MADE):
            raise type(result)(result.code, f"{edit.collection}/{edit.id}: {result.message}")
    return [result for result in results if isinstance(result, str)]


def outcome(edit: api.Edit, result: api.WriteResult, stored_by: int, is_atomic: bool) -> str | Error:
    if "error" in result:
        failure = error(**result["error"])
        # A default that is not needed is no failure, unless it takes other edits with it.
        is_unneeded = isinstance(failure, Aborted) and edit.get("ifAbsent", {}).get("asDefault")
        return "" if is_unneeded and not is_atomic else failure
    if stored_by and not result.get("concernMet"):
        reason = f"written, but only {result.get('storedBy', 0)} of {stored_by} peers have stored it in time"
        return Error("DEADLINE_EXCEEDED", reason)
    return result.get("version", "")


def read(node: api.NodeClient, collection: str, ids: Sequence[str]) -> list[Document | None]:
    found: dict[str, Document] = {}
    references: list[api.Reference] = [{"collection": collection, "docId": id} for id in ids]
    for batch in batches(references):
        while batch:
            again = []
            for reference, result in zip(batch, node.read({"documents": batch})["results"], strict=True):
                id = reference["docId"]
                if result.get("found"):
                    parts = collection, id, result["jsonData"], result["version"]
                    found[id] = Document(*parts, is_incomplete=result.get("incomplete", False))
                elif "error" in result:
                    again.append(reference)
                    # The answer was full. That passes as long as each answer has room for something.
                    if result["error"]["code"] != "RESOURCE_EXHAUSTED" or len(again) == len(batch):
                        raise error(**result["error"])
            batch = again
    return [found.get(id) for id in ids]


def batches(items: Sequence[T]) -> Iterator[list[T]]:
    batch: list[T] = []
    size = 0
    for item in items:
        length = len(encode(item).encode()) + 1 if len(items) > 1 else 0
        if batch and (len(batch) == MAX_ITEMS or size + length > MAX_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(item)
        size += length
    if batch:
        yield batch
