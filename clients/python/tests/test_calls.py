"""Batches, typed documents, the calls of the protos, and asyncio."""

import asyncio
import inspect
import pickle
import re
import subprocess
import sys
import threading
from contextlib import aclosing
from dataclasses import dataclass, field
from datetime import datetime, timezone
from enum import Enum

import peat
from nodes import SILENCE, NodeTest, Script
from test_cases import ROOT


class State(Enum):
    OPEN = "open"


@dataclass
class Place:
    at: tuple[float, float]


@dataclass
class Task:
    state: State
    due: datetime
    assignee: str | None
    places: list[Place] = field(default_factory=list)
    hours: dict[int, int] = field(default_factory=dict)


class Calls(NodeTest):
    def test_batches_have_any_size(self):
        client = self.client(self.node())
        ids = [f"{number:04}" for number in range(2500)]
        versions = client.write_many(peat.Put("t", id, {"id": id}) for id in ids)
        *documents, missing = client.get_many("t", [*ids, "none"])
        self.assertEqual([(each.value["id"], each.version) for each in documents], [*zip(ids, versions, strict=True)])
        self.assertIsNone(missing)
        self.assertEqual(len([*client.list("t", limit=1001)]), 1001)
        self.assertEqual([each.id for each in client.list("t", order_by="id", descending=True)], ids[::-1])
        # More than a request or an answer can have.
        client.write_many(peat.Put("t", id, {"text": "x" * 2**20}) for id in "abcd")
        self.assertEqual([each.id for each in client.get_many("t", [*"abcd"])], [*"abcd"])

    def test_indexes_keep_other_settings(self):
        client = self.client(self.node())
        client.set_merge_rules("t", {"count": "counter"})
        client.set_indexes("t", ["at.lat", ("state", "due")])
        config = client.sidecar.get_collection_config({"collection": "t"})["config"]
        self.assertEqual(config["indexes"], [{"paths": ["/at/lat"]}, {"paths": ["/state", "/due"]}])
        self.assertIn("mergeRules", config)

    def test_batch_reports_each_edit_that_failed(self):
        client = self.client(self.node())
        edits = [peat.Merge("t", "a", {}), peat.Put("t", "a", {}, if_absent=True), peat.Put("t", "b", {})]
        with self.assertRaisesRegex(peat.BatchError, "^ABORTED: 1 of 4 edits failed, first t/a: ") as caught:
            client.write_many([*edits, peat.Delete("t", "a")])
        self.assertEqual([type(result) for result in caught.exception.results], [str, peat.Aborted, str, str])
        with self.assertRaisesRegex(peat.InvalidValue, "t/d: /x: JSON cannot represent nan"):
            client.write_many([peat.Put("t", "c", {}), peat.Put("t", "d", {"x": float("nan")})])
        self.assertEqual([each.id for each in client.list("t")], ["b"])

    def test_errors_and_documents_can_be_pickled(self):
        batch = peat.BatchError("ABORTED", "one failed", ["", peat.Aborted("ABORTED", "no")])
        for error in (peat.NotFound("NOT_FOUND", "none"), peat.InvalidValue("INVALID_ARGUMENT", "nan"), batch):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual((type(copy), str(copy), repr(vars(copy))), (type(error), str(error), repr(vars(error))))
        document = peat.Document("t", "a", "{}", "")
        self.assertEqual(pickle.loads(pickle.dumps(document)), document)

    def test_dataclass_is_written_and_read(self):
        client = self.client(self.node())
        task = Task(State.OPEN, datetime(2026, 5, 1, 1, 2, 3, 500_000, timezone.utc), None, [Place((59.9, 10))], {7: 1})
        client.put("t", "a", task)
        client.merge("t", "a", {"assignee": None, "added": "by a newer program", "due": "2026-05-01T01:02:03.5Z"})
        self.assertEqual(client.get("t", "a").decode(Task), task)
        for patch, message in (
            ({"places": [{"at": [1, "2"]}]}, "t/a: /places/0/at/1: expected float, found str"),
            ({"hours": {"7": True}}, "t/a: /hours/7: expected int, found bool"),
            ({"state": "lost"}, "t/a: /state: expected State, found str"),
            ({"due": None}, "t/a: /due: the field is missing"),
        ):
            client.put("t", "a", task)
            client.merge("t", "a", patch)
            with self.assertRaisesRegex(peat.InvalidValue, message):
                client.get("t", "a").decode(Task)
        with self.assertRaisesRegex(peat.InvalidValue, "keys must be distinct"):
            client.put("t", "a", {1: "a", "1": "b"})

    def test_dropping_a_view_closes_its_connection(self):
        with Script([[{"snapshotComplete": True}, SILENCE]]) as script:
            self.assertEqual(next(peat.Client(script.api).view("t")).documents, [])
            self.assertTrue(script.closed.wait(30))

    def test_queries_are_not_combined_by_keywords(self):
        with self.assertRaisesRegex(TypeError, "combine queries with &"):
            print(peat.field("a").exists() and peat.field("b").exists())

    def test_every_call_of_the_protos_has_a_method(self):
        for name in ("node", "sidecar"):
            calls = re.findall(r"^ *rpc (\w+)", (ROOT / f"proto/peat/{name}/v1/{name}.proto").read_text(), re.MULTILINE)
            for client in (peat.Client("unix:///unused"), peat.AsyncClient("unix:///unused")):
                methods = [each.replace("_", "") for each in dir(getattr(client, name)) if not each.startswith("_")]
                self.assertCountEqual(methods, [call.lower() for call in calls])

    def test_calls_and_streams_of_both_services_work(self):
        client = self.client(self.node())
        client.sidecar.put_document({"collection": "t", "docId": "a", "jsonData": "{}"})
        self.assertEqual(client.node.digest({"collection": "t"})["documentCount"], "1")
        self.assertEqual(next(client.sidecar.subscribe())["docId"], "a")
        self.assertTrue([piece["data"] for piece in client.node.backup()])
        with self.assertRaisesRegex(peat.Error, "^UNIMPLEMENTED"):
            next(client.sidecar.subscribe_attachment_bundle())


class Asyncio(NodeTest):
    def test_async_classes_have_every_method(self):
        for blocking, asynchronous in ((peat.Client, peat.AsyncClient), (peat.Agent, peat.AsyncAgent)):
            for name in [name for name in vars(blocking) if not name.startswith("_")] + ["__init__"]:
                one, other = (inspect.signature(getattr(each, name)).parameters for each in (blocking, asynchronous))
                self.assertEqual([*one], [*other], name)

    def test_async_client_reads_writes_and_follows(self):
        async def main(api):
            async with peat.AsyncClient(api) as client:
                await asyncio.gather(*(client.put("t", f"{number:03}", {}) for number in range(100)))
                self.assertEqual(len([each async for each in client.list("t")]), 100)
                with self.assertRaises(peat.NotFound):
                    await client.get("t", "none")
                self.assertTrue((await client.sidecar.get_status())["ready"])
                self.assertTrue([piece async for piece in client.node.backup()])
                async with aclosing(client.view("t", limit=1)) as view:
                    self.assertEqual((await anext(view)).documents[0].id, "000")
                    await client.delete("t", "000")
                    self.assertEqual((await anext(view)).documents[0].id, "001")
                watch = client.watch("none")
                self.assertIsInstance(await anext(watch), peat.SnapshotComplete)
            self.assertEqual([event async for event in watch], [])

        asyncio.run(main(self.node().api))

    def test_cancelling_a_task_closes_its_connection(self):
        async def cancel(script, begin):
            task = asyncio.ensure_future(begin(peat.AsyncClient(script.api, timeout=600)))
            while not script.requests:
                await asyncio.sleep(0.01)
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task

        for begin in (
            lambda client: client.get("t", "a"),
            lambda client: anext(client.list("t")),
            lambda client: anext(client.watch("t")),
            lambda client: anext(client.view("t")),
            lambda client: anext(client.sidecar.subscribe()),
        ):
            with Script([[SILENCE]]) as script:
                asyncio.run(cancel(script, begin))
                self.assertTrue(script.closed.wait(30))

    def test_program_ends_although_a_task_still_watches(self):
        program = """if True:
            import asyncio, peat
            loop, watch = asyncio.new_event_loop(), peat.AsyncClient().watch("t")
            loop.run_until_complete(anext(watch))
            loop.run_until_complete(asyncio.wait([asyncio.ensure_future(anext(watch), loop=loop)], timeout=0))"""
        environment = {"PEAT_NODE_API": self.node().api}
        subprocess.run([sys.executable, "-c", program], env=environment, timeout=60, check=True, capture_output=True)

    def test_async_agent_awaits_handlers_and_cancels_them(self):
        async def main(api):
            client, has_begun = peat.AsyncClient(api), asyncio.Event()

            async def name(_):
                return threading.current_thread().name

            async def wait(_):
                has_begun.set()
                await asyncio.Event().wait()

            agent = peat.AsyncAgent(client, "aurora")
            await agent.heartbeat()
            commands = asyncio.create_task(agent.commands({"name": name, "wait": wait}))
            result = await client.wait_result("aurora", await client.send_command("*", "name", ttl=60), timeout=60)
            self.assertEqual(result.output, "MainThread")
            id = await client.send_command("aurora", "wait", ttl=60)
            await has_begun.wait()
            commands.cancel()
            with self.assertLogs("peat"), self.assertRaises(asyncio.CancelledError):
                await commands
            self.assertEqual((await client.result("aurora", id)).state, "FAILED")

        asyncio.run(main(self.node().api))
