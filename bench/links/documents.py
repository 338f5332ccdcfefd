"""The seeded documents that every system carries."""

import base64
import json
import random
import uuid
from typing import Any

Document = dict[str, Any]

_WORDS = (
    "anchor approach ballast berth bound bunker buoy cargo channel clear container course crew customs deck delay "
    "departure draught east engine escort expected ferry fog fuel harbour heavy hold inspection light lock moderate "
    "moored north passage pilot port quay radar rain repair report requested sea shift south speed swell terminal "
    "tide traffic tug visibility waiting watch weather west wind after at before for from near no on to until with"
)
WORDS = _WORDS.split()


def encode(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def fill(document: Document, size: int, rng: random.Random) -> Document:
    """Adds remarks, so that the JSON has `size` bytes."""
    room = size - len(encode({**document, "remarks": ""}))
    return {**document, "remarks": " ".join(rng.choices(WORDS, k=room))[:room]}


def report(number: int, size: int = 500) -> Document:
    """A report about a vessel, with 17 fields."""
    rng = random.Random(number)
    document = {
        "uuid": str(uuid.UUID(int=rng.getrandbits(128), version=4)),
        "revision": 0,
        "observed": f"2026-03-{rng.randint(10, 28)}T{rng.randint(10, 23)}:{rng.randint(10, 59)}:{rng.randint(10, 59)}Z",
        "vessel": {
            "name": " ".join(rng.choices(WORDS, k=2)).title(),
            "mmsi": rng.randint(200_000_000, 799_999_999),
            "type": rng.choice(["cargo", "tanker", "ferry", "fishing", "tug"]),
            "flag": rng.choice(["NO", "DK", "SE", "DE", "NL", "PA"]),
        },
        "position": {"lat": round(rng.uniform(54, 62), 5), "lon": round(rng.uniform(2, 12), 5)},
        "course": rng.randint(0, 359),
        "speed": round(rng.uniform(0, 22), 1),
        "status": rng.choice(["under way", "moored", "at anchor"]),
        "destination": rng.choice(["Bergen", "Oslo", "Kiel", "Aarhus", "Rotterdam"]),
        "reporter": f"station-{rng.randint(1, 40)}",
        "confidence": round(rng.random(), 2),
        "tags": rng.sample(WORDS, 3),
    }
    return fill(document, size, rng)


def reports(count: int) -> dict[str, Document]:
    return {f"report-{number:05}": report(number) for number in range(count)}


def order(count: int) -> Document:
    """An order whose items have the key `sku`."""
    rng = random.Random(count)
    items = [
        {"sku": f"part-{number:04}", "name": " ".join(rng.choices(WORDS, k=2)), "price": rng.randint(1, 999), "revision": 0}
        for number in range(count)
    ]
    return {"items": items}


def revision(document: Document) -> int:
    """That of an order is the highest of its items."""
    return max(part.get("revision", 0) for part in document.get("items", [document]))


def position(track: int, second: int) -> Document:
    """A position of 200 bytes, of which six fields change every second."""
    fixed, noise = random.Random(track), random.Random(f"{track}/{second}")
    document = {
        "mmsi": fixed.randint(200_000_000, 799_999_999),
        "revision": second,
        "time": f"2026-03-14T12:{second // 60 % 60:02}:{second % 60:02}.{noise.randint(100, 999)}Z",
        "lat": round(fixed.uniform(54, 62) + second * 5e-5 + noise.uniform(0, 2e-5), 6),
        "lon": round(fixed.uniform(2, 9) + second * 7e-5 + noise.uniform(0, 2e-5), 6),
        "course": round(fixed.uniform(100, 350) + noise.uniform(0, 4), 1),
        "speed": round(fixed.uniform(10, 20) + noise.uniform(0, 1), 1),
        "status": "under way",
        "source": "ais",
    }
    return fill(document, 200, fixed)


def image() -> Document:
    """A document of 1 MiB: 768 KiB that do not compress, in base64."""
    return {"image": base64.b64encode(random.Random(1).randbytes(768 << 10)).decode()}
