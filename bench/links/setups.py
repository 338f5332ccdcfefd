"""Other ways to set up Peat on the same link."""

import json
from collections.abc import Mapping
from functools import cached_property

from documents import Document, encode
from hosts import Host
from nodes import Node, Peat
from pki import Authority
from queues import Bridged


class Certificates(Peat):
    """The nodes authenticate with certificates, as pods do that restart while their operator is unreachable."""

    MESH = "0f9a3c5d-7b1e-4c2a-9d3f-6e8b5a4c1d20"

    @cached_property
    def _authority(self) -> Authority:
        return Authority(self.folder)

    def mesh_flags(self, node: Node) -> list[str]:
        spiffe_id = f"spiffe://{self.MESH}/ns/harbour/sa/default/pod/ferry-{node.name}"
        state = {
            "format": 1,
            "mesh_uid": self.MESH,
            "certificate": self._authority.svid(node.id, spiffe_id).hex(),
            "trust_bundle": [self._authority.der().hex()],
            "expiry_grace_seconds": 0,
            "peers": [{"endpoint_id": peer, "addresses": [address]} for peer, address in self.peers(node).items()],
            "revoked": [],
        }
        (node.folder / "membership.json").write_text(encode(state))
        (node.folder / "token").write_text("unused")
        flags = f"--pod-name ferry-{node.name} --pod-namespace harbour --pod-uid {node.name} --mesh-uid {self.MESH}"
        operator = [
            "--membership-url=https://127.0.0.1:1",
            f"--membership-ca={self._authority.certificate.read_text()}",
        ]
        return [*flags.split(), *operator, f"--token-file={node.folder / 'token'}"]


class Relayed(Peat):
    """The nodes meet at `iroh-relay` on host A. UDP between them takes time on the link, and is then dropped."""

    PORT, DISCOVERY_PORT = 443, 7842

    @cached_property
    def _authority(self) -> Authority:
        return Authority(self.folder)

    def peers(self, node: Node) -> dict[str, str]:
        return dict.fromkeys(super().peers(node), f"https://{self.link.a.address}")

    def mesh_flags(self, node: Node) -> list[str]:
        relay = [f"--relay=https://{self.link.a.address}", f"--relay-ca={self._authority.certificate}"]
        return super().mesh_flags(node) + relay

    def start(self, host: Host) -> None:
        if host is self.link.a:
            self.link.only_udp_port = self.DISCOVERY_PORT
            certificate, key = self._authority.server(host.address)
            (config := self.folder / "relay.toml").write_text(f"""
                http_bind_addr = "0.0.0.0:80"
                enable_metrics = false
                enable_quic_addr_discovery = true
                [tls]
                https_bind_addr = "0.0.0.0:{self.PORT}"
                quic_bind_addr = "0.0.0.0:{self.DISCOVERY_PORT}"
                cert_mode = "Manual"
                manual_cert_path = {json.dumps(str(certificate))}
                manual_key_path = {json.dumps(str(key))}
            """)
            self.spawn(host, "relay", [self.programs.relay, "--config-path", str(config)], self.PORT)
        super().start(host)


class BothWrite(Peat):
    """For each document of A, B writes one of its own. The two have arrived when each node has that of the other."""

    readers = 2

    @cached_property
    def _early(self) -> list[tuple[str, Mapping[str, Document]]]:
        """Writes before B runs."""
        return []

    def reading(self) -> list[Node]:
        return self.nodes

    def seen(self, node: Node, collection: str, name: str, document: Document) -> None:
        if name.startswith("b-") == (node.number == 0):
            self.note(collection, name.removeprefix("b-"), document.get("revision", 0), node.number)

    def start(self, host: Host) -> None:
        super().start(host)
        while host is self.link.b and self._early:
            self._edit_on_b(*self._early.pop(0), "putJson")

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        super().put(collection, documents)
        if self.is_running(self.nodes[1].name):
            self._edit_on_b(collection, documents, "putJson")
        else:
            self._early.append((collection, documents))

    def merge(self, collection: str, patches: Mapping[str, Document]) -> None:
        super().merge(collection, patches)
        self._edit_on_b(collection, patches, "mergeJson")

    def _edit_on_b(self, collection: str, documents: Mapping[str, Document], how: str) -> None:
        def other(document: Document) -> Document:
            """As large and as compressible, but with other texts."""
            return {key: value.swapcase() if isinstance(value, str) else value for key, value in document.items()}

        self.nodes[1].edit(collection, {f"b-{name}": other(value) for name, value in documents.items()}, how)


class SameDocuments(Peat):
    """Whenever A changes `revision`, B changes `reply` in the same document. Both nodes must see both."""

    readers = 2

    def reading(self) -> list[Node]:
        return self.nodes

    def seen(self, node: Node, collection: str, name: str, document: Document) -> None:
        self.note(collection, name, min(document.get("revision", 0), document["reply"]), node.number)

    def put(self, collection: str, documents: Mapping[str, Document]) -> None:
        super().put(
            collection, {name: value | {"reply": value.get("revision", 0)} for name, value in documents.items()}
        )

    def merge(self, collection: str, patches: Mapping[str, Document]) -> None:
        super().merge(collection, patches)
        self.nodes[1].edit(collection, {name: {"reply": new["revision"]} for name, new in patches.items()}, "mergeJson")


class Five(Peat):
    """Five nodes on host B share the link to a hub on A."""

    readers = nodes_on_b = 5


class FiveMeshed(Five):
    """The five are also connected with each other."""

    def peers(self, node: Node) -> dict[str, str]:
        return {other.id: other.address for other in self.nodes[: node.number]}


SETUPS: dict[str, type[Peat]] = {
    "plain": Peat,
    "certificates": Certificates,
    "relay": Relayed,
    "both": BothWrite,
    "same": SameDocuments,
    "five": Five,
    "meshed": FiveMeshed,
    "bridge": Bridged,
}
