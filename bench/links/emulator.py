"""A thin, slow, lossy or intermittent link between two hosts. A thread forwards IP packets and counts them."""

import copy
import os
import random
import select
import socket
import struct
import threading
import time
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path

from hosts import Host
from profiles import Profile

_A, _B = "198.18.0.1", "198.18.0.2"  # reserved for benchmarks (RFC 2544)


def _protocol(packet: bytes) -> tuple[str, tuple[int, ...]]:
    """The protocol of an IPv4 packet, and its two ports if it has any."""
    name = {socket.IPPROTO_ICMP: "icmp", socket.IPPROTO_TCP: "tcp", socket.IPPROTO_UDP: "udp"}.get(packet[9], "other")
    has_ports = name in ("tcp", "udp") and not struct.unpack_from("!H", packet, 6)[0] & 0x1FFF  # the first fragment
    return name, struct.unpack_from("!HH", packet, 4 * (packet[0] & 15)) if has_ports else ()


@dataclass
class _Direction:
    """A queue, a transmitter and the way to the other host."""

    source: Host
    target: Host
    losses: random.Random
    busy_until: float = 0.0
    on_the_way: deque[tuple[float, float, bytes]] = field(default_factory=deque)  # times of arrival and of sending


class Link:
    """The hosts `a` and `b` and the link between them. An outage loses all packets that would arrive during it.

    The counters are IP bytes of both directions since the link was made.
    """

    def __init__(self, profile: Profile, seed: int, trace: Path | None = None) -> None:
        self.a, self.b = Host("a", _A, _B, profile.mtu), Host("b", _B, _A, profile.mtu)
        self.is_on = True
        self.only_udp_port: int | None = None  # If set, a firewall at the far end drops all other UDP.
        self.bytes = 0  # took time on the link, even if they were lost or blocked afterwards
        self.blocked_bytes = 0
        self.outage_bytes = 0  # sent into a dead link
        self.worst_lag = 0.0  # Most seconds that a packet came late because this machine was busy.
        self._trace, self._events, self._made = trace, list[tuple[float, str]](), time.monotonic()
        self.shape(profile)
        ends = ((self.a, self.b), (self.b, self.a))
        self._directions = [_Direction(one, other, random.Random(f"{seed}{one.name}")) for one, other in ends]
        if not profile.round_trip:
            self.b = copy.copy(self.a)
            self.b.name = "b"
        self._closing = False
        self._thread = threading.Thread(target=self._forward, daemon=True)
        self._thread.start()

    def shape(self, profile: Profile) -> None:
        """Changes all but the MTU. The schedule of outages begins anew, with the link up."""
        self.profile, self._shaped = profile, time.monotonic()
        self.first_packet: float | None = None  # When the first one was sent since then, by `time.monotonic`.
        self.mark(f"link {profile.name}")

    def mark(self, text: str) -> None:
        """Adds a comment to the trace."""
        self._events.append((time.monotonic(), f"# {text}"))

    def close(self) -> None:
        self._closing = True
        self._thread.join()
        for direction in self._directions:
            for _, sent, packet in direction.on_the_way:
                self._record(direction, sent, packet, "on the way")
            direction.source.close()
        if self._trace:
            start = time.gmtime(time.time() - (time.monotonic() - self._made))
            head = time.strftime("# seconds since %H:%M:%S UTC, direction, bytes, protocol, ports, fate\n", start)
            lines = (f"{at - self._made:9.3f} {text}\n" for at, text in sorted(self._events))
            self._trace.write_text(head + "".join(lines))

    def _record(self, direction: _Direction, sent: float, packet: bytes, fate: str) -> None:
        if self._trace:
            name, ports = _protocol(packet)
            way, between = f"{direction.source.name}>{direction.target.name}", ">".join(map(str, ports)) or "-"
            self._events.append((sent, f"{way} {len(packet):5} {name:4} {between:11} {fate}"))

    def _is_up(self, now: float) -> bool:
        return self.is_on and max(0.0, now - self._shaped) % (self.profile.up + self.profile.down) < self.profile.up

    def _is_blocked(self, packet: bytes) -> bool:
        name, ports = _protocol(packet)
        return self.only_udp_port is not None and name == "udp" and self.only_udp_port not in ports

    def _send(self, direction: _Direction, packet: bytes, now: float) -> None:
        profile = self.profile if direction.source is self.a else self.profile.back()
        start = max(now, direction.busy_until)
        if not self._is_up(now):
            self.outage_bytes += len(packet)
            self._record(direction, now, packet, "outage")
        elif (start - now) * profile.rate / 8 + len(packet) > profile.queue:
            self._record(direction, now, packet, "overflow")
        else:
            direction.busy_until = start + len(packet) * 8 / profile.rate
            self.bytes += len(packet)
            if direction.losses.random() < profile.loss or len(packet) > profile.longest:
                self._record(direction, now, packet, "lost")
            else:
                direction.on_the_way.append((direction.busy_until + profile.round_trip / 2, now, packet))

    def _deliver(self, direction: _Direction, now: float) -> None:
        arrival, sent, packet = direction.on_the_way.popleft()
        self.worst_lag = max(self.worst_lag, now - arrival)
        if not self._is_up(arrival):
            self._record(direction, sent, packet, "cut off")
        elif self._is_blocked(packet):
            self.blocked_bytes += len(packet)
            self._record(direction, sent, packet, "blocked")
        else:
            os.write(direction.target.tun, packet)
            self._record(direction, sent, packet, f"arrived after {arrival - sent:.3f}")

    def _forward(self) -> None:
        by_device = {direction.source.tun: direction for direction in self._directions}
        while not self._closing:
            arrivals = [direction.on_the_way[0][0] for direction in self._directions if direction.on_the_way]
            wait = min([0.5] + [arrival - time.monotonic() for arrival in arrivals])
            readable, _, _ = select.select(list(by_device), [], [], max(0.0, wait))
            now = time.monotonic()
            for device in readable:
                self.first_packet = self.first_packet or now
                self._send(by_device[device], os.read(device, 1 << 16), now)
            for direction in self._directions:
                while direction.on_the_way and direction.on_the_way[0][0] <= now:
                    self._deliver(direction, now)
