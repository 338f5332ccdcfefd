"""Measures queries and views through the Python client, beside SQLite with the same indexes in the same process.

    PYTHONPATH=clients/python/src python3 bench/queries.py --node target/release/peat-node

Calls that are compared take turns, and the times are medians. `--earlier` names the node of another release, whose
puts are compared too. Exits with 1 if Peat misses a goal.
"""

import argparse
import itertools
import json
import random
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import peat

BATCH = 1000
MIB = 1 << 20
START = datetime(2026, 1, 1, tzinfo=UTC)

Call = Callable[[], object]


def reading(number: int, sensors: int) -> dict[str, Any]:
    """Ten readings share each sensor."""
    at = (START + timedelta(seconds=number)).isoformat()
    return {"sensor": f"s{number * 7919 % sensors}", "at": at, "value": number % 997 / 10, "unit": "bar"}


@contextmanager
def node(program: Path) -> Generator[peat.Client]:
    with tempfile.TemporaryDirectory() as folder:
        api = f"unix://{folder}/api.sock"
        command = [str(program), "--data-dir", folder, "--listen", api, "--mesh-listen", "127.0.0.1"]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
            try:
                yield peat.Client(api, timeout=120)
            finally:
                process.kill()


def medians(rounds: int, *calls: Call) -> list[float]:
    """In milliseconds."""
    times: list[list[float]] = [[] for _ in calls]
    for _ in range(rounds):
        for index, call in random.sample([*enumerate(calls)], len(calls)):
            began = time.perf_counter()
            call()
            times[index].append((time.perf_counter() - began) * 1000)
    return [statistics.median(each) for each in times]


def exactly(count: int, found: Any) -> None:
    if len([*found]) != count:
        raise AssertionError(f"expected {count} results")


def build(client: peat.Client, collection: str, fields: list[str]) -> tuple[float, int]:
    """Returns the seconds until the indexes are ready, and their bytes."""
    began = time.monotonic()
    client.set_indexes(collection, fields)
    while True:
        indexes = client.sidecar.get_collection_config({"collection": collection})["effective"]["indexes"]
        if all(index["state"] == "INDEX_STATE_READY" for index in indexes):
            return time.monotonic() - began, sum(int(index.get("diskBytes", 0)) for index in indexes)
        time.sleep(0.05)


class Run:
    """One node and one database with so many documents."""

    def __init__(self, client: peat.Client, count: int) -> None:
        self.client, self.count, self.sensors = client, count, count // 10
        self.numbers = itertools.count(count)
        self.missed = False
        self.sqlite = sqlite3.connect("")
        self.sqlite.execute("create table readings (id text primary key, json text)")
        for start in range(0, count, BATCH):
            documents = [(f"r{number}", reading(number, self.sensors)) for number in range(start, start + BATCH)]
            client.write_many(peat.Put("readings", *each) for each in documents)
            self.sqlite.executemany("insert into readings values (?, ?)", [(id, json.dumps(it)) for id, it in documents])
        for field in ("sensor", "at"):
            self.sqlite.execute(f"create index by_{field} on readings (json_extract(json, '$.{field}'))")
        self.sqlite.commit()

    def row(self, work: str, value: float, base: float, goal: float, name: str, sqlite: float | None = None) -> None:
        self.missed |= value > goal * base
        other = "" if sqlite is None else f"{sqlite:.2f} ms"
        verdict = "met" if value <= goal * base else "MISSED"
        print(f"| {work} | {value:.2f} ms | {other} | {value / base:.2f} × {name} | {goal} × | {verdict} |", flush=True)

    def sensor(self) -> str:
        return f"s{random.randrange(self.sensors)}"

    def get(self) -> object:
        return self.client.get("readings", f"r{random.randrange(self.count)}")

    def matches(self) -> None:
        exactly(10, self.client.list("readings", query=peat.field("sensor").eq(self.sensor())))

    def newest(self) -> None:
        exactly(20, self.client.list("readings", order_by="at", descending=True, limit=20))

    def view(self) -> peat.View:
        return self.client.view("readings", order_by="at", descending=True, limit=20)

    def first_result(self) -> None:
        with self.view() as view:
            exactly(20, next(view).documents)

    def put(self, client: peat.Client, collection: str, count: int = 1) -> str:
        numbers = [*itertools.islice(self.numbers, count)]
        client.write_many(peat.Put(collection, f"r{number}", reading(number, self.sensors)) for number in numbers)
        return f"r{numbers[-1]}"

    def select(self, count: int, clause: str, *values: str) -> None:
        exactly(count, self.sqlite.execute(f"select id, json from readings {clause}", values))

    def lists(self) -> None:
        get, matches, newest, first, sql_matches, sql_newest = medians(
            300,
            self.get,
            self.matches,
            self.newest,
            self.first_result,
            lambda: self.select(10, "where json_extract(json, '$.sensor') = ?", self.sensor()),
            lambda: self.select(20, "order by json_extract(json, '$.at') desc limit 20"),
        )
        self.row("10 matches of one field", matches, get, 3, "a get", sql_matches)
        self.row("the newest 20", newest, get, 3, "a get", sql_newest)
        self.row("a view of them: first result", first, newest, 2, "that list")

    def changes(self) -> None:
        """The time from the start of a put until the view shows it."""

        def change() -> None:
            id = self.put(self.client, "readings")
            while next(view).documents[0].id != id:
                pass

        with self.view() as view:
            next(view)
            changed, put = medians(300, change, lambda: self.put(self.client, "other"))
        self.row("each change", changed, put, 3, "a put")
        tracemalloc.start()
        with self.view() as view:
            next(view)
            medians(300, change)
            peak = tracemalloc.get_traced_memory()[1] / MIB
        tracemalloc.stop()
        self.missed |= peak > 5
        print(f"| the client's memory for it | {peak:.2f} MiB | | | 5 MiB | {'met' if peak <= 5 else 'MISSED'} |")

    def puts(self, earlier: Path | None, program: Path) -> None:
        """The new entries fall all over the large index."""
        build(self.client, "readings", ["sensor"])
        for count, rounds in ((1, 500), (100, 100)):
            self.compare_puts(count, rounds, (self.client, "readings"), (self.client, "unindexed"), 1.25, "one index")
        with ExitStack() as stack:
            for other in [earlier] if earlier else []:
                new, old = ((stack.enter_context(node(each)), "readings") for each in (program, other))
                # Two runs of one binary differ by so much.
                self.compare_puts(100, 200, new, old, 1.05, "no index")

    def compare_puts(
        self, count: int, rounds: int, new: tuple[peat.Client, str], old: tuple[peat.Client, str], goal: float, name: str
    ) -> None:
        times = medians(rounds, lambda: self.put(*new, count), lambda: self.put(*old, count))
        base = "no index" if new[0] is old[0] else "the earlier release"
        self.row(f"{count} new in one call, {name}", times[0], times[1], goal, base)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, required=True)
    parser.add_argument("--earlier", type=Path)
    parser.add_argument("--documents", type=int, nargs="+", default=[100_000, 1_000_000], help="multiples of 1000")
    args, missed = parser.parse_args(), False
    random.seed(1)
    for count in args.documents:
        with node(args.node) as client:
            run = Run(client, count)
            scans = medians(3, run.matches, run.newest)
            seconds, size = build(client, "readings", ["sensor", "at"])
            print(f"\n{count} documents. Without indexes, both lists take {scans[0]:.0f} and {scans[1]:.0f} ms.")
            print(f"Two indexes take {seconds:.1f} s to build, and {size / MIB:.1f} MiB of disk.\n")
            print("| work | Peat | SQLite | ratio | goal | |\n|---|---|---|---|---|---|")
            run.lists()
            run.changes()
            run.puts(args.earlier, args.node)
            missed |= run.missed
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
