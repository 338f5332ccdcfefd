"""The cases with a file or an image. They count from the start of its put until host B has it whole."""

import hashlib
import json
import math
import os
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from cases import Figures
from nodes import Peat
from profiles import FAST
from steps import Meter, connect
from system import System, in_background, wait_until

_MIB = 1 << 20


def _command(pair: System, seconds: int) -> float:
    """The seconds that a command takes."""
    name, sent = f"command-{time.monotonic_ns()}", time.monotonic()
    pair.write("commands", {name: {"type": "return", "target": "vessel-7", "issuer": "harbour"}})
    wait_until(lambda: pair.has("commands", name), seconds)
    return pair.arrived["commands"].get(name, (0, math.inf))[1] - sent


def _transfer(pair: System, seconds: int, size: int) -> Figures:
    pair.has_commands, pair.flags = True, ["--files", "all"]
    with (path := pair.folder / "photo").open("wb") as out:
        out.writelines(os.urandom(min(_MIB, size - start)) for start in range(0, size, _MIB))
        os.fsync(out.fileno())
    connect(pair, seconds)
    profile = pair.link.profile
    # During an outage, a command measures that.
    idle = [_command(pair, seconds) for _ in range(5 if profile.round_trip and not profile.down else 0)]
    meter, busy = Meter(pair), list[float]()

    def commands() -> None:
        while idle and pair.is_running("b"):
            time.sleep(10 * profile.round_trip)
            busy.append(_command(pair, seconds))

    in_background(commands)
    pair.put_file(path)
    is_late = math.isinf(wait_until(lambda: pair.has_file(path.name), seconds, pause=0.05))
    figures = {"s": math.inf if is_late else meter.seconds(), "MiB": pair.peak_memory() / _MIB}
    if profile.round_trip:
        figures["bytes %"] = meter.kilobytes() * 100_000 / size
    if busy:
        figures |= {"command s": statistics.median(busy), "command x": statistics.median(busy) / statistics.median(idle)}
    return figures


def file(pair: System, seconds: int) -> Figures:
    """A file that does not compress, and fills the link for a quarter of `seconds`; on loopback 200 MiB."""
    return _transfer(pair, seconds, min(int(pair.link.profile.capacity * seconds / 4), 200 * _MIB))


def photo(pair: System, seconds: int) -> Figures:
    """A file of 3 MB."""
    return _transfer(pair, seconds, 3_000_000)


def huge_file(pair: System, seconds: int) -> Figures:
    """A file of 2 GiB."""
    return _transfer(pair, seconds, 2048 * _MIB)


def _processor(pair: System, seconds: int, count: int, size: int) -> Figures:
    """The processor time of both hosts, with the command that puts the files."""
    pair.flags = ["--files", "all"]
    (folder := pair.folder / "photos").mkdir()
    for number in range(count):
        (folder / str(number)).write_bytes(os.urandom(size))
    connect(pair, seconds)
    meter, before = Meter(pair), pair.processor_seconds()
    pair.put_file(folder)
    is_late = math.isinf(wait_until(lambda: pair.count_files() == count, seconds, pause=0.5))
    return {"s": math.inf if is_late else meter.seconds(), "processor s": pair.processor_seconds() - before}


def one_large_file(pair: System, seconds: int) -> Figures:
    """A file of 300 MB."""
    return _processor(pair, seconds, 1, 300_000_000)


def small_files(pair: System, seconds: int) -> Figures:
    """3,000 files of 10 kB."""
    return _processor(pair, seconds, 3000, 10_000)


def _update(pair: System, seconds: int, change: Callable[[bytes], bytes]) -> Figures:
    """Both hosts get a file of 100 MB over a fast link, and start again. Then A changes it."""
    pair.flags, profile, old = ["--files", "all"], pair.link.profile, os.urandom(100_000_000)

    def send(content: bytes) -> Figures:
        (path := pair.folder / "disk").write_bytes(content)
        sha256, meter = hashlib.sha256(content).hexdigest(), Meter(pair)
        pair.put_file(path)
        if math.isinf(wait_until(lambda: pair.has_file(path.name, sha256), seconds, pause=1)):
            raise RuntimeError("the file has not arrived")
        return {"s": meter.seconds(), "kB": meter.kilobytes()}

    pair.link.shape(FAST)
    connect(pair, 60)
    send(old)
    time.sleep(3)  # for the receiver's report
    pair.close()
    pair.link.shape(profile)
    connect(pair, seconds)
    return send(change(old))


def changed_file(pair: System, seconds: int) -> Figures:
    """1 MB in the middle of a file of 100 MB changes."""
    return _update(pair, seconds, lambda old: old[:50_000_000] + os.urandom(1_000_000) + old[51_000_000:])


def shifted_file(pair: System, seconds: int) -> Figures:
    """1 kB is inserted at the front of a file of 100 MB."""
    return _update(pair, seconds, lambda old: os.urandom(1000) + old)


def _layout(folder: Path, layers: list[bytes]) -> str:
    """Writes an OCI layout with one image, and returns its digest."""

    def blob(media_type: str, content: bytes) -> dict[str, object]:
        digest = hashlib.sha256(content).hexdigest()
        (folder / "blobs/sha256" / digest).write_bytes(content)
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": f"sha256:{digest}", "size": len(content)}

    (folder / "blobs/sha256").mkdir(parents=True, exist_ok=True)
    config = {"os": "linux", "architecture": "amd64", "id": hashlib.sha256(layers[-1]).hexdigest()}
    image = {"schemaVersion": 2, "config": blob("config.v1+json", json.dumps(config).encode())}
    image["layers"] = [blob("layer.v1.tar+gzip", layer) for layer in layers]
    manifest = blob("manifest.v1+json", json.dumps(image).encode())
    (folder / "index.json").write_text(json.dumps({"manifests": [manifest]}))
    return str(manifest["digest"])


def image(pair: System, seconds: int) -> Figures:
    """An update that changes the last of ten layers, each of 20 kB. Bytes are those beyond that layer."""
    assert isinstance(pair, Peat)
    pair.flags, size = ["--files", "all"], 20_000
    connect(pair, seconds)
    base = [os.urandom(size) for _ in range(9)]

    def deliver() -> None:
        digest = _layout(pair.folder / "layout", [*base, os.urandom(size)])
        pair.run(pair.nodes[0], "image", "put", pair.folder / "layout", "app:1")

        def has_arrived() -> bool:
            images = map(json.loads, pair.run(pair.nodes[1], "image", "list", "-o", "json").splitlines())
            return any(found["digest"] == digest and found["state"] == "here" for found in images)

        if math.isinf(wait_until(has_arrived, seconds, pause=0.5)):
            raise RuntimeError("the image has not arrived")

    deliver()
    meter = Meter(pair)
    deliver()
    return {"s": meter.seconds(), "kB": meter.kilobytes() - size / 1000}
