"""Measures the disk space of small documents, and the bytes that are written to the disk for them.

    PYTHONPATH=clients/python/src python3 bench/disk.py --node target/release/peat-node --node OTHER/peat-node

Each node gets the readings in batches, rests for a minute, deletes them, and rests again. It does so once in a
collection that merges by field, and once in one whose last write wins. Space is allocated blocks. Needs Linux, and a
temporary folder on a disk.
"""

import argparse
import json
import random
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import peat

REST_SECONDS, MB = 60, 1e6


def readings(count: int) -> list[dict[str, object]]:
    """About 140 bytes of JSON each."""
    noise = random.Random(1)
    fixed = {"site": "aurora", "kind": "pressure", "unit": "kPa", "quality": "good"}
    times = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_780_000_000 + number)) for number in range(count))
    return [
        {**fixed, "at": at, "sensor": f"pump-{number % 50}", "seq": number, "value": round(noise.gauss(400, 20), 3)}
        for number, at in enumerate(times)
    ]


def measure(program: Path, collection: str, documents: list[dict[str, object]]) -> str:
    texts = [json.dumps(document, separators=(",", ":")) for document in documents]
    with tempfile.TemporaryDirectory() as folder:
        api, figures = f"unix://{folder}/api.sock", []
        command = [program, "--data-dir", folder, "--listen", api, "--mesh-listen", "127.0.0.1"]
        with subprocess.Popen([*command, "--latest-collections", "latest"], stderr=subprocess.DEVNULL) as process:
            try:
                client = peat.Client(api, timeout=120)
                ids = [f"aurora:{number:08}" for number in range(len(documents))]
                puts = [peat.Put(collection, *each) for each in zip(ids, documents, strict=True)]
                for edits in (puts, [peat.Delete(collection, id) for id in ids]):
                    client.write_many(edits)
                    time.sleep(REST_SECONDS)
                    space = sum(path.stat().st_blocks * 512 for path in Path(folder).rglob("*"))
                    written = int(Path(f"/proc/{process.pid}/io").read_text().partition("write_bytes:")[2].split()[0])
                    figures += [f"{space / MB:.0f} MB", f"{written / sum(map(len, texts)):.1f}"]
            finally:
                process.kill()
    return f"| {program} | {collection} | {' | '.join(figures)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, action="append", required=True, help="peat-node; can be repeated")
    parser.add_argument("--documents", type=int, default=100_000)
    args = parser.parse_args()
    documents = readings(args.documents)
    print("| node | collection | space | written for a byte of JSON | space after the deletes | written in all |")
    print("|---|---|---|---|---|---|")
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(measure, node, kind, documents) for node in args.node for kind in ("merged", "latest")]
        print(*(run.result() for run in runs), sep="\n")


if __name__ == "__main__":
    main()
