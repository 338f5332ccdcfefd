"""The cases. Each prints its figures, and compares those that have a goal."""

import json
import random
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from process import Node, limited_node

BATCH = 1000
SITES = 5000
DOCUMENT_BYTES = 3 << 19

# Documents by the number of their elements.
SHAPES: dict[str, Callable[[int], dict[str, Any]]] = {
    "digits": lambda count: {"list": random.choices(range(10), k=count)},
    "fields": lambda count: {f"{number:x}": random.randrange(10) for number in range(count)},
    "objects": lambda count: {"list": [{"a": random.randrange(1000)} for _ in range(count)]},
    "empty lists": lambda count: {"list": [[] for _ in range(count)], "first": random.randrange(10)},
    "nested": lambda count: {f"{number:x}": {"": {"": {"": random.randrange(10)}}} for number in range(count)},
    "long paths": lambda count: {"p" * 900: {f"{number:x}": random.randrange(10) for number in range(count)}},
    "text": lambda count: {"text": random.randbytes(count).hex()},
}


@dataclass(frozen=True)
class Plan:
    program: Path
    earlier: Path | None
    mebibytes: int
    documents: int
    files: int

    def node(self) -> AbstractContextManager[Node]:
        return limited_node(self.program, self.mebibytes)


def compare(what: str, unit: str, figures: list[float], goal: float) -> None:
    """Prints the second figure as a multiple of the first."""
    ratio = figures[1] / figures[0]
    print(f"{what}: {figures[0]:.3g} and {figures[1]:.3g} {unit}, {ratio:.2f} times;", end=" ")
    print(f"the goal of {goal} is {'met' if ratio <= goal else 'missed'}")


def fill(node: Node, numbers: range, collection: str = "orders", **options: Any) -> None:
    """Writes documents of 150 bytes in 5,000 partitions."""
    for first in range(0, len(numbers), BATCH):
        names = [f"site{number % SITES:04}:order-{number:09}" for number in numbers[first : first + BATCH]]
        batch = {name: {"text": random.randbytes(70).hex()} for name in names}
        if node.write(collection, batch, **options) < len(names):
            raise SystemExit(f"a write was refused after {numbers[first]} documents: {node.last_refusal}")


def visit(plan: Plan, hub: Node) -> list[float]:
    """The hub's processor milliseconds for a new site, and the median for its returns."""
    costs: list[float] = []
    with plan.node() as site:
        for _ in range(6):
            site.kill()
            before = hub.processor_seconds()
            site.restart(hub.as_peer, "--hold=*:site0000")
            site.wait_until_synced()
            site.wait_until(lambda status: any(peer.get("upToDate") for peer in status.get("peers", [])))
            time.sleep(1)
            costs.append((hub.processor_seconds() - before) * 1000)
    return [costs[0], statistics.median(costs[1:])]


def replicate(plan: Plan, hub: Node) -> None:
    """Has a new node fetch all documents of the hub."""
    with plan.node() as new:
        began = time.monotonic()
        new.restart(hub.as_peer)
        new.wait_until_synced()
        print(f"new replica: {time.monotonic() - began:.0f} s, {new.peak()} MiB; its source {hub.peak()} MiB")
        if new.call("Digest", collection="orders") != hub.call("Digest", collection="orders"):
            raise SystemExit("the replica differs from the hub")


def rest(node: Node) -> float:
    """Waits up to five minutes for compactions to end. Returns the percentage of a core that the node then takes."""
    percent = 100.0
    for _ in range(60):
        before = node.processor_seconds()
        time.sleep(5)
        previous, percent = percent, (node.processor_seconds() - before) * 20
        if max(previous, percent) < 2:
            break
    return percent


def largest_count(shape: Callable[[int], dict[str, Any]]) -> int:
    """The number of elements with which a document is within a hundredth of the size limit."""
    count = 10_000
    for _ in range(4):
        size = len(json.dumps(shape(count), separators=(",", ":")))
        count = int(count * DOCUMENT_BYTES * 0.995 / size)
    return count


def write_scan(node: Node, document: dict[str, Any], kind: str = "putJson") -> None:
    if not node.write("scans", {"a": document}, kind):
        raise SystemExit(f"a write was refused: {node.last_refusal}")


def documents(plan: Plan) -> None:
    """Patches, replaces, queries and sends a document of 1.5 MiB in each shape."""
    for name, shape in SHAPES.items():
        with plan.node() as writer, plan.node() as peer:
            count = largest_count(shape)
            write_scan(writer, shape(count))
            replacements = [shape(count), shape(count)]
            writer.restart()
            began = time.monotonic()
            for replacement in replacements:
                write_scan(writer, replacement)
            write_scan(writer, {"checked": True}, "mergeJson")
            seconds = time.monotonic() - began
            peer.restart(writer.as_peer)
            peer.wait_until_synced()
            found = peer.call("List", collection="scans", query={"eq": {"field": "checked", "value": "true"}})
            if len(found.get("documents", [])) != 1:
                raise SystemExit(f"the peer lacks the document of the shape {name}: {found}")
            print(f"{name}: {count} elements, three edits in {seconds:.1f} s;", end=" ")
            print(f"writer {writer.peak()} MiB, peer {peer.peak()} MiB")


def keys(plan: Plan) -> None:
    """Fills a hub, kills it after a tenth and at the end, queries it, and has a site and a full replica join."""
    peaks: list[float] = []
    starts: list[float] = []
    with plan.node() as hub, plan.node() as small_hub:
        for numbers in [range(plan.documents // 10), range(plan.documents // 10, plan.documents)]:
            began = time.monotonic()
            fill(hub, numbers)
            rate = len(numbers) / (time.monotonic() - began)
            peaks.append(hub.peak())
            rest(hub)
            print(f"{numbers.stop} documents: {rate:.0f} a second, {hub.disk()} MiB on disk")
            starts.append(statistics.median(hub.restart() for _ in range(3)))
        compare("memory", "MiB", peaks, 1.2)
        compare("first answer after a kill", "s", starts, 1.2)
        began = time.monotonic()
        found = hub.call("List", collection="orders", idPrefix="site0000:", pageSize=100)["documents"]
        print(f"a page of {len(found)} documents: {(time.monotonic() - began) * 1000:.0f} ms, {hub.peak()} MiB")
        fill(small_hub, range(0, plan.documents, SITES))
        small_hub.restart()
        rest(hub)
        small, large = visit(plan, small_hub), visit(plan, hub)
        compare("a new site, at a hub with only its documents and at this one", "ms", [small[0], large[0]], 1.5)
        compare("its return", "ms", [small[1], large[1]], 1.5)
        replicate(plan, hub)


def index(plan: Plan) -> None:
    """Fills a collection that has an index, and asks it after a kill at a tenth and at the end."""
    starts: list[float] = []
    with plan.node() as node:
        config = {"collection": "orders", "indexes": [{"paths": ["/text"]}]}
        node.call("SetCollectionConfig", service="sidecar.v1.PeatSidecar", config=config)
        for numbers in [range(plan.documents // 10), range(plan.documents // 10, plan.documents)]:
            began = time.monotonic()
            fill(node, numbers)
            print(f"{numbers.stop} documents: {len(numbers) / (time.monotonic() - began):.0f} a second,", end=" ")
            print(f"{node.peak()} MiB")
            rest(node)
            began = time.monotonic()
            node.restart()
            if node.call("List", collection="orders", orderBy="text", pageSize=20).get("index") != "/text":
                raise SystemExit("the index was not ready")
            starts.append(time.monotonic() - began)
    compare("first answer of the index after a kill", "s", starts, 1.2)


def files(plan: Plan) -> None:
    """Puts small files, and kills the node after a tenth and at the end."""

    def put(number: int) -> None:
        status, body = node.request("PUT", f"/files/site{number % SITES:04}:photos/{number:09}.jpg", str(number))
        if status != 200:
            raise SystemExit(f"file {number} was refused: {body.decode()}")

    peaks: list[float] = []
    starts: list[float] = []
    with plan.node() as node, ThreadPoolExecutor(8) as threads:
        node.restart("--files=all")
        for numbers in [range(plan.files // 10), range(plan.files // 10, plan.files)]:
            began = time.monotonic()
            list(threads.map(put, numbers))
            print(f"{numbers.stop} files: {len(numbers) / (time.monotonic() - began):.0f} a second, {node.peak()} MiB")
            starts.append(statistics.median(node.restart("--files=all") for _ in range(3)))
            began = time.monotonic()
            node.wait_until(lambda _: node.request("GET", "/files/site0000:photos/000000000.jpg") == (200, b"0"))
            print(f"calls for files wait {time.monotonic() - began:.1f} s longer than others")
            peaks.append(node.peak())
    compare("memory of a start", "MiB", peaks, 1.2)
    compare("first answer after a kill", "s", starts, 1.2)


def catch_up(plan: Plan) -> None:
    """Times local writes while a node fetches 100,000 documents, and afterwards."""

    def timed_write() -> float:
        time.sleep(0.005)
        began = time.perf_counter()
        if not site.write("notes", {random.randbytes(8).hex(): {}}):
            raise SystemExit(f"a write was refused: {site.last_refusal}")
        return (time.perf_counter() - began) * 1000

    with plan.node() as hub, plan.node() as site:
        fill(hub, range(100_000))
        site.restart(hub.as_peer)
        began = time.monotonic()
        busy = [timed_write()]
        wait = [str(plan.program), "first-sync", "--timeout=300", f"--api=unix://{site.folder}/api"]
        with subprocess.Popen(wait, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as waiter:
            while waiter.poll() is None:
                busy.append(timed_write())
        print(f"catch-up: {time.monotonic() - began:.1f} s, with {len(busy)} local writes")
        rest(site)
        idle = [timed_write() for _ in range(1000)]
        print(f"a write when idle and during it, median: {statistics.median(idle):.1f} and {statistics.median(busy):.1f} ms")
        highest = [statistics.quantiles(times, n=100, method="inclusive")[98] for times in [idle, busy]]
        compare("99th percentile", "ms", highest, 3)


def expiries(plan: Plan) -> None:
    """Measures a hub after a fifth of the documents have expired, and after all."""
    rounds: list[list[float]] = []
    with plan.node() as hub:
        hub.restart("--gc-interval-secs=1")
        policy = {"collection": "tracks", "deletionPolicy": "DELETION_POLICY_TOMBSTONE", "tombstoneTtlSecs": 1}
        hub.call("SetCollectionConfig", service="sidecar.v1.PeatSidecar", config=policy)
        fill(hub, range(0, 200 * SITES, SITES))
        for numbers in [range(plan.documents // 5), range(plan.documents // 5, plan.documents)]:
            fill(hub, numbers, "tracks", ttlSecs=2)
            # A collected expiry needs no receipt.
            hub.wait_until(lambda status: int(status.get("unsentDocuments", 0)) <= 201)
            idle = rest(hub)
            rounds.append([hub.peak(), idle, visit(plan, hub)[1]])
            print(f"{numbers.stop} expiries: {hub.disk()} MiB on disk")
    for at, (what, unit) in enumerate([("memory", "MiB"), ("idle", "% of a core"), ("a site's return", "ms")]):
        compare(what, unit, [figures[at] for figures in rounds], 1.2)


def upgrade(plan: Plan) -> None:
    """Converts a store of an earlier release despite kills, goes back to that release, and upgrades again."""

    def switch(to: Path, what: str) -> None:
        node.program = to
        print(f"{what}: {node.restart():.1f} s, {node.peak()} MiB, {node.disk()} MiB on disk")
        if node.call("Digest", collection="orders") != digest:
            raise SystemExit("the documents differ")

    if plan.earlier is None:
        raise SystemExit("the case upgrade needs --earlier")
    with limited_node(plan.earlier, plan.mebibytes) as node:
        fill(node, range(plan.documents))
        digest = node.call("Digest", collection="orders")
        switch(plan.earlier, f"the earlier release starts with {plan.documents} documents")
        node.program = plan.program
        for seconds in [0.5, 2, 4, 8]:
            node.kill()
            node.process = node.spawn()
            time.sleep(seconds)
        switch(plan.program, "conversion after four kills")
        switch(plan.program, "next start")
        for step, (to, what) in enumerate([(plan.earlier, "going back"), (plan.program, "upgrading again")]):
            fill(node, range(plan.documents + step * BATCH, plan.documents + (step + 1) * BATCH))
            digest = node.call("Digest", collection="orders")
            switch(to, what)


CASES: dict[str, Callable[[Plan], None]] = {
    "documents": documents,
    "keys": keys,
    "index": index,
    "files": files,
    "catch-up": catch_up,
    "expiries": expiries,
    "upgrade": upgrade,
}
