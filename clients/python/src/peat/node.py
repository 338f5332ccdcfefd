"""Calls a node: Connect with JSON over HTTP, by TCP, TLS or a Unix socket."""

import http.client
import ipaddress
import json
import math
import os
import random
import re
import socket
import ssl
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from . import scope
from .errors import Error, Unavailable, error
from .values import encode

ADDRESS = re.compile(r"(https?)://(\[[\da-fA-F:.]+\]|[^\s/:@?#\[\]]+):(\d{1,5})/?|unix://(/.+)")
# The node sends a space every 30 seconds when it has nothing else to send.
MAX_SILENCE = 75
# An edit with only these fields has the same effect if it is made twice.
REPEATABLE = {"collection", "docId", "putJson", "mergeJson", "delete", "element", "ttlSecs", "keepTtl", "onlyChanges"}
PROGRESS_HEADER = "peat-file-progress"

File = str | os.PathLike[str]


def pauses(longest: float) -> Iterator[float]:
    """Seconds between tries. They are random, so that clients do not return to a node all at once."""
    pause = 0.1
    while True:
        yield pause * random.uniform(0.5, 1)
        pause = min(2 * pause, longest)


class Node:
    """The address of a node, and how both sides authenticate. Each call has a connection of its own."""

    def __init__(self, api: str, ca: File, cert: File, key: File, token_file: File, timeout: float) -> None:
        self._api = api or os.environ.get("PEAT_NODE_API") or "http://127.0.0.1:50051"
        self._ca = ca or os.environ.get("PEAT_NODE_API_CA")
        self._cert = cert or os.environ.get("PEAT_NODE_API_CERT")
        self._key = key or os.environ.get("PEAT_NODE_API_KEY")
        self._token_file = token_file or os.environ.get("PEAT_NODE_API_TOKEN_FILE")
        self._timeout = timeout
        match = ADDRESS.fullmatch(self._api)
        if not match or int(match[3] or 0) > 65535:
            forms = "http://HOST:PORT, https://HOST:PORT or unix:///PATH"
            raise Error("INVALID_ARGUMENT", f"api: {self._api!r} is not one of {forms}")
        scheme, host, port, self._path = match.groups()
        self._host, self._port = (host or "localhost").strip("[]"), int(port or 0)
        self._is_tls = scheme == "https"
        if self._token_file and scheme == "http" and not is_loopback(self._host):
            reason = "a token is not sent in clear text: use https://, a socket or loopback"
            raise Error("INVALID_ARGUMENT", f"token_file: {reason}")
        # Files that cannot be used are reported here, not with the first call.
        self._authorization()
        if self._is_tls:
            self._tls()

    def call(self, path: str, request: Any, timeout: float | None = None) -> Any:
        """Makes a call, and repeats it while the node is starting. An update or a conditional write is sent once."""
        body, calls = encode(request), scope.current()
        deadline = time.monotonic() + (self._timeout if timeout is None else timeout)
        tries = pauses(longest=1)
        while True:
            connection = None
            try:
                remaining = max(deadline - time.monotonic(), 0.001)
                headers = {"connect-timeout-ms": str(int(remaining * 1000) + 1)}
                with self._connect(remaining) as connection, self._transport_errors():
                    calls.attach(connection)
                    with self._post(connection, path, body, headers) as response:
                        return json.load(response)
            except Unavailable as failure:
                pause = next(tries)
                is_late = failure.code == "DEADLINE_EXCEEDED" or time.monotonic() + pause > deadline
                if is_late or (connection and any(edit.keys() - REPEATABLE for edit in request.get("edits", ()))):
                    raise
                calls.sleep(pause)

    def stream(self, path: str, request: Any, reports_open: bool = False) -> Generator[Any, None, None]:
        """Yields the messages of a stream. With `reports_open`, it first yields None once the node has answered."""
        body, headers = encode(request), {"accept": "application/x-ndjson"}
        with self._connect(self._timeout) as connection, self._transport_errors():
            scope.current().attach(connection)
            with self._post(connection, path, body, headers) as response:
                connection.settimeout(MAX_SILENCE)
                if reports_open:
                    yield None
                for line in filter(bytes.strip, lines(response)):
                    message = json.loads(line)
                    # The field `error` of a message is a text.
                    if isinstance(message.get("error"), dict):
                        raise error(message["error"]["code"], message["error"].get("message", ""))
                    yield message

    def send(
        self,
        method: str,
        path: str,
        headers: dict[str, str],
        body: Iterable[bytes] | None = None,
        timeout: float = math.inf,
        extra_timeout: float = 0,
    ) -> http.client.HTTPResponse:
        """Makes a request about files. Only a GET is repeated once the node may have received it.

        `timeout` can shorten that of the client. Each read and write may take `extra_timeout` seconds longer.
        """
        for name, value in headers.items():
            if not (value.isascii() and value.isprintable()):
                raise Error("INVALID_ARGUMENT", f"{name}: {value!r} is not printable ASCII")
        calls, tries, deadline = scope.current(), pauses(longest=1), time.monotonic() + min(timeout, self._timeout)
        while True:
            connection = None
            try:
                remaining = max(deadline - time.monotonic(), 0.001)
                # The socket stays open until the response is closed too.
                with self._connect(remaining) as connection, self._transport_errors():
                    calls.attach(connection)
                    connection.settimeout(remaining + extra_timeout)
                    client = http.client.HTTPConnection(self._host, self._port)
                    client.sock = connection
                    # A node that refuses a put closes the connection before it has read the body.
                    with suppress(ConnectionError, ssl.SSLEOFError):
                        client.request(method, path, body, {**self._authorization(), **headers})
                    response = client.getresponse()
                    is_about_content = response.status in (412, 416, 503) and PROGRESS_HEADER in response.headers
                    if response.status < 300 or is_about_content:
                        return response
                    raise self._refusal(response)
            except Unavailable:
                pause = next(tries)
                if time.monotonic() + pause > deadline or (connection and method != "GET"):
                    raise
                calls.sleep(pause)

    def read(self, response: http.client.HTTPResponse, most: int) -> bytes:
        """The next bytes of a response. Empty at its end, also if that comes too early."""
        with self._transport_errors():
            return response.read1(most)

    def read_json(self, response: http.client.HTTPResponse) -> Any:
        with response, self._transport_errors():
            return json.load(response)

    def _connect(self, timeout: float) -> socket.socket:
        """Opens a connection, on which each read and write may take as long as the connection may."""
        tls = self._tls() if self._is_tls else None
        with self._transport_errors():
            if self._path:
                connection = socket.socket(socket.AF_UNIX)
                connection.settimeout(timeout)
                try:
                    connection.connect(self._path)
                except OSError:
                    connection.close()
                    raise
                return connection
            connection = socket.create_connection((self._host, self._port), timeout)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return tls.wrap_socket(connection, server_hostname=self._host) if tls else connection

    def _post(
        self, connection: socket.socket, path: str, body: str, headers: dict[str, str]
    ) -> http.client.HTTPResponse:
        client = http.client.HTTPConnection(self._host, self._port)
        client.sock = connection
        headers = {"content-type": "application/json", **self._authorization(), **headers}
        client.request("POST", path, body.encode(), headers)
        response = client.getresponse()
        if response.status == 200:
            return response
        raise self._refusal(response)

    def _refusal(self, response: http.client.HTTPResponse) -> Error:
        with response:
            answer = response.read()
        try:
            refusal = json.loads(answer)
            return error(refusal["code"], refusal.get("message", ""))
        except (ValueError, TypeError, KeyError, AttributeError):
            # A proxy answers so while it does not reach the node.
            code = "UNAVAILABLE" if response.status in (502, 503, 504) else "UNKNOWN"
            return error(code, f"{self._api} is not the API of a node: HTTP {response.status}")

    @contextmanager
    def _transport_errors(self) -> Generator[None]:
        """Turns errors of the connection into those of a call."""
        try:
            yield
        except (OSError, http.client.HTTPException, ValueError) as cause:
            # Other subclasses of SSLError mean that the connection broke.
            is_refused = type(cause) in (ssl.SSLError, ssl.SSLCertVerificationError)
            code = "UNAUTHENTICATED" if is_refused else "UNAVAILABLE"
            raise error(code, f"no answer from {self._api}: {cause}") from cause

    def _authorization(self) -> dict[str, str]:
        """The header with the first token of the file, which may change at any time."""
        if not self._token_file:
            return {}
        with file_errors("token_file", self._token_file):
            text = Path(self._token_file).read_text("utf-8-sig", errors="replace")
        token = next((line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")), "")
        if not re.fullmatch(r"[\w.~+/-]+=*", token, re.ASCII):
            raise Error("INVALID_ARGUMENT", f"token_file: {self._token_file} does not begin with a valid token")
        return {"authorization": f"Bearer {token}"}

    def _tls(self) -> ssl.SSLContext:
        """Trusts only the CAs in the file. All files may change at any time."""
        if not self._ca:
            reason = "needed with https://: name the PEM file of the CA that signed the node's certificate"
            raise Error("INVALID_ARGUMENT", f"ca: {reason}")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with file_errors("ca", self._ca):
            context.load_verify_locations(self._ca)
        if self._cert or self._key:
            with file_errors("cert and key", f"{self._cert} and {self._key}"):
                context.load_cert_chain(self._cert or "", self._key)
        return context


@contextmanager
def file_errors(option: str, path: File) -> Generator[None]:
    try:
        yield
    except OSError as cause:
        raise Error("INVALID_ARGUMENT", f"{option}: {path} cannot be used: {cause}") from cause


def is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def lines(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """The whole lines of a body as they arrive. The response's own iterator takes several calls for each."""
    begun: list[bytes] = []
    while part := response.read1():
        *ends, rest = part.split(b"\n")
        for end in ends:
            yield b"".join([*begun, end])
            begun = []
        begun.append(rest)
