"""Measures the push and the pull of one layer on loopback, beside Debian's docker-registry in the same run.

    apt-get download docker-registry && dpkg-deb -x docker-registry_*.deb target/registry    # starts no service
    python3 bench/registry.py --node target/release/peat-node --registry target/registry/usr/bin/docker-registry

The client sends Docker's requests, but neither compresses nor hashes while it is timed, so the servers decide the
times. Each round starts both servers with empty directories, and they take turns at going first. Pulls come from the
page cache. The times are medians. Needs Linux. Exits with 1 if Peat misses a goal.
"""

import argparse
import base64
import hashlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

MIB = 1 << 20
MAX_RATIO = 1.5
MAX_MEMORY = 100 * MIB
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
MANIFEST_PATH = "/v2/bench/manifests/1"


class Blob(NamedTuple):
    path: Path
    digest: str
    size: int


class Result(NamedTuple):
    push: float  # seconds
    pull: float
    memory: int  # peak resident bytes


def write_blob(path: Path, part: Callable[[], bytes], count: int) -> Blob:
    digest = hashlib.sha256()
    with path.open("wb") as file:
        for _ in range(count):
            content = part()
            digest.update(content)
            file.write(content)
    return Blob(path, f"sha256:{digest.hexdigest()}", path.stat().st_size)


def expect(http: HTTPConnection, status: int) -> HTTPResponse:
    response = http.getresponse()
    if response.status != status:
        raise RuntimeError(f"status {response.status} instead of {status}: {response.read()!r}")
    return response


def next_location(http: HTTPConnection) -> str:
    response = expect(http, 202)
    response.read()
    return urlsplit(response.headers["location"])._replace(scheme="", netloc="").geturl()


def push(http: HTTPConnection, config: Blob, layer: Blob) -> None:
    for blob in (config, layer):
        http.request("POST", "/v2/bench/blobs/uploads/")
        http.request("PATCH", next_location(http), headers={"content-length": str(blob.size)})
        with blob.path.open("rb") as file:
            http.sock.sendfile(file)
        location = next_location(http)
        http.request("PUT", f"{location}{'&' if '?' in location else '?'}digest={blob.digest}")
        expect(http, 201).read()

    def descriptor(blob: Blob, kind: str) -> dict[str, object]:
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": blob.digest, "size": blob.size}

    blobs = {"config": descriptor(config, "config.v1+json"), "layers": [descriptor(layer, "layer.v1.tar")]}
    manifest = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, **blobs})
    http.request("PUT", MANIFEST_PATH, manifest, {"content-type": MANIFEST_TYPE})
    expect(http, 201).read()


def pull(http: HTTPConnection, verify: bool) -> None:
    http.request("GET", MANIFEST_PATH, headers={"accept": MANIFEST_TYPE})
    manifest, buffer = json.load(expect(http, 200)), memoryview(bytearray(MIB))
    for blob in (manifest["config"], *manifest["layers"]):
        http.request("GET", f"/v2/bench/blobs/{blob['digest']}")
        response, digest, size = expect(http, 200), hashlib.sha256(), 0
        while count := response.readinto(buffer):
            size += count
            if verify:
                digest.update(buffer[:count])
        if size != blob["size"] or (verify and f"sha256:{digest.hexdigest()}" != blob["digest"]):
            raise RuntimeError(f"the pull of {blob['digest']} returned other bytes")


def node_arguments(folder: Path, port: int) -> list[str]:
    key = base64.b64encode(os.urandom(32)).decode()
    api = [f"--listen=tcp://127.0.0.1:{port}", "--files=wanted", "--registry-push"]
    return [f"--data-dir={folder}/data", f"--shared-key={key}", "--mesh-listen=127.0.0.1", *api]


def registry_arguments(folder: Path, port: int) -> list[str]:
    storage = {"filesystem": {"rootdirectory": f"{folder}/data"}, "cache": {"blobdescriptor": "inmemory"}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}
    (folder / "config.yml").write_text(json.dumps(settings))
    return ["serve", f"{folder}/config.yml"]


def wait_until_ready(server: subprocess.Popen[bytes], port: int, log: Path) -> None:
    end = time.monotonic() + 60
    while server.poll() is None and time.monotonic() < end:
        with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", port, timeout=60)) as http:
            http.request("GET", "/v2/_catalog")
            if http.getresponse().status == 200:
                return
        time.sleep(0.05)
    raise RuntimeError(f"the server did not start: {log.read_text()[-500:]}")


def timed(action: Callable[[], None]) -> float:
    start = time.monotonic()
    action()
    return time.monotonic() - start


def measure(program: str, arguments: Callable[[Path, int], list[str]], config: Blob, layer: Blob) -> Result:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory(dir=layer.path.parent) as name, Path(name, "log").open("wb") as log:
        server = subprocess.Popen([program, *arguments(Path(name), port)], env={}, stdout=log, stderr=log)
        try:
            wait_until_ready(server, port, Path(name, "log"))
            with closing(HTTPConnection("127.0.0.1", port, timeout=600)) as http:
                times = timed(lambda: push(http, config, layer)), timed(lambda: pull(http, verify=False))
                pull(http, verify=True)
            status = Path(f"/proc/{server.pid}/status").read_text()
            return Result(*times, int(status.partition("VmHWM:")[2].split()[0]) * 1024)
        finally:
            server.kill()
            server.wait()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--node", required=True, metavar="PATH", help="peat-node")
    add("--registry", default="/usr/bin/docker-registry", metavar="PATH", help="default: %(default)s")
    add("--mib", type=int, default=1024, metavar="N", help="size of the layer in MiB (default: %(default)s)")
    add("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    add("--dir", metavar="DIRECTORY", help="for the data, on the disk to measure (default: that of --node)")
    args = parser.parse_args()

    peat: list[Result] = []
    other: list[Result] = []
    servers = [(args.node, node_arguments, peat), (args.registry, registry_arguments, other)]
    with tempfile.TemporaryDirectory(dir=args.dir or Path(args.node).resolve().parent) as name:
        config = write_blob(Path(name, "config"), lambda: b"{}", 1)
        layer = write_blob(Path(name, "layer"), lambda: os.urandom(MIB), args.mib)
        # Otherwise its write-back competes with the first push.
        with layer.path.open("rb") as file:
            os.fsync(file)
        for _ in range(args.rounds):
            for program, arguments, results in servers:
                results.append(measure(program, arguments, config, layer))
            servers.reverse()

    print(f"{args.mib} MiB, rounds: {args.rounds}, CPUs: {os.cpu_count()}, load: {os.getloadavg()[0]:.1f}")
    print(f"{'':14}{'Peat':>8}{'docker-registry':>17}{'ratio':>7}  goal")
    missed = False

    def row(name: str, own: float, theirs: float, goal: str, is_met: bool) -> None:
        nonlocal missed
        missed |= not is_met
        print(f"{name:14}{own:8.2f}{theirs:17.2f}{own / theirs:7.2f}  {goal}{'' if is_met else ': MISSED'}")

    times = {"push s": lambda it: it.push, "pull s": lambda it: it.pull, "both s": lambda it: it.push + it.pull}
    for name, seconds in times.items():
        own, theirs = (statistics.median(map(seconds, results)) for results in (peat, other))
        row(name, own, theirs, f"ratio at most {MAX_RATIO}", own <= MAX_RATIO * theirs)
    own, theirs = (max(result.memory for result in results) for results in (peat, other))
    row("memory MiB", own / MIB, theirs / MIB, f"under {MAX_MEMORY // MIB}", own < MAX_MEMORY)
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
