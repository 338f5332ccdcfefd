"""NATS: key-value buckets on A, and their mirrors on a leaf node on B. Commands have a bucket of their own."""

import json
import queue
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

from documents import Document, encode
from hosts import Host
from pki import Authority
from system import System, in_background

INSTALL = "go install github.com/nats-io/nats-server/v2@v2.14.7"
_CLIENTS, _LEAVES = 4222, 7422


class _Client:
    """An application on the loopback of a host."""

    def __init__(self, host: Host, on_message: Callable[[str, bytes], None]) -> None:
        self._socket, self._on_message = host.connect(_CLIENTS, timeout=None), on_message
        self._replies = queue.Queue[bytes]()
        self._inbox = f"reply.{host.name}"
        self._socket.sendall(b'CONNECT {"verbose":false}\r\n')
        self.subscribe(self._inbox)
        in_background(self._read)

    def _read(self) -> None:
        stream = self._socket.makefile("rb")
        for verb, *words in map(bytes.split, stream):
            if verb == b"PING":
                self._socket.sendall(b"PONG\r\n")
            elif verb == b"MSG":
                subject, payload = words[0].decode(), stream.read(int(words[-1]) + 2)[:-2]
                if subject == self._inbox:
                    self._replies.put(payload)
                elif payload:
                    self._on_message(subject, payload)

    def subscribe(self, subject: str) -> None:
        self._socket.sendall(f"SUB {subject} {subject}\r\n".encode())

    def request(self, messages: Mapping[str, object]) -> None:
        """Sends a value to each subject, and waits for all answers."""
        self.exchange([(subject, encode(value)) for subject, value in messages.items()])

    def exchange(self, messages: list[tuple[str, str]]) -> None:
        """The same with payloads in ASCII."""
        lines = (f"PUB {subject} {self._inbox} {len(payload)}\r\n{payload}\r\n" for subject, payload in messages)
        self._socket.sendall("".join(lines).encode())
        for _ in messages:
            try:
                answer = json.loads(self._replies.get(timeout=60))
            except queue.Empty:
                raise RuntimeError("NATS does not answer") from None
            if "error" in answer:
                raise RuntimeError(f"NATS refuses a request: {answer['error']}")


class Nats(System):
    """With the best compression, long timeouts, and TLS without a post-quantum key share."""

    min_connect_timeout = 120  # A mirror that starts before its leaf connection tries again after 40 s.

    @cached_property
    def _tls(self) -> tuple[str, ...]:
        authority = Authority(self.folder)
        return tuple(map(str, (authority.certificate, *authority.server(self.link.a.address))))

    def _config(self, host: Host) -> dict[str, Any]:
        authority, certificate, key = self._tls
        tls = {"timeout": 120, "curve_preferences": ["X25519"]}
        remote: dict[str, Any] = {"url": f"tls://{self.link.a.address}:{_LEAVES}", "tls": tls | {"ca_file": authority}}
        remote |= {"compression": "s2_best", "dial_timeout": "120s", "first_info_timeout": "120s"}
        hub: dict[str, Any] = {"port": _LEAVES, "tls": tls | {"cert_file": certificate, "key_file": key}}
        hub |= {"compression": "s2_best", "authorization": {"timeout": 120}}
        return {
            "server_name": host.name,
            "listen": f"127.0.0.1:{_CLIENTS}",
            "max_payload": 2 << 20,
            "write_deadline": "900s",
            "jetstream": {"domain": host.name, "store_dir": str(self.folder / host.name)},
            "leafnodes": hub if host is self.link.a else {"remotes": [remote]},
        }

    def _spawn(self, host: Host) -> _Client:
        host.use_cubic()
        (config := self.folder / f"{host.name}.conf").write_text(json.dumps(self._config(host), indent=1))
        self.spawn(host, host.name, [self.programs.nats, "--config", str(config)], _CLIENTS)
        return _Client(host, self._seen_on_b)

    def start(self, host: Host) -> None:
        client = self._spawn(host)
        if host is self.link.a:
            self._writer = client
        for bucket in ("data", "commands") if self.has_commands else ("data",):
            name = f"KV_{bucket}"
            stream = {"name": name, "max_msgs_per_subject": 1, "discard": "new", "allow_direct": True}
            if host is self.link.a:
                client.request({f"$JS.API.STREAM.CREATE.{name}": stream | {"subjects": [f"$KV.{bucket}.>"]}})
            else:
                mirror = {"name": name, "external": {"api": "$JS.a.API"}}
                client.request({f"$JS.API.STREAM.CREATE.{name}": stream | {"mirror": mirror}})
                client.subscribe(f"seen.{bucket}")
                watch = {"deliver_subject": f"seen.{bucket}", "ack_policy": "none", "mem_storage": True}
                client.request({f"$JS.API.CONSUMER.CREATE.{name}": {"stream_name": name, "config": watch}})

    def _seen_on_b(self, subject: str, payload: bytes) -> None:
        _, _, collection, name = subject.split(".")
        self.note(collection, name, json.loads(payload).get("revision", 0))

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        bucket, entries = "commands" if collection == "commands" else "data", list(documents.items())
        for first in range(0, len(entries), 1000):
            batch = entries[first : first + 1000]
            self._writer.request({f"$KV.{bucket}.{collection}.{name}": document for name, document in batch})

    def delete(self, collection: str, names: list[str]) -> None:
        """Purges the collection, which leaves no markers. The mirror keeps its copies."""
        self._writer.request({"$JS.API.STREAM.PURGE.KV_data": {"filter": f"$KV.data.{collection}.>"}})
