"""The disk of host A, which writes while it is cut off. Needs a temporary folder on a disk."""

import math
import random
import time

from cases import Figures
from documents import Document, encode
from steps import connect
from system import System, wait_until

_COUNT, _REST_SECONDS = 100_000, 60


def _readings() -> dict[str, Document]:
    """About 140 bytes of JSON each."""
    noise = random.Random(1)

    def reading(number: int) -> Document:
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_780_000_000 + number))
        fixed = {"site": "aurora", "kind": "pressure", "unit": "kPa", "quality": "good"}
        return fixed | {"at": at, "sensor": f"pump-{number % 50}", "seq": number, "value": round(noise.gauss(400, 20), 3)}

    return {f"aurora:{number:08}": reading(number) for number in range(_COUNT)}


def _measure(pair: System, seconds: int, collection: str) -> Figures:
    documents = _readings()
    json_bytes = sum(len(encode(document)) for document in documents.values())

    def at_rest(state: str) -> Figures:
        time.sleep(_REST_SECONDS)
        space, written = pair.disk()
        return {f"{state} MB": space / 1e6, f"{state}, written x": written / json_bytes}

    connect(pair, seconds)
    pair.link.is_on = False
    pair.put(collection, documents)
    figures = at_rest("stored")
    pair.link.is_on = True
    if math.isinf(wait_until(lambda: len(pair.arrived[collection].keys() & documents) == _COUNT, seconds, pause=1)):
        raise RuntimeError("the documents have not arrived")
    pair.delete(collection, list(documents))
    return figures | at_rest("deleted")


def disk(pair: System, seconds: int) -> Figures:
    """100,000 small documents: allocated blocks, and bytes written for each byte of JSON, a minute after the last write.
    Then the same after B has them and all are deleted."""
    return _measure(pair, seconds, "reports")


def latest_disk(pair: System, seconds: int) -> Figures:
    """The same in a collection whose last write wins."""
    return _measure(pair, seconds, "tracks")
