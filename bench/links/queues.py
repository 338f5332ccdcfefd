"""Systems that carry a queue of messages from host A to host B, and forget each one that is delivered."""

import math
from abc import abstractmethod

import mosquitto
import nats
from documents import Document
from hosts import Host
from nodes import Node, Peat
from system import System, in_background, wait_until

STREAM = "peat.bridge.stream.readings"
_TOPIC = "reports/aurora"
_ADMIN = 24_000


class Queue(System):
    """The application on B counts the messages."""

    delivered = 0
    in_flight = 2000  # messages that a broker sends to a bridge of Peat before the first acknowledgement

    @abstractmethod
    def publish(self, payloads: list[bytes]) -> None:
        """Returns when host A has stored them."""

    def is_freed(self) -> bool:
        """Whether both hosts have deleted what was delivered, if that takes further packets."""
        return True

    def carriers(self) -> list[str]:
        """The programs that carry the messages across the link."""
        return ["a", "b"]

    def count(self, reader: mosquitto.Client) -> None:
        for _ in reader.messages():
            self.delivered += 1


class Bridged(Peat, Queue):
    """Each host also has Mosquitto and `peat-bridge`."""

    def reading(self) -> list[Node]:
        return self.nodes if self.has_commands else []

    def seen(self, node: Node, collection: str, name: str, document: Document) -> None:
        if document.get("writer", 0) != node.number:
            self.note(collection, name, document.get("revision", 0))

    def carriers(self) -> list[str]:
        return ["a", "b", "bridge-a", "bridge-b"]

    def start(self, host: Host) -> None:
        super().start(host)
        is_site = host is self.link.a
        node = self.nodes[0 if is_site else 1]
        broker = self.folder / f"broker-{host.name}.conf"
        limits = f"max_queued_messages 0\nmax_inflight_messages {self.in_flight if is_site else 200}"
        broker.write_text(f"user root\nallow_anonymous true\n{limits}\nlistener {mosquitto.CLIENTS} 127.0.0.1\n")
        self.spawn(host, broker.stem, [self.programs.mosquitto, "-c", str(broker)], mosquitto.CLIENTS)
        if is_site:
            self._writer = mosquitto.Client(host, "writer")
        else:
            reader = mosquitto.Client(host, "reader", [_TOPIC])
            in_background(lambda: self.count(reader))

        # With MQTT 5, the bridge chooses how many messages are in flight.
        version = "3.1.1" if self.in_flight == 1 else "5"
        rule = f"{'send' if is_site else 'receive'}: [{{stream: readings, topics: {_TOPIC}}}]"
        config = self.folder / f"bridge-{host.name}.yaml"
        config.write_text(
            f"{'site: aurora' if is_site else ''}\nmqtt: {{url: 'mqtt://127.0.0.1', version: {version}, {rule}}}"
        )
        port = _ADMIN + node.number
        flags = [f"--config={config}", f"--api={node.api}", f"--admin-listen=127.0.0.1:{port}"]
        self.spawn(host, config.stem, [self.programs.bridge, *flags], port)
        if math.isinf(wait_until(lambda: node.request(_ADMIN, "/readyz", None).status == 200, 60)):
            raise RuntimeError(f"{config.stem} does not get ready")

    def _stored(self) -> int:
        with self.nodes[0].request(_ADMIN, "/metrics", None) as response:
            return int(response.read().partition(b"\npeat_bridge_carried_total")[2].split()[1])

    def publish(self, payloads: list[bytes]) -> None:
        expected = self._stored() + len(payloads)
        self._writer.publish(_TOPIC, payloads)
        if math.isinf(wait_until(lambda: self._stored() >= expected, 600)):
            raise RuntimeError("the bridge has not stored the messages")

    def ids(self, node: Node) -> set[str]:
        """Those of the stream's documents."""
        ids = set[str]()
        token = ""
        while True:
            page = node.call("List", {"collection": STREAM, "pageSize": 1000, "pageToken": token})
            ids.update(document["docId"] for document in page.get("documents", []))
            if not (token := page.get("nextPageToken", "")):
                return ids

    def is_freed(self) -> bool:
        return not any(name[-1].isdigit() for node in self.nodes for name in self.ids(node))


class MosquittoQueue(mosquitto.Mosquitto, Queue):
    """All messages have one topic."""

    def _read(self, reader: mosquitto.Client) -> None:
        self.count(reader)

    def publish(self, payloads: list[bytes]) -> None:
        self._writer.publish(_TOPIC, payloads)


class NatsQueue(nats.Nats, Queue):
    """A work queue on A, which is the source of a stream on B. The application there acknowledges nothing."""

    def start(self, host: Host) -> None:
        client = self._spawn(host)
        stream = {"name": "readings", "storage": "file", "compression": "s2"}
        if host is self.link.a:
            self._writer = client
            queue = {"subjects": ["reports.aurora"], "retention": "workqueue"}
            client.request({"$JS.API.STREAM.CREATE.readings": stream | queue})
            return
        source = {"name": "readings", "external": {"api": "$JS.a.API"}}
        client.request({"$JS.API.STREAM.CREATE.readings": stream | {"sources": [source]}})
        client.subscribe("seen")
        watch = {"deliver_subject": "seen", "ack_policy": "none", "mem_storage": True}
        client.request({"$JS.API.CONSUMER.CREATE.readings": {"stream_name": "readings", "config": watch}})

    def _seen_on_b(self, subject: str, payload: bytes) -> None:
        self.delivered += 1

    def publish(self, payloads: list[bytes]) -> None:
        for first in range(0, len(payloads), 1000):
            self._writer.exchange([("reports.aurora", payload.decode()) for payload in payloads[first : first + 1000]])


QUEUES: dict[str, type[System]] = {"nats": NatsQueue, "mosquitto": MosquittoQueue}
