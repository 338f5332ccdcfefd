"""A node in a control group with a memory limit."""

import base64
import http.client
import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

KEY = base64.b64encode(os.urandom(32)).decode()


class Node:
    """A data directory and a control group, with the process that uses them."""

    def __init__(self, program: Path, folder: Path, group: Path) -> None:
        self.program = program
        self.folder = folder
        self.group = group
        self.last_refusal: dict[str, Any] | None = None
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

    def restart(self, *flags: str) -> float:
        """Returns the seconds until it answers."""
        self.kill()
        began = time.monotonic()
        self.process = self.spawn(*flags)
        self.wait_until(lambda status: "firstSync" in status)
        return time.monotonic() - began

    def wait_until(self, holds: Callable[[dict[str, Any]], bool]) -> None:
        end = time.monotonic() + 7200
        while self.process.poll() is None and time.monotonic() < end:
            with suppress(OSError, http.client.HTTPException):
                if holds(self.call("Peers")):
                    return
            time.sleep(0.02)
        raise SystemExit(f"waited in vain for a node, whose exit code is {self.process.poll()}")

    def wait_until_synced(self) -> None:
        self.wait_until(lambda status: status.get("firstSync") == "FIRST_SYNC_DONE")

    def request(self, method: str, path: str, body: str | None = None) -> tuple[int, bytes]:
        with socket.socket(socket.AF_UNIX) as stream:
            stream.connect(f"{self.folder}/api")
            api = http.client.HTTPConnection("localhost")
            api.sock = stream
            api.request(method, path, body, {"content-type": "application/json"})
            response = api.getresponse()
            return response.status, response.read()

    def call(self, method: str, service: str = "node.v1.Node", **request: Any) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(self.request("POST", f"/peat.{service}/{method}", json.dumps(request))[1])
        return answer

    def write(self, collection: str, documents: dict[str, Any], kind: str = "putJson", **options: Any) -> int:
        """Returns how many documents were accepted."""
        texts = {name: json.dumps(document, separators=(",", ":")) for name, document in documents.items()}
        edits = [{"collection": collection, "docId": name, kind: text, **options} for name, text in texts.items()]
        answer = self.call("Write", edits=edits)
        results = answer.get("results", [answer])
        refusals = [result for result in results if "version" not in result]
        self.last_refusal = refusals[0] if refusals else None
        return len(results) - len(refusals)

    def peak(self) -> int:
        """In MiB, without the program."""
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        kib = {line.split(":")[0]: int(line.split()[1]) for line in lines if line.endswith("kB")}
        return (kib["VmHWM"] - kib["RssFile"]) // 1024

    def processor_seconds(self) -> float:
        # The clock that `clock_getcpuclockid` returns for a process.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def disk(self) -> int:
        """In MiB."""
        # A compaction may remove a file while `du` runs.
        usage = subprocess.run(["du", "-sm", self.folder], check=False, capture_output=True, text=True)
        return int(usage.stdout.split()[0])


def memory_controller() -> tuple[Path, str]:
    """The directory below which control groups are made, and the name of the file with their limit."""
    root = Path("/sys/fs/cgroup")
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        if ":memory:" in line:
            return root / f"memory{line.split(':', 2)[2]}", "memory.limit_in_bytes"
    # In version 2, only the root may have both processes and limited groups.
    (root / "cgroup.subtree_control").write_text("+memory")
    return root, "memory.max"


@contextmanager
def limited_node(program: Path, mebibytes: int) -> Generator[Node]:
    parent, limit = memory_controller()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        group = parent / folder.name
        group.mkdir()
        stack.callback(group.rmdir)
        (group / limit).write_text(f"{mebibytes}M")
        node = Node(program, folder, group)
        stack.callback(node.kill)
        node.wait_until(lambda status: "firstSync" in status)
        yield node
