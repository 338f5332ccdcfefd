"""Files, which a node serves over plain HTTP on the address of its API."""

import io
import math
import os
import re
import time
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, BinaryIO
from urllib.parse import quote, urlencode

from . import scope
from .errors import Aborted, Error, NotFound, Unavailable
from .node import MAX_SILENCE, PROGRESS_HEADER, File, Node

CHUNK_BYTES = 256 * 1024
# Seconds for which the node holds a request while it fetches a file.
WAIT = 1
# The node's offsets have 64 bits.
NO_END = 2**63

Content = bytes | bytearray | memoryview | File | BinaryIO | Iterable[bytes]


@dataclass(frozen=True)
class FileProgress:
    """How much of a file the node has.

    `state` is `here`, `fetching`, `searching`, `elsewhere`, `no-space`, `disk-error` or `invalid`.
    """

    state: str
    bytes_here: int
    size: int


@dataclass(frozen=True)
class FileInfo(FileProgress):
    """A file as one node sees it. `sha256` is empty if the node cannot decrypt the file.

    `unconfirmed`: it was put on this node, and no node that keeps all files has reported a copy.
    """

    name: str
    sha256: str
    content_type: str
    priority: str
    targets: list[str]
    unconfirmed: bool


def decode(file: Mapping[str, Any]) -> FileInfo:
    keys = ("state", "bytesHere", "size", "name", "sha256", "contentType", "priority", "targets", "unconfirmed")
    return FileInfo(*(file[key] for key in keys))


def path(name: str) -> str:
    """Refuses the names that the node refuses. A proxy could turn one into the name of another file."""
    has_bad_character = re.search("[\x00-\x1f\x7f-\x9f\ud800-\udfff]", name)
    if has_bad_character or len(name.encode()) > 1024 or {"", ".", ".."} & {*name.split("/")}:
        rule = "it needs up to 1024 bytes of UTF-8, no control character, and no part that is empty, . or .."
        raise Error("INVALID_ARGUMENT", f"file name {name!r}: {rule}")
    return f"/files/{quote(name)}"


def chunks(content: Any) -> Generator[bytes, None, None]:
    """Tells errors of the content from those of the connection."""
    try:
        if isinstance(content, str | os.PathLike):
            with open(content, "rb") as file:
                yield from chunks(file)
        elif hasattr(content, "read"):
            while chunk := content.read(CHUNK_BYTES):
                yield chunk
        else:
            yield from content
    except (OSError, ValueError) as cause:
        raise Error("INVALID_ARGUMENT", f"content cannot be read: {cause}") from cause


def put(node: Node, name: str, content: Content, content_type: str, query: Mapping[str, Any]) -> FileInfo:
    target, headers = f"{path(name)}?{urlencode(query, doseq=True)}", {"content-type": content_type}
    if isinstance(content, bytes | bytearray | memoryview):
        headers["content-length"] = str(memoryview(content).nbytes)
        content = io.BytesIO(content)
    with closing(chunks(content)) as body:
        return decode(node.read_json(node.send("PUT", target, headers, body, extra_timeout=MAX_SILENCE)))


def get(
    node: Node,
    name: str,
    offset: int,
    length: int | None,
    sha256: str,
    progress: Callable[[FileProgress], object] | None,
    timeout: float,
) -> Generator[bytes, None, None]:
    if offset < 0 or (length is not None and length < 1):
        raise Error("INVALID_ARGUMENT", "offset must be at least 0, and length at least 1")
    end, deadline = min(offset + (length or NO_END), NO_END), time.monotonic() + timeout
    while True:
        remaining = max(deadline - time.monotonic(), 0)
        target = f"{path(name)}?wait={math.ceil(1000 * min(remaining, WAIT))}ms"
        headers = {"range": f"bytes={offset}-{end - 1}"} | ({"if-match": f'"{sha256}"'} if sha256 else {})
        with node.send("GET", target, headers, timeout=remaining + WAIT, extra_timeout=WAIT) as response:
            if response.status == 200:
                raise Error("UNKNOWN", "not the answer of a node: it ignores the range")
            state = response.headers["peat-file-state"]
            here, size = map(int, response.headers[PROGRESS_HEADER].split("/"))
            if progress:
                progress(FileProgress(state, here, size))
            if response.status == 412:
                raise Aborted("ABORTED", f"the file {name} does not have the hash {sha256}: it was replaced")
            if response.status == 416 and offset > size:
                raise Error("OUT_OF_RANGE", f"the file {name} has only {size} bytes")
            if response.status != 503:
                sha256, end = response.headers["etag"].strip('"'), min(end, size)
                with suppress(Unavailable):
                    for chunk in iter(partial(node.read, response, CHUNK_BYTES), b""):
                        yield chunk
                        offset, deadline = offset + len(chunk), time.monotonic() + timeout
                if offset >= end:
                    return
        if time.monotonic() >= deadline:
            reason = f"no bytes of {name} came for {timeout} s: the node has {here} of {size} ({state})"
            raise Unavailable("DEADLINE_EXCEEDED", reason)
        scope.current().sleep(0.1)


def select(node: Node, prefix: str, page_size: int = 1000) -> Generator[FileInfo, None, None]:
    query = {"prefix": prefix, "limit": page_size}
    while True:
        page = node.read_json(node.send("GET", f"/files/?{urlencode(query)}", {}))
        yield from map(decode, page["files"])
        if "next" not in page:
            return
        query["after"] = page["next"]


def info(node: Node, name: str) -> FileInfo:
    path(name)
    # A name is the first of all that begin with it.
    file = next(select(node, name, page_size=1), None)
    if file is None or file.name != name:
        raise NotFound("NOT_FOUND", f"there is no file {name}")
    return file
