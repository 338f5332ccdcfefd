"""Syncthing: one folder for each collection and one for files. A document is a file, and each write starts a scan."""

import hashlib
import json
import subprocess
import time
from collections.abc import Mapping
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path

from documents import Document, encode
from hosts import Host
from system import System, in_background, wait_until

INSTALL = "apt-get install syncthing"
_FOLDERS = ("reports", "commands", "files")
_API, _SYNC = {"a": 8384, "b": 8385}, {"a": 22_000, "b": 22_001}  # by host
_OFF = ("globalAnnounceEnabled", "localAnnounceEnabled", "relaysEnabled", "natEnabled", "crashReportingEnabled")


class Syncthing(System):
    """Over TCP, without discovery, at its usual priority and otherwise with its defaults."""

    @cached_property
    def _ids(self) -> dict[str, str]:
        def generate(name: str) -> str:
            command = [self.programs.syncthing, "generate", "--no-default-folder", "--skip-port-probing"]
            home = self.folder / name
            run = subprocess.run([*command, f"--home={home}"], env={"HOME": home}, check=True, capture_output=True)
            return (run.stdout + run.stderr).decode().partition("Device ID: ")[2].split()[0]

        return {name: generate(name) for name in _API}

    def _config(self, host: Host) -> str:
        shared = "".join(f'<device id="{device}"/>' for device in self._ids.values())
        folders = (f'<folder id="{name}" path="{self.folder / host.name / name}">{shared}</folder>' for name in _FOLDERS)
        address = f"<address>tcp://{self.link.a.address}:{_SYNC['a']}</address>"
        return (
            f'<configuration version="36">{"".join(folders)}'
            f'<device id="{self._ids["a"]}">{address}</device><device id="{self._ids["b"]}"/>'
            f'<gui enabled="true"><address>127.0.0.1:{_API[host.name]}</address><apikey>key</apikey></gui>'
            f"<options><listenAddress>tcp://{host.address}:{_SYNC[host.name]}</listenAddress>"
            f"{''.join(f'<{name}>false</{name}>' for name in (*_OFF, 'setLowPriority'))}"
            "<urAccepted>-1</urAccepted></options></configuration>"
        )

    def start(self, host: Host) -> None:
        if self.link.profile.round_trip:
            host.use_cubic()
        home, config = self.folder / host.name, self._config(host)
        (home / "config.xml").write_text(config)
        for name in _FOLDERS:
            (home / name / ".stfolder").mkdir(parents=True, exist_ok=True)
        # With this variable it runs in one process.
        command = ["/usr/bin/env", "STMONITORED=yes", f"HOME={home}", self.programs.syncthing, "serve", f"--home={home}"]
        self.spawn(host, host.name, [*command, "--no-browser", "--no-upgrade"], _API[host.name])
        if host is self.link.b:
            in_background(self._read)

    def _read(self) -> None:
        while self.is_running("b"):
            for collection in ("reports", "commands"):
                for path in (self.folder / "b" / collection).glob("[!.]*"):
                    self.note(collection, path.name, json.loads(path.read_text()).get("revision", 0))
            time.sleep(0.02)

    def _scan(self, folder: str) -> None:
        def is_scanned() -> bool:
            connection = HTTPConnection("127.0.0.1", _API["a"])
            connection.sock = self.link.a.connect(_API["a"], timeout=300)
            connection.request("POST", f"/rest/db/scan?folder={folder}", headers={"x-api-key": "key"})
            with connection.getresponse() as response:
                return response.status == 200

        wait_until(is_scanned, 60)

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        for name, document in documents.items():
            (self.folder / "a" / collection / name).write_text(encode(document))
        self._scan(collection)

    def put_file(self, path: Path) -> None:
        path.rename(self.folder / "a" / "files" / path.name)
        self._scan("files")

    def has_file(self, name: str, sha256: str | None = None) -> bool:
        path = self.folder / "b" / "files" / name
        return path.exists() and (sha256 is None or sha256 == hashlib.sha256(path.read_bytes()).hexdigest())

    def count_files(self) -> int:
        return sum(path.is_file() for path in (self.folder / "b" / "files").rglob("[!.]*"))
