"""The cases, which are the same for all systems. `seconds` is how long a case measures, or how long it waits at most."""

import math
import statistics
import time
from collections.abc import Callable

from documents import Document, image, order, position, report, reports
from nodes import Peat
from steps import ConnectedMeter, Meter, NotConnectedError, connect, every_second, preload, since_first_packet
from system import System, wait_until

Figures = dict[str, float]  # by name, which ends with the unit; infinite for what did not happen in time

LONG_OUTAGE = 180  # seconds; meant to end any connection


def idle(pair: System, seconds: int) -> Figures:
    """Two connected nodes with nothing to say."""
    took = connect(pair, seconds)
    handshake = pair.link.bytes / 1000 / pair.nodes_on_b
    time.sleep(10)
    meter = ConnectedMeter(pair)
    time.sleep(seconds)
    per_hour = meter.kilobytes() * pair.readers / pair.nodes_on_b * 3600 / meter.seconds()
    return {"kB/h": per_hour, "disconnects": meter.disconnects(), "connect s": took, "connect kB": handshake}


def gossip(pair: System, seconds: int) -> Figures:
    """The same with discovery by gossip."""
    pair.flags = ["--discovery-mode", "gossip"]
    return idle(pair, seconds)


def metered(pair: System, seconds: int) -> Figures:
    """The same on a link that is paid by the byte."""
    pair.flags = ["--metered"]
    return idle(pair, seconds)


def long_dead_peer(pair: System, seconds: int) -> Figures:
    """What B sends to a peer that has not answered for ten minutes."""
    pair.link.is_on = False
    pair.start(pair.link.b)
    time.sleep(600)
    before = pair.link.outage_bytes
    time.sleep(seconds)
    return {"kB/h": (pair.link.outage_bytes - before) * 3.6 / seconds}


def dead_peer(pair: System, seconds: int) -> Figures:
    """What B sends to a peer that never answers."""
    pair.link.is_on = False
    pair.start(pair.link.b)
    time.sleep(seconds)
    return {"kB/h": pair.link.outage_bytes * 3.6 / seconds}


def equal(pair: System, seconds: int) -> Figures:
    """Two nodes start, connect, and find that their 10,000 documents are equal."""
    preload(pair, reports(10_000))
    pair.start(pair.link.a)
    meter = Meter(pair)
    pair.start(pair.link.b)
    if math.isinf(wait_until(pair.found_equal, seconds)):
        raise NotConnectedError
    return {"kB": meter.kilobytes(), "s": since_first_packet(pair, time.monotonic())}


def updates(pair: System, seconds: int, collection: str, first: Document, update: Callable[[int], None]) -> Figures:
    connect(pair, seconds)
    return connected_updates(pair, seconds, collection, first, update)


def connected_updates(
    pair: System, seconds: int, collection: str, first: Document, update: Callable[[int], None], pause: float = 0
) -> Figures:
    pair.write(collection, {"one": first})
    if math.isinf(wait_until(lambda: pair.has(collection, "one"), seconds)):
        raise NotConnectedError
    time.sleep(pause)
    meter = ConnectedMeter(pair)
    for second in every_second(seconds):
        update(second)
    late = wait_until(lambda: pair.has(collection, "one", seconds), seconds)
    per_update = meter.kilobytes() * 1000 / seconds
    return {"B/update": per_update, "last one s": late, "disconnects": meter.disconnects()}


def field(pair: System, seconds: int) -> Figures:
    """One field of a document of 1 KiB changes once a second."""
    first = report(0, 1024)
    return updates(pair, seconds, "reports", first, lambda n: pair.merge("reports", {"one": {"revision": n}}))


def keyed_field(pair: System, seconds: int) -> Figures:
    """One field of one element in a keyed list of 2,000 changes once a second. `field` runs first, for comparison."""
    assert isinstance(pair, Peat)
    plain = field(pair, seconds)["B/update"]
    pair.set_keyed_rule("orders", "/items", "/sku")
    first = order(2000)

    def update(second: int) -> None:
        pair.merge_element("orders", "one", "/items", first["items"][1000]["sku"], {"revision": second})

    # The pause is for the last packets of the large first version.
    figures = connected_updates(pair, seconds, "orders", first, update, pause=5 * pair.link.profile.round_trip)
    return figures | {"field B/update": plain, "bytes x": figures["B/update"] / plain}


def track(pair: System, seconds: int) -> Figures:
    """A position in `tracks` is replaced once a second."""
    return updates(pair, seconds, "tracks", position(0, 0), lambda n: pair.write("tracks", {"one": position(0, n)}))


def merged_track(pair: System, seconds: int) -> Figures:
    """The same in a collection that merges by field."""
    return updates(pair, seconds, "reports", position(0, 0), lambda n: pair.write("reports", {"one": position(0, n)}))


def many_tracks(pair: System, seconds: int) -> Figures:
    """50 tracks of 80 kbit/s together: the median age of B's positions, half way and at the end."""
    connect(pair, seconds)
    meter, ages = ConnectedMeter(pair), []
    for second in every_second(seconds):
        pair.write("tracks", {f"track-{number:02}": position(number, second) for number in range(50)})
        newest = (pair.arrived["tracks"].get(f"track-{number:02}", (0, 0.0))[0] for number in range(50))
        ages.append(second - statistics.median(newest))
    return {"age s": ages[-1], "age half way s": ages[seconds // 2], "disconnects": meter.disconnects()}


def bulk(pair: System, seconds: int) -> Figures:
    """1,000 new documents of 500 bytes. After 2, 7 and 12 seconds a command must pass them."""
    pair.has_commands = True
    connect(pair, seconds)
    documents, meter = reports(1000), ConnectedMeter(pair)
    pair.write("reports", documents)
    written, commands = time.monotonic(), dict[str, float]()
    arrived, end = pair.arrived["reports"], (math.inf, 0.0)
    while meter.seconds() < seconds and (math.isinf(end[0]) or len(pair.arrived["commands"]) < 3):
        if len(commands) < 3 and time.monotonic() - written > 2 + 5 * len(commands):
            name = f"command-{len(commands)}"
            commands[name] = time.monotonic()
            pair.write("commands", {name: {"type": "return", "target": "vessel-7", "issuer": "harbour"}})
        if math.isinf(end[0]):
            end = (meter.seconds() if len(arrived) > len(documents) else math.inf, meter.kilobytes())
        time.sleep(0.1)
    delays = [pair.arrived["commands"].get(name, (0, math.inf))[1] - sent for name, sent in commands.items()]
    count = len(arrived) - 1
    return {
        "s": end[0],
        "kB": end[1],
        "command s": statistics.median(delays),
        "slowest command s": max(delays),
        "goodput %": 100 * count * 500 / min(end[0], seconds) / pair.link.profile.capacity,
        "documents": count,
        "disconnects": meter.disconnects(),
    }


def reconnect(pair: System, seconds: int) -> Figures:
    """A small document is written at the end of an outage of 15 s. Counted from that end."""
    connect(pair, seconds)
    time.sleep(10)
    pair.link.is_on = False
    time.sleep(15)
    pair.write("reports", {"one": report(0)})
    pair.link.is_on = True
    meter = Meter(pair)
    return {"s": wait_until(lambda: pair.has("reports", "one"), seconds), "kB": meter.kilobytes()}


def change_offline(pair: System, seconds: int, outage: int) -> list[str]:
    """Turns the link off, and changes one field in each of 1,000 of 10,000 documents. Returns their ids."""
    documents = reports(10_000)
    changed = list(documents)[::10]
    preload(pair, documents)
    connect(pair, seconds)
    pair.link.is_on = False
    for second in every_second(outage + 1):
        pair.merge("reports", {name: {"revision": 1} for name in changed[40 * (second - 1) : 40 * second]})
    return changed


def changes_arrive(pair: System, seconds: int, changed: list[str], meter: Meter) -> Figures:
    took = wait_until(lambda: all(pair.has("reports", name, 1) for name in changed), seconds)
    return {"s": took, "kB": meter.kilobytes(), "documents": sum(pair.has("reports", name, 1) for name in changed)}


def catch_up(pair: System, seconds: int, outage: int = 30) -> Figures:
    """One field in each of 1,000 of 10,000 documents changes during an outage of 30 s. Counted from its end."""
    changed = change_offline(pair, seconds, outage)
    meter = ConnectedMeter(pair)
    pair.link.is_on = True
    return changes_arrive(pair, seconds, changed, meter) | {"disconnects": meter.disconnects()}


def late_catch_up(pair: System, seconds: int) -> Figures:
    """The same with an outage of 180 s."""
    return catch_up(pair, seconds, LONG_OUTAGE)


def restarted_catch_up(pair: System, seconds: int) -> Figures:
    """The same, but both sides restart at the end of the 30 s. Counted from the first packet."""
    changed = change_offline(pair, seconds, 30)
    pair.close()
    pair.start(pair.link.a)
    meter = Meter(pair)
    pair.link.is_on = True
    pair.start(pair.link.b)
    figures = changes_arrive(pair, seconds, changed, meter)
    return figures if math.isinf(figures["s"]) else figures | {"s": since_first_packet(pair, time.monotonic())}


def large(pair: System, seconds: int) -> Figures:
    """One document of 1 MiB: 768 KiB that do not compress, in base64."""
    connect(pair, min(seconds, 300))
    meter = ConnectedMeter(pair)
    pair.write("reports", {"large": image()})
    took = wait_until(lambda: pair.has("reports", "large"), seconds)
    return {"s": took, "kB": meter.kilobytes(), "disconnects": meter.disconnects()}


def interrupted_large(pair: System, seconds: int) -> Figures:
    """The same with an outage of 180 s after 500 kB. Counts all bytes, and the seconds from the end of the outage."""
    connect(pair, min(seconds, 300))
    meter = ConnectedMeter(pair)
    pair.write("reports", {"large": image()})
    wait_until(lambda: meter.kilobytes() >= 500, seconds)
    pair.link.is_on = False
    time.sleep(LONG_OUTAGE)
    pair.link.is_on = True
    took = wait_until(lambda: pair.has("reports", "large"), seconds)
    return {"s": took, "kB": meter.kilobytes(), "disconnects": meter.disconnects()}
