"""Measures the bridge's export beside bare upserts, its import beside `peat-node import`, and a change of the store.

    python3 bench/tables.py --binaries target/release --url postgres://postgres@127.0.0.1/postgres

Needs psql, and a superuser of a server with wal_level = logical. Each round creates a database there, and drops it.
Each figure is a median. Exits with 1 if it misses a goal.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

MIN_EXPORT_RATIO = 0.5
# The goal is 1, and rounds differ by a tenth.
MIN_IMPORT_RATIO = 0.9
MAX_FAILOVER_ROWS = 0.02
ROUNDS = 3
ORDERS = """
    CREATE TABLE orders AS SELECT 'site-' || n % 100 || ':' || n AS id, md5(n::text) AS part, n % 17 AS count,
        'open' AS state, now() + n * interval '1 s' AS due FROM generate_series(1, {rows}) AS n;
    ALTER TABLE orders ADD PRIMARY KEY (id); ANALYZE orders"""
UPSERTS = """
    SELECT format('INSERT INTO bare SELECT id, split_part(id, '':'', 1), doc::jsonb, ''16 bytes of hash'', now()
        FROM unnest(%L::text[], %L::text[]) AS u (id, doc) ON CONFLICT (id) DO UPDATE SET doc = excluded.doc;',
        array_agg(id), array_agg(doc::text))
    FROM (SELECT *, row_number() OVER (ORDER BY id) / 1000 AS batch FROM reports) AS r GROUP BY batch ORDER BY batch"""
# Counts the rows that the bridge sends, whether or not they change the table.
COUNT_ROWS = """
    CREATE SEQUENCE sent;
    CREATE FUNCTION count_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('sent'); RETURN NEW; END $$;
    CREATE TRIGGER count_row BEFORE INSERT ON copy FOR EACH ROW EXECUTE FUNCTION count_row()"""
# Waits in the server, because starting psql again and again would take a core.
WAIT = """
    SET statement_timeout = '20min';
    DO $$ BEGIN LOOP
        IF EXISTS (SELECT FROM pg_tables WHERE tablename = '{table}') THEN
            EXIT WHEN EXISTS (SELECT FROM {table} WHERE {condition});
        END IF;
        PERFORM pg_sleep(0.02); COMMIT;
    END LOOP; END $$"""


def sql(url: str, statements: str) -> str:
    return subprocess.check_output(["psql", "-XAtq", "-vON_ERROR_STOP=1", url], input=statements, text=True)


@contextmanager
def database(server: str) -> Generator[str, None, None]:
    name = f"peat_bench_{uuid.uuid4().hex[:8]}"
    sql(server, f"CREATE DATABASE {name}")
    try:
        yield urlsplit(server)._replace(path=name).geturl()
    finally:
        sql(server, f"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = '{name}'")
        sql(server, f"DROP DATABASE {name}")


class Mesh:
    """The APIs and the commands of `peat-node dev`."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._commands = process.stdin
        self._answers = process.stdout
        self.first, self.second = json.loads(self._answers.readline())["nodes"]

    def execute(self, line: str) -> None:
        print(line, file=self._commands, flush=True)
        if not self._answers.readline():
            raise RuntimeError(f"the mesh has ended at `{line}`")


@dataclass(frozen=True)
class Round:
    """The binaries, and an empty database."""

    binaries: Path
    url: str

    @contextmanager
    def mesh(self) -> Generator[Mesh, None, None]:
        """Two new nodes. They are apart, so that no sync takes a core."""
        command = [self.binaries / "peat-node", "dev", "--nodes=2", "--output=json"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            mesh = Mesh(process)
            mesh.execute("cut 2")
            yield mesh

    def load(self, api: str, condition: str = "true") -> float:
        """The seconds that `peat-node import` takes for these orders."""
        lines = sql(self.url, f"SELECT row_to_json(orders) FROM orders WHERE {condition} ORDER BY id")
        command = [self.binaries / "peat-node", "import", "-", "--collection=orders", "--id-field=id", f"--api={api}"]
        start = time.monotonic()
        subprocess.run(command, input=lines, text=True, check=True, capture_output=True)
        return time.monotonic() - start

    def bridge(self, api: str, route: str, wait: str) -> tuple[float, float]:
        """The seconds from its start until the statement `wait` ends, and its peak memory in MiB."""
        with tempfile.NamedTemporaryFile("w") as config:
            print(f"postgres: {{url: {json.dumps(self.url)}, {route}}}", file=config, flush=True)
            start = time.monotonic()
            flags = [f"--api={api}", f"--config={config.name}", "--log-level=warn"]
            with subprocess.Popen([self.binaries / "peat-bridge", *flags]) as bridge:
                try:
                    sql(self.url, wait)
                    peak = Path(f"/proc/{bridge.pid}/status").read_text().partition("VmHWM:")[2].split()[0]
                    return time.monotonic() - start, int(peak) / 1024
                finally:
                    bridge.terminate()

    def measure(self, rows: int) -> dict[str, float]:
        sql(self.url, ORDERS.format(rows=rows))
        with self.mesh() as mesh:
            bare_import = self.load(mesh.first)
        with self.mesh() as mesh:
            imported, import_peak = self.bridge(
                mesh.first,
                "import: [{table: orders, collection: orders, id: '{id}'}]",
                WAIT.format(table="peat_imports", condition="phase = 'follow'"),
            )
            exported, export_peak = self.bridge(
                mesh.first,
                "export: [{collection: orders, table: reports}]",
                WAIT.format(table="peat_cursors", condition="NOT in_snapshot"),
            )
        if int(sql(self.url, "SELECT count(*) FROM reports")) != rows:
            raise RuntimeError("rows are missing after import and export")
        upserts = sql(self.url, f"CREATE TABLE bare (LIKE reports INCLUDING ALL); {UPSERTS}")
        start = time.monotonic()
        sql(self.url, upserts)
        bare_export = time.monotonic() - start
        return {
            "exported rows/s": rows / exported,
            "export ratio": bare_export / exported,
            "imported rows/s": rows / imported,
            "import ratio": bare_import / imported,
            "bridge MiB": max(import_peak, export_peak),
        } | self.failover(rows)

    def failover(self, rows: int) -> dict[str, float]:
        """An export continues on another store, on which one site of 100 has changed. As shares of a full export."""
        route = "export: [{collection: orders, table: copy}]"
        is_complete = "table_name = 'public.copy' AND NOT in_snapshot AND updated_at > 'epoch'"
        wait = WAIT.format(table="peat_cursors", condition=is_complete)
        with self.mesh() as mesh:
            self.load(mesh.first)
            mesh.execute("restore")
            mesh.execute("cut 2")
            full, _ = self.bridge(mesh.first, route, wait)
            sql(self.url, "UPDATE orders SET state = 'done' WHERE id LIKE 'site-7:%'")
            self.load(mesh.second, "state = 'done'")
            sql(self.url, f"UPDATE peat_cursors SET updated_at = 'epoch'; {COUNT_ROWS}")
            continued, _ = self.bridge(mesh.second, route, wait)
        if sql(self.url, "SELECT id FROM orders JOIN copy USING (id) WHERE state <> doc->>'state'"):
            raise RuntimeError("rows are stale after the failover")
        sent = int(sql(self.url, "SELECT last_value FROM sent"))
        return {"failover rows": sent / rows, "failover time": continued / full}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", type=Path, required=True, help="the directory of peat-node and peat-bridge")
    parser.add_argument("--url", required=True, help="of the server, without a password")
    parser.add_argument("--rows", type=int, default=100_000, help="default: 100,000")
    arguments = parser.parse_args()
    rounds = []
    for _ in range(ROUNDS):
        with database(arguments.url) as url:
            rounds.append(Round(arguments.binaries.resolve(), url).measure(arguments.rows))
    medians = {name: statistics.median(figures[name] for figures in rounds) for name in rounds[0]}
    for name, value in medians.items():
        print(f"{name:16} {value:12,.3f}")
    is_slow = medians["export ratio"] < MIN_EXPORT_RATIO or medians["import ratio"] < MIN_IMPORT_RATIO
    return int(is_slow or medians["failover rows"] > MAX_FAILOVER_ROWS)


if __name__ == "__main__":
    sys.exit(main())
