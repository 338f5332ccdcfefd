"""Mosquitto: a broker on each host, and bridges from B to A with QoS 1. Commands have a bridge of their own."""

import json
import signal
import socket
import struct
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property

from documents import Document, encode
from hosts import Host
from pki import Authority
from system import System, in_background, wait_until

INSTALL = "apt-get install mosquitto, or micromamba install -c conda-forge mosquitto"
CLIENTS, _BRIDGES = 1883, 8883
_TOPICS = {"data": ("reports/#", "tracks/#"), "commands": ("commands/#",)}  # by the client id of the bridge
_CONNECT, _PUBLISH, _PUBACK, _SUBSCRIBE = 0x10, 0x32, 0x40, 0x82  # first bytes of packets, with QoS 1


def _string(text: str) -> bytes:
    return struct.pack("!H", len(text)) + text.encode()


def _packet(kind: int, body: bytes) -> bytes:
    head = [kind]
    size = len(body)
    while size > 127:
        head.append(size & 127 | 128)
        size >>= 7
    return bytes([*head, size]) + body


class Client:
    """An application on the loopback of a host, with a persistent session of MQTT 3.1.1."""

    def __init__(self, host: Host, name: str, topics: Iterable[str] = ()) -> None:
        self._socket = host.connect(CLIENTS, timeout=None)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._socket.makefile("rb")
        self.send(_CONNECT, _string("MQTT") + b"\4\0\0\0" + _string(name))  # no flags, no keepalive
        self.receive()
        for topic in topics:
            self.send(_SUBSCRIBE, b"\0\1" + _string(topic) + b"\1")
            self.receive()

    def send(self, kind: int, body: bytes) -> None:
        self._socket.sendall(_packet(kind, body))

    def receive(self) -> bytes:
        """The body of the next packet."""
        size = 0
        self._stream.read(1)
        for shift in range(0, 28, 7):
            if not (byte := self._stream.read(1)):
                raise ConnectionError("Mosquitto has closed the connection")
            size |= (byte[0] & 127) << shift
            if byte[0] < 128:
                break
        return self._stream.read(size)

    def publish(self, topic: str, payloads: list[bytes]) -> None:
        """Returns when the broker has acknowledged all."""
        for first in range(0, len(payloads), 1000):
            batch = payloads[first : first + 1000]
            bodies = (_string(topic) + struct.pack("!H", number) + payload for number, payload in enumerate(batch, 1))
            self._socket.sendall(b"".join(_packet(_PUBLISH, body) for body in bodies))
            for _ in batch:
                self.receive()

    def messages(self) -> Iterator[tuple[str, bytes]]:
        """The topic and the payload of each."""
        while body := self.receive():
            end = 2 + int.from_bytes(body[:2], "big")
            self.send(_PUBACK, body[end : end + 2])
            yield body[2:end].decode(), body[end + 2 :]


class Mosquitto(System):
    """With persistent sessions, an unlimited queue, 200 messages in flight and a keepalive of 1,800 s."""

    @cached_property
    def _tls(self) -> tuple[object, ...]:
        authority = Authority(self.folder)
        return authority.certificate, *authority.server(self.link.a.address)

    def _spawn(self, host: Host, name: str, more: str) -> None:
        (config := self.folder / f"{host.name}.conf").write_text(
            f"user root\nallow_anonymous true\nmax_queued_messages 0\nmax_inflight_messages 200\npersistence true\n"
            f"persistence_file {self.folder / host.name}.db\nlistener {CLIENTS} 127.0.0.1\n{more}"
        )
        self.spawn(host, name, [self.programs.mosquitto, "-c", str(config)], CLIENTS)

    def start(self, host: Host) -> None:
        host.use_cubic()
        authority, certificate, key = self._tls
        if not (self.folder / f"{host.name}.db").exists():
            # A broker queues messages only for sessions that it knows, so these are made first, without the link.
            self._spawn(host, "sessions", "")
            for name, topics in (_TOPICS if host is self.link.a else {"reader": ("#",)}).items():
                Client(host, name, topics)
            self.close("sessions")
        if host is self.link.a:
            self._spawn(host, "a", f"listener {_BRIDGES} {host.address}\ncertfile {certificate}\nkeyfile {key}\n")
            self._writer = Client(host, "writer")
            return
        bridges = (
            f"connection {name}\naddress {self.link.a.address}:{_BRIDGES}\nbridge_cafile {authority}\n"
            f"remote_clientid {name}\ncleansession false\nkeepalive_interval 1800\nnotifications false\n"
            + "".join(f"topic {topic} in 1\n" for topic in topics)
            for name, topics in _TOPICS.items()
            if name != "commands" or self.has_commands
        )
        self._spawn(host, "b", "".join(bridges))
        reader = Client(host, "reader")
        in_background(lambda: self._read(reader))

    def _read(self, reader: Client) -> None:
        for topic, payload in reader.messages():
            collection, name = topic.split("/")
            self.note(collection, name, json.loads(payload).get("revision", 0))

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        for name, document in documents.items():
            self._writer.publish(f"{collection}/{name}", [encode(document).encode()])

    def delete(self, collection: str, names: list[str]) -> None:
        """A broker forgets what it has delivered."""

    def disk(self) -> tuple[int, int]:
        """The broker has its queue only in memory until it is told to save it."""
        saved = self.folder / "a.db"
        before = saved.stat().st_mtime_ns
        self._processes["a"].send_signal(signal.SIGUSR1)
        wait_until(lambda: saved.stat().st_mtime_ns != before, 60)
        return super().disk()

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        process.terminate()  # Only then the broker saves its sessions.
