"""Peat: a node on each host, with a shared key and default flags."""

import base64
import json
import math
import os
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

from documents import Document, encode, revision
from hosts import Host
from system import System, in_background, wait_until

_API, _ADMIN, _MESH = 21_000, 22_000, 23_000  # ports of the first node


@dataclass
class Node:
    """The place of a node, which may or may not run. Number 0 is on host A."""

    number: int
    host: Host
    program: str
    parent: Path

    @property
    def name(self) -> str:
        return self.host.name + (str(self.number) if self.number > 1 else "")

    @property
    def folder(self) -> Path:
        return self.parent / self.name

    @property
    def address(self) -> str:
        return f"{self.host.address}:{_MESH + self.number}"

    @property
    def api(self) -> str:
        return f"http://127.0.0.1:{_API + self.number}"

    @cached_property
    def id(self) -> str:
        return subprocess.check_output([self.program, "id", "--data-dir", self.folder], env={}, text=True).strip()

    def command(self) -> list[str]:
        listeners = f"--listen tcp://127.0.0.1:{_API + self.number} --admin-listen 127.0.0.1:{_ADMIN + self.number}"
        ports = f"{listeners} --iroh-udp-port {_MESH + self.number}"
        return [self.program, "--data-dir", str(self.folder), *ports.split()]

    def request(self, port: int, path: str, body: str | None, accept: str = "*/*") -> HTTPResponse:
        connection = HTTPConnection("127.0.0.1", port + self.number)
        connection.sock = self.host.connect(port + self.number, timeout=300 if accept == "*/*" else None)
        headers = {"content-type": "application/json", "accept": accept, "connection": "close"}
        connection.request("GET" if body is None else "POST", path, body, headers)
        return connection.getresponse()

    def admin(self, path: str) -> tuple[int, bytes]:
        with self.request(_ADMIN, path, None) as response:
            return response.status, response.read()

    def call(self, method: str, body: object, service: str = "node.v1.Node") -> dict[str, Any]:
        with self.request(_API, f"/peat.{service}/{method}", encode(body)) as response:
            if response.status != 200:
                raise RuntimeError(f"{method} failed on {self.name}: {response.read(500).decode()}")
            return json.load(response)

    def watch(self) -> HTTPResponse:
        return self.request(_API, "/peat.node.v1.Node/Watch", "{}", "application/x-ndjson")

    def edit(self, collection: str, documents: Mapping[str, Document], how: str) -> None:
        self.write([{"collection": collection, "docId": name, how: encode(value)} for name, value in documents.items()])

    def write(self, edits: list[dict[str, object]]) -> None:
        for first in range(0, len(edits), 1000):
            for result in self.call("Write", {"edits": edits[first : first + 1000]})["results"]:
                if "error" in result:
                    raise RuntimeError(f"a write failed on {self.name}: {result['error']}")


class Peat(System):
    """Node A writes. Each node on B dials it and reads."""

    @cached_property
    def nodes(self) -> list[Node]:
        on_b = (Node(1 + n, self.link.b, self.programs.other_node, self.folder) for n in range(self.nodes_on_b))
        return [Node(0, self.link.a, self.programs.node, self.folder), *on_b]

    @cached_property
    def _key(self) -> str:
        return base64.b64encode(os.urandom(32)).decode()

    def peers(self, node: Node) -> dict[str, str]:
        """The ids and addresses that a node dials."""
        return {self.nodes[0].id: self.nodes[0].address} if node.number else {}

    def mesh_flags(self, node: Node) -> list[str]:
        return ["--shared-key", self._key, *(f"--peer={peer}@{address}" for peer, address in self.peers(node).items())]

    def reading(self) -> list[Node]:
        """The nodes of the readers."""
        return self.nodes[1:]

    def seen(self, node: Node, collection: str, name: str, document: Document) -> None:
        """Handles an event of the application at one of these."""
        self.note(collection, name, revision(document), node.number - 1)

    def start(self, host: Host) -> None:
        for node in self.nodes:
            if node.host is host:
                self._start(node)

    def _start(self, node: Node) -> None:
        self.spawn(node.host, node.name, node.command() + self.mesh_flags(node) + self.flags, _ADMIN + node.number)
        if math.isinf(wait_until(lambda: self.check() or node.admin("/readyz")[0] == 200, 120)):
            raise RuntimeError(f"{node.name} does not get ready")

        def read() -> None:
            for event in map(json.loads, node.watch()):
                if "jsonData" in event:
                    self.seen(node, event["collection"], event["docId"], json.loads(event["jsonData"]))

        if node in self.reading():
            in_background(read)

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        self.nodes[0].edit(collection, documents, "putJson")

    def merge(self, collection: str, patches: Mapping[str, Document]) -> None:
        self.nodes[0].edit(collection, patches, "mergeJson")

    def set_keyed_rule(self, collection: str, path: str, key: str) -> None:
        rules = [{"path": path, "kind": "MERGE_RULE_KIND_KEYED", "key": key}]
        config = {"collection": collection, "mergeRules": rules}
        self.nodes[0].call("SetCollectionConfig", {"config": config}, "sidecar.v1.PeatSidecar")

    def merge_element(self, collection: str, name: str, path: str, key: str, patch: Document) -> None:
        element = {"path": path, "keyJson": encode(key), "mergeJson": encode(patch)}
        self.nodes[0].write([{"collection": collection, "docId": name, "element": element}])

    def delete(self, collection: str, names: list[str]) -> None:
        self.nodes[0].write([{"collection": collection, "docId": name, "delete": {}} for name in names])

    def run(self, node: Node, *args: str | Path) -> str:
        """The output of a command for a node."""
        command = [node.program, *args, f"--api={node.api}"]
        with node.host.entered():
            return subprocess.run(command, env={}, check=True, capture_output=True, text=True).stdout

    def put_file(self, path: Path) -> None:
        self.run(self.nodes[0], "file", "put", path)

    def has_file(self, name: str, sha256: str | None = None) -> bool:
        with self.nodes[1].request(_API, f"/files/?prefix={name}", None) as response:
            return any(it["state"] == "here" and sha256 in (None, it["sha256"]) for it in json.load(response)["files"])

    def count_files(self) -> int:
        return int(self.nodes[1].admin("/metrics")[1].partition(b"\npeat_node_files_here ")[2].split()[0])

    def found_equal(self) -> bool:
        """Whether a comparison since the start has shown that both nodes have the same documents."""
        return any(b"\npeat_node_documents_only_here 0" in node.admin("/metrics")[1] for node in self.nodes)

    def connections(self) -> set[str]:
        return {
            f"{node.name} {peer['connection']['connectedSince']}"
            for node in self.nodes[1:]
            for peer in node.call("Peers", {}).get("peers", [])
            if peer["endpointId"] == self.nodes[0].id and "connection" in peer
        }

    def diverged(self) -> int:
        """The number of collections whose digests differ between nodes, after up to 30 seconds."""

        def count() -> int:
            requests = ({"collection": name} for name in ("reports", "tracks", "commands"))
            return sum(len({node.call("Digest", body)["digest"] for node in self.nodes}) > 1 for body in requests)

        return count() if math.isinf(wait_until(lambda: count() == 0, 30, pause=3)) else 0
