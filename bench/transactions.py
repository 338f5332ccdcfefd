"""Measures transactions against the same edits in an ordinary batch, on two nodes on loopback.

    PYTHONPATH=clients/python/src python3 bench/transactions.py --node target/release/peat-node

Each kind of call has a mesh of its own, and the two take turns. A call increments one shared counter and creates the
other documents. Each time is a median. Exits with 1 if a ratio is over the goal.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Generator
from contextlib import contextmanager

import peat

MAX_RATIO = 1.2
# Edits in a call, and the number of calls.
SIZES = [(2, 600), (100, 40), (1000, 10)]


@contextmanager
def writer(node: str) -> Generator[peat.Client, None, None]:
    """One of two new nodes."""
    command = [node, "dev", "--nodes=2", "--output=json"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as mesh:
        assert mesh.stdout is not None
        client = peat.Client(json.loads(mesh.stdout.readline())["nodes"][0])
        client.set_merge_rules("stock", {"count": "counter"})
        yield client


def traffic(client: peat.Client) -> int:
    stats = client.sidecar.get_sync_stats()
    return int(stats.get("bytesSent", 0)) + int(stats.get("bytesReceived", 0))


def timed_write(client: peat.Client, is_atomic: bool, name: str, size: int, stored_by: int) -> float:
    orders = [peat.Put("orders", f"{name}-{line}", {"part": "oil", "count": line}) for line in range(size - 1)]
    edits: list[peat.Update | peat.Put] = [peat.Update("stock", "oil", increment={"count": -1}), *orders]
    write = client.transaction if is_atomic else client.write_many
    start = time.perf_counter()
    write(edits, stored_by=stored_by)
    seconds = time.perf_counter() - start
    # The peer must not be at work during the next call.
    client.put("marks", "last", {"name": name}, stored_by=1)
    return seconds


def ratios(node: str, size: int, calls: int) -> list[float]:
    """Of the time of a call, the time until the peer has stored it, and the bytes of a call with the mark after it."""
    with writer(node) as plain, writer(node) as atomic:
        result = []
        for stored_by in (0, 1):
            before = traffic(plain), traffic(atomic)
            times: tuple[list[float], list[float]] = [], []
            for call in range(calls):
                for is_atomic, client in ((False, plain), (True, atomic)):
                    times[is_atomic].append(timed_write(client, is_atomic, f"{stored_by}-{call}", size, stored_by))
            result.append(statistics.median(times[1]) / statistics.median(times[0]))
        return [*result, (traffic(atomic) - before[1]) / (traffic(plain) - before[0])]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", required=True, help="the peat-node program")
    node = parser.parse_args().node
    print("| edits | call | until stored on the peer | bytes |\n|---|---|---|---|")
    highest = 0.0
    for size, calls in SIZES:
        row = ratios(node, size, calls)
        print(f"| {size:,} | {' | '.join(f'{ratio:.2f}' for ratio in row)} |", flush=True)
        highest = max(highest, *row)
    return int(highest > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
