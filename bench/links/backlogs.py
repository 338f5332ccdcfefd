"""Readings are published on host A while it is cut off, and then delivered on B. The systems are those of `queues`."""

import math
import random
import statistics
import time
from collections.abc import Callable
from functools import partial
from typing import cast

from cases import Figures
from documents import encode
from queues import Bridged, Queue
from steps import Meter, connect
from system import System, wait_until

_COUNT = 100_000
_SENSORS = 50
_ROUNDS = 50
_FIRST_ROUNDS = 10


def _readings(count: int) -> list[bytes]:
    """About 140 bytes each. The sensors take turns, ten in a second, and their values drift."""
    noise = random.Random(1)
    units = {"temperature": "Cel", "pressure": "kPa", "vibration": "mm/s", "current": "A", "flow": "l/min"}
    kinds = [list(units)[sensor % len(units)] for sensor in range(_SENSORS)]
    values = [math.exp(noise.uniform(2, 6)) for _ in kinds]
    payloads = []
    for number in range(count):
        sensor = number % _SENSORS
        values[sensor] += noise.gauss(0, 0.5)
        second = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(1_780_000_000 + number // 10))
        reading = {
            "at": f"{second}.{number % 10}{noise.randrange(20):02}Z",
            "kind": kinds[sensor],
            "quality": "good",
            "sensor": f"pump-{sensor:02}",
            "seq": number,
            "site": "aurora",
            "unit": units[kinds[sensor]],
            "value": round(values[sensor], 3),
        }
        payloads.append(encode(reading).encode())
    return payloads


def _wait_until_freed(queue: Queue, delivered: int, seconds: int, meanwhile: Callable[[], None] = lambda: None) -> None:
    def is_freed() -> bool:
        meanwhile()
        return queue.delivered >= delivered and queue.is_freed()

    if math.isinf(wait_until(is_freed, seconds, pause=0.5)):
        raise RuntimeError(f"{queue.delivered} of {delivered} messages have arrived, or they are not freed")


def backlog(pair: System, seconds: int, count: int = _COUNT) -> Figures:
    """100,000 readings, with the handshake, the receipts and the deletes."""
    queue = cast(Queue, pair)
    queue.start(queue.link.a)
    queue.publish(_readings(count))
    meter = Meter(queue)
    queue.start(queue.link.b)
    _wait_until_freed(queue, count, seconds)
    took = meter.seconds()
    time.sleep(3)  # for the last acknowledgements
    figures = {"B/message": meter.kilobytes() * 1000 / count, "s": took}
    figures["CPU s"] = sum(map(queue.processor_seconds_of, queue.carriers()))
    if isinstance(queue, Bridged):
        figures["brokers' CPU s"] = sum(map(queue.processor_seconds_of, ("broker-a", "broker-b")))
        figures["bridge MiB"] = queue.peak_memory("bridge-a", "bridge-b") / 2**20
    return figures


def large_backlog(pair: System, seconds: int) -> Figures:
    """Ten times as many."""
    return backlog(pair, seconds, 10 * _COUNT)


def single_backlog(pair: System, seconds: int) -> Figures:
    """10,000 readings, of which each is acknowledged before the next one is sent."""
    cast(Queue, pair).in_flight = 1
    return backlog(pair, seconds, _COUNT // 10)


def backlog_rounds(pair: System, seconds: int) -> Figures:
    """50 backlogs: the keys that the stream has used, and the nodes' peaks, as multiples of those after ten."""
    queue = cast(Bridged, pair)
    queue.start(queue.link.a)
    queue.start(queue.link.b)
    readings = _readings(_COUNT)
    meter = Meter(queue)
    keys = set[str]()
    disk = 0
    peaks: list[Figures] = []

    def measure_disk() -> None:
        nonlocal disk
        disk = max(disk, *map(queue.allocated, "ab"))

    for number in range(1, _ROUNDS + 1):
        queue.nodes[0].call("StopSync", {}, "sidecar.v1.PeatSidecar")
        queue.publish(readings)
        keys |= queue.ids(queue.nodes[0])
        measure_disk()
        queue.nodes[0].call("StartSync", {}, "sidecar.v1.PeatSidecar")
        _wait_until_freed(queue, number * _COUNT, seconds, meanwhile=measure_disk)
        peaks.append({"keys": len(keys), "node MiB": queue.peak_memory("a", "b") / 2**20, "disk MB": disk / 1e6})
    growth = {f"{name.split()[0]} x": peaks[-1][name] / first for name, first in peaks[_FIRST_ROUNDS - 1].items()}
    bridge = queue.peak_memory("bridge-a", "bridge-b") / 2**20
    return growth | peaks[-1] | {"bridge MiB": bridge, "B/message": meter.kilobytes() * 1000 / _ROUNDS / _COUNT}


def past_backlog(pair: System, seconds: int) -> Figures:
    """While a backlog crosses: a command of B, as a multiple of its idle time, and documents of A. Medians of nine."""
    queue = cast(Bridged, pair)
    queue.has_commands = True
    connect(queue, seconds)

    def delay(writer: int, collection: str) -> float:
        delays = []
        for _ in range(9):
            name = str(len(queue.arrived[collection]))
            queue.nodes[writer].edit(collection, {name: {"type": "return", "writer": writer}}, "putJson")
            delays.append(wait_until(partial(queue.has, collection, name), seconds, pause=0.02))
            time.sleep(2 * queue.link.profile.round_trip)
        return statistics.median(delays)

    idle = delay(1, "commands")
    queue.publish(_readings(_COUNT))
    figures = {"command x": delay(1, "commands") / idle}
    figures["alert s"] = delay(0, "alerts")
    figures["document s"] = delay(0, "reports")
    if queue.delivered >= _COUNT:
        raise RuntimeError("the backlog has ended before the measurement")
    return figures
