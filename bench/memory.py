"""Drives nodes to the limits of their memory budget in real control groups, and prints their peaks.

    python3 bench/memory.py --node target/release/peat-node documents keys catch-up expiries
    python3 bench/memory.py --node target/release/peat-node --earlier PATH upgrade

It needs root and cgroup v1. Peaks are anonymous resident memory. Exits with 1 if a node is killed.
"""

import argparse
import base64
import http.client
import json
import os
import random
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

BATCH = 1000
KEY = base64.b64encode(os.urandom(32)).decode()

# Documents by the number of their elements.
SHAPES: dict[str, Callable[[int], dict[str, Any]]] = {
    "digits": lambda count: {"list": random.choices(range(10), k=count)},
    "fields": lambda count: {f"{number:x}": random.randrange(10) for number in range(count)},
    "objects": lambda count: {"list": [{"a": random.randrange(1000)} for _ in range(count)]},
    "long paths": lambda count: {"p" * 900: {f"{number:x}": random.randrange(10) for number in range(count)}},
    "text": lambda count: {"text": random.randbytes(count).hex()},
}


class Node:
    """A data directory and a control group, with the process that uses them."""

    def __init__(self, program: Path, folder: Path, group: Path) -> None:
        self.program = program
        self.folder = folder
        self.group = group
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        found = subprocess.check_output([program, "id", "--data-dir", folder], text=True, stderr=subprocess.DEVNULL)
        self.as_peer = f"--peer={found.strip()}@127.0.0.1:{self.port}"
        self.process = self.spawn()

    def spawn(self, *flags: str) -> subprocess.Popen[bytes]:
        command = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.group), str(self.program)]
        command += [f"--data-dir={self.folder}", f"--listen=unix://{self.folder}/api", f"--shared-key={KEY}"]
        command += ["--mesh-listen=127.0.0.1", f"--iroh-udp-port={self.port}", *flags]
        return subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def restart(self, *flags: str) -> None:
        self.kill()
        self.process = self.spawn(*flags)
        self.wait_until(lambda status: "firstSync" in status)

    def wait_until(self, holds: Callable[[dict[str, Any]], bool]) -> None:
        end = time.monotonic() + 7200
        while self.process.poll() is None and time.monotonic() < end:
            with suppress(OSError, http.client.HTTPException):
                if holds(self.call("Peers")):
                    return
            time.sleep(0.2)
        raise SystemExit(f"waited in vain for a node, whose exit code is {self.process.poll()}")

    def call(self, method: str, service: str = "node.v1.Node", **request: Any) -> dict[str, Any]:
        with socket.socket(socket.AF_UNIX) as stream:
            stream.connect(f"{self.folder}/api")
            api = http.client.HTTPConnection("localhost")
            api.sock = stream
            api.request("POST", f"/peat.{service}/{method}", json.dumps(request), {"content-type": "application/json"})
            return json.load(api.getresponse())

    def write(self, collection: str, documents: dict[str, Any], kind: str = "putJson", **options: Any) -> int:
        """Returns how many documents were accepted."""
        texts = {name: json.dumps(document, separators=(",", ":")) for name, document in documents.items()}
        edits = [{"collection": collection, "docId": name, kind: text, **options} for name, text in texts.items()]
        return sum("version" in result for result in self.call("Write", edits=edits).get("results", []))

    def peak(self) -> str:
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        kib = {line.split(":")[0]: int(line.split()[1]) for line in lines if line.endswith("kB")}
        return f"{(kib['VmHWM'] - kib['RssFile']) // 1024} MiB"

    def processor_seconds(self) -> float:
        tasks = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(task.read_text().split()[0]) for task in tasks) / 1e9

    def disk(self) -> str:
        # A compaction may remove a file while `du` runs.
        usage = subprocess.run(["du", "-sm", self.folder], check=False, capture_output=True, text=True)
        return f"{usage.stdout.split()[0]} MiB"


@contextmanager
def limited_node(program: Path, mebibytes: int) -> Generator[Node]:
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        group = Path(f"/sys/fs/cgroup/memory{groups['memory']}/{folder.name}")
        group.mkdir()
        stack.callback(group.rmdir)
        (group / "memory.limit_in_bytes").write_text(f"{mebibytes}M")
        node = Node(program, folder, group)
        stack.callback(node.kill)
        node.wait_until(lambda status: "firstSync" in status)
        yield node


def is_synced(status: dict[str, Any]) -> bool:
    return status.get("firstSync") == "FIRST_SYNC_DONE"


def fill(node: Node, numbers: range, collection: str = "orders", **options: Any) -> None:
    """Writes documents of 150 bytes in 5,000 partitions."""
    for first in numbers[::BATCH]:
        names = [f"site{number % 5000:04}:order-{number:09}" for number in range(first, first + BATCH)]
        if node.write(collection, {name: {"text": random.randbytes(70).hex()} for name in names}, **options) < BATCH:
            raise SystemExit(f"a write was refused after {first} documents")


def documents(program: Path, mebibytes: int) -> None:
    """Edits, replaces and sends the largest document of each shape that a node accepts."""
    for name, shape in SHAPES.items():
        with limited_node(program, mebibytes) as writer, limited_node(program, mebibytes) as peer:
            count = 500_000
            while not writer.write("scans", {"a": shape(count)}):
                count = count * 9 // 10
            writer.restart()
            began = time.monotonic()
            accepted = writer.write("scans", {"a": {"checked": True}}, "mergeJson")
            accepted += sum(writer.write("scans", {"a": shape(count)}) for _ in range(2))
            seconds = time.monotonic() - began
            peer.restart(writer.as_peer)
            peer.wait_until(is_synced)
            print(f"{name}: {count} elements, {accepted} of 3 edits in {seconds:.0f} s;", end=" ")
            print(f"writer {writer.peak()}, peer {peer.peak()}", *peer.call("Peers").get("oversized", []), flush=True)


def keys(program: Path, mebibytes: int, count: int) -> None:
    """Fills a node, kills it after a tenth and at the end, and has a new replica fetch everything."""
    with limited_node(program, mebibytes) as hub, limited_node(program, mebibytes) as replica:
        for numbers in [range(count // 10), range(count // 10, count)]:
            began = time.monotonic()
            fill(hub, numbers)
            rate = len(numbers) / (time.monotonic() - began)
            print(f"{numbers.stop} documents: {rate:.0f} a second, {hub.peak()}, {hub.disk()} on disk", flush=True)
            began = time.monotonic()
            hub.restart()
            print(f"start after a kill: {time.monotonic() - began:.1f} s, {hub.peak()}", flush=True)
        began = time.monotonic()
        replica.restart(hub.as_peer)
        replica.wait_until(lambda status: is_synced(status) or hub.process.poll() is not None)
        hub.wait_until(lambda status: "unsentDocuments" not in status)
        print(f"new replica: {time.monotonic() - began:.0f} s, {replica.peak()}; its source {hub.peak()}", flush=True)


def catch_up(program: Path, mebibytes: int) -> None:
    """Times local writes while a node fetches 100,000 documents, and afterwards."""

    def timed_write() -> float:
        time.sleep(0.005)
        began = time.perf_counter()
        if not site.write("notes", {random.randbytes(8).hex(): {}}):
            raise SystemExit("a write was refused")
        return (time.perf_counter() - began) * 1000

    with limited_node(program, mebibytes) as hub, limited_node(program, mebibytes) as site:
        fill(hub, range(100_000))
        site.restart(hub.as_peer)
        began = time.monotonic()
        busy = [timed_write()]
        wait = [str(program), "first-sync", "--timeout=300", f"--api=unix://{site.folder}/api"]
        with subprocess.Popen(wait, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as waiter:
            while waiter.poll() is None:
                busy.append(timed_write())
        print(f"catch-up: {time.monotonic() - began:.1f} s, with {len(busy)} local writes")
        for name, times in [("during it", busy), ("idle", [timed_write() for _ in range(500)])]:
            percentiles = statistics.quantiles(times, n=100, method="inclusive")
            print(f"a write {name}: median {percentiles[49]:.1f} ms, 99th percentile {percentiles[98]:.1f} ms")


def expiries(program: Path, mebibytes: int, count: int) -> None:
    """Measures an idle hub and a new replica after a fifth of the documents have expired, and after all."""
    with limited_node(program, mebibytes) as hub:
        hub.restart("--gc-interval-secs=1")
        policy = {"collection": "tracks", "deletionPolicy": "DELETION_POLICY_TOMBSTONE", "tombstoneTtlSecs": 1}
        hub.call("SetCollectionConfig", service="sidecar.v1.PeatSidecar", config=policy)
        fill(hub, range(BATCH))
        for numbers in [range(count // 5), range(count // 5, count)]:
            fill(hub, numbers, "tracks", ttlSecs=2)
            # A collected expiry needs no receipt.
            hub.wait_until(lambda status: int(status.get("unsentDocuments", 0)) <= BATCH + 1)
            hub.restart("--gc-interval-secs=1")
            time.sleep(10)
            before = hub.processor_seconds()
            time.sleep(10)
            idle = (hub.processor_seconds() - before) / 10
            print(f"{numbers.stop} expiries: {hub.peak()}, {idle:.2%} of a core, {hub.disk()} on disk;", end=" ")
            with limited_node(program, mebibytes) as replica:
                began = time.monotonic()
                replica.restart(hub.as_peer)
                replica.wait_until(is_synced)
                received = int(replica.call("GetSyncStats", service="sidecar.v1.PeatSidecar")["bytesReceived"])
                print(f"new replica: {time.monotonic() - began:.1f} s, {received // 1000} kB", flush=True)


def upgrade(program: Path, mebibytes: int, count: int, earlier: Path) -> None:
    """Converts a store of an earlier release despite kills, goes back to that release, and upgrades again."""

    def switch(to: Path, what: str) -> None:
        node.program = to
        began = time.monotonic()
        node.restart()
        print(f"{what}: {time.monotonic() - began:.1f} s, {node.peak()}, {node.disk()} on disk", flush=True)
        if node.call("Digest", collection="orders") != digest:
            raise SystemExit("the documents differ")

    with limited_node(earlier, mebibytes) as node:
        fill(node, range(count))
        digest = node.call("Digest", collection="orders")
        switch(earlier, f"the earlier release starts with {count} documents")
        node.program = program
        for seconds in [0.5, 2, 4, 8]:
            node.kill()
            node.process = node.spawn()
            time.sleep(seconds)
        switch(program, "conversion after four kills")
        switch(program, "next start")
        for step, (to, what) in enumerate([(earlier, "going back"), (program, "upgrading again")]):
            fill(node, range(count + step * BATCH, count + (step + 1) * BATCH))
            digest = node.call("Digest", collection="orders")
            switch(to, what)


def main() -> None:
    cases: dict[str, Callable[[Path, int], None]] = {
        "documents": documents,
        "keys": lambda program, mebibytes: keys(program, mebibytes, arguments.count),
        "catch-up": catch_up,
        "expiries": lambda program, mebibytes: expiries(program, mebibytes, arguments.count),
        "upgrade": lambda program, mebibytes: upgrade(program, mebibytes, arguments.count, arguments.earlier.resolve()),
    }
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, required=True, help="the binary")
    parser.add_argument("--limit", type=int, default=256, help="MiB for each node")
    parser.add_argument("--count", type=int, default=1_000_000, help="documents for keys, expiries and upgrade")
    parser.add_argument("--earlier", type=Path, help="the binary of an earlier release, for upgrade")
    parser.add_argument("cases", nargs="+", choices=cases)
    arguments = parser.parse_args()
    if "upgrade" in arguments.cases and arguments.earlier is None:
        parser.error("the case upgrade needs --earlier")
    random.seed(1)
    for name in arguments.cases:
        cases[name](arguments.node.resolve(), arguments.limit)


if __name__ == "__main__":
    main()
