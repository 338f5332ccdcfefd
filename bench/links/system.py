"""What the cases need of a system that carries documents from host A to host B."""

import math
import os
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

from documents import Document
from emulator import Link
from hosts import Host


@dataclass(frozen=True)
class Programs:
    """Paths of the programs under test; empty for those that no chosen run needs."""

    node: str
    other_node: str  # on host B
    relay: str
    nats: str
    mosquitto: str
    syncthing: str
    bridge: str


def wait_until(condition: Callable[[], object], seconds: float, pause: float = 0.1) -> float:
    """Returns the seconds that it took, or infinity."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > seconds:
            return math.inf
        time.sleep(pause)
    return time.monotonic() - start


def in_background(read: Callable[[], None]) -> None:
    """Runs a loop that reads from a program until that program is stopped."""

    def run() -> None:
        with suppress(OSError, EOFError, ValueError, HTTPException):
            read()

    threading.Thread(target=run, daemon=True).start()


class System(ABC):
    """Servers on both hosts of a link. B dials A. The defaults suit a system without merges or comparisons."""

    readers = 1  # Applications that must see a document. Bytes are counted for each of them.
    nodes_on_b = 1  # The bytes of connecting and of idle time are counted for each of these instead.
    min_connect_timeout = 0  # seconds

    def __init__(self, link: Link, folder: Path, programs: Programs) -> None:
        self.link, self.folder, self.programs = link, folder, programs
        self.flags: list[str] = []  # of Peat's nodes
        self.has_commands = False  # Other systems then get a second channel, which costs bytes also when idle.
        # By collection and id: the revision that all readers have, and when the last of them got it.
        self.arrived: dict[str, dict[str, tuple[int, float]]] = defaultdict(dict)
        self._seen: dict[tuple[str, str], list[int]] = defaultdict(lambda: [-1] * self.readers)
        self._written: dict[tuple[str, str], Document] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._connections, self._disconnects = set[str](), 0
        self._seeing, self._polling = threading.Lock(), threading.Lock()

    @abstractmethod
    def start(self, host: Host) -> None:
        """Starts the servers of a host, and the applications that report to `note`."""

    @abstractmethod
    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        """Hands whole documents to the server on A."""

    def delete(self, collection: str, names: list[str]) -> None:
        """Removes documents at A that B has."""
        raise NotImplementedError

    def put_file(self, path: Path) -> None:
        """Hands a file or a directory to the server on A."""
        raise NotImplementedError

    def has_file(self, name: str, sha256: str | None = None) -> bool:
        """Whether B has the whole file, in any version or in this one."""
        raise NotImplementedError

    def count_files(self) -> int:
        """How many whole files B has."""
        raise NotImplementedError

    def write(self, collection: str, documents: Mapping[str, Document]) -> None:
        self._written |= {(collection, name): document for name, document in documents.items()}
        self.put(collection, documents)

    def merge(self, collection: str, patches: Mapping[str, Document]) -> None:
        """Changes some fields of documents."""
        self.write(collection, {name: self._written[collection, name] | patch for name, patch in patches.items()})

    def found_equal(self) -> bool:
        """Whether the system knows that B lacks nothing: here, whether a marker has passed."""
        if ("reports", "marker") not in self._written:
            self.write("reports", {"marker": {}})
        return self.has("reports", "marker")

    def connections(self) -> set[str]:
        """A name for each connection over the link. A new connection has a new name."""
        return self.link.b.tcp_connections_to(self.link.a)

    def note(self, collection: str, name: str, revision: int, reader: int = 0) -> None:
        """Records that an application has seen a document."""
        with self._seeing:
            seen = self._seen[collection, name]
            seen[reader] = max(seen[reader], revision)
            if not self.has(collection, name, min(seen)):
                self.arrived[collection][name] = (min(seen), time.monotonic())

    def has(self, collection: str, name: str, revision: int = 0) -> bool:
        return self.arrived[collection].get(name, (-1, 0.0))[0] >= revision

    def disconnects(self) -> int:
        """Connections that have ended since the first call. It sees only those that were open at some call."""
        with self._polling:
            before, self._connections = self._connections, self.connections()
            self._disconnects += len(before - self._connections)
            return self._disconnects

    def spawn(self, host: Host, name: str, command: list[str], port: int) -> None:
        """Starts a program, and waits until it listens."""
        with host.entered(), (self.folder / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(command, env={}, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def listens() -> bool:
            self.check()
            with suppress(ConnectionError), host.connect(port):
                return True
            return False

        if math.isinf(wait_until(listens, 120)):
            raise RuntimeError(f"{name} does not listen on port {port}")

    def is_running(self, name: str) -> bool:
        return name in self._processes

    def peak_memory(self, *names: str) -> int:
        """The most resident bytes that one of these programs, or of all, has had."""
        texts = (Path(f"/proc/{self._processes[name].pid}/status").read_text() for name in names or self._processes)
        return max(int(text.partition("VmHWM:")[2].split()[0]) * 1024 for text in texts)

    def processor_seconds_of(self, name: str) -> float:
        fields = Path(f"/proc/{self._processes[name].pid}/stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")

    def processor_seconds(self) -> float:
        """Of the programs, and of the commands that have ended."""
        ended = os.times().children_user + os.times().children_system
        return sum(map(self.processor_seconds_of, self._processes)) + ended

    def allocated(self, name: str) -> int:
        """The bytes that a server has allocated on its disk."""
        total = 0
        for path in [*self.folder.glob(f"{name}.db"), *(self.folder / name).rglob("*")]:
            with suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total

    def disk(self) -> tuple[int, int]:
        """The bytes that the server on A has allocated on its disk, and has written to it."""
        written = Path(f"/proc/{self._processes['a'].pid}/io").read_text().partition("write_bytes:")[2].split()[0]
        return self.allocated("a"), int(written)

    def check(self) -> None:
        """Fails if a program has ended by itself."""
        for name, process in self._processes.items():
            if process.poll() is not None:
                log = (self.folder / f"{name}.log").read_text(errors="replace")
                raise RuntimeError(f"{name} ended with {process.returncode}: {log[-500:].strip()}")

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        process.kill()

    def close(self, *names: str) -> None:
        """Stops these programs, or all. They can be started again."""
        for process in map(self._processes.pop, names or list(self._processes)):
            self.stop(process)
            process.wait()
