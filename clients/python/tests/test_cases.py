"""The cases that the clients of all languages share, from clients/cases.json."""

import json
import logging
import operator
import os
import threading
from datetime import datetime, timezone
from functools import reduce
from pathlib import Path

import peat
from nodes import NodeTest, Script, wait_for

ROOT = Path(os.environ.get("PEAT_SOURCE") or Path(__file__).parent / "../../..")
CASES = json.loads((ROOT / "clients/cases.json").read_text("utf-8"))

# Handlers fail on purpose.
logging.getLogger("peat").addHandler(logging.NullHandler())

CYCLE = []
CYCLE.append(CYCLE)
SPECIAL = {
    "<nan>": float("nan"),
    "<infinity>": float("inf"),
    "<function>": print,
    "<set>": {1},
    "<opaque>": object(),
    "<bytes>": b"\1\2\3",
    "<time>": datetime(2026, 5, 1, 12, 0, 0, 125_000, timezone.utc),
    "<invalid time>": datetime.fromisoformat("2026-05-01"),
    "<invalid text>": "\ud800",
    "<cycle>": CYCLE,
    "<integer of 65 bits>": 2**64 + 1,
}


def native(value):
    if isinstance(value, dict):
        return {name: native(each) for name, each in value.items()}
    if isinstance(value, list):
        return [native(each) for each in value]
    return SPECIAL[value] if isinstance(value, str) and value.startswith("<") else value


def query(clause):
    kind, *parts = clause
    if kind in ("and", "or"):
        return reduce(getattr(operator, f"{kind}_"), map(query, parts))
    if kind == "not":
        return ~query(parts[0])
    field, values = peat.field(parts[0]), native(parts[1:])
    return field.is_in(values) if kind == "in" else getattr(field, kind)(*values)


def selection(case):
    options = {name: case[name] for name in ("prefix", "descending", "limit") if name in case}
    return {**options, "order_by": case.get("orderBy", ""), "query": query(case["query"]) if "query" in case else None}


def ids(documents):
    return [document.id for document in documents]


class Cases(NodeTest):
    def cases(self, name):
        return [case for case in CASES[name] if "python" not in case.get("except", ())]

    def assert_refused(self, text, call, *args, **options):
        with self.assertRaises(peat.Error) as caught:
            call(*args, **options)
        self.assertEqual(caught.exception.code, "INVALID_ARGUMENT")
        self.assertIn(text, caught.exception.message)

    def test_document_that_is_read_and_written_again_is_the_same(self):
        client = self.client(self.node())
        for case in self.cases("texts"):
            with self.subTest(case["name"]):
                client.node.write({"edits": [{"collection": "t", "docId": "a", "putJson": case["json"]}]})
                client.put("t", "b", client.get("t", "a").value)
                self.assertEqual(client.get("t", "b").json, case["json"])

    def test_value_is_stored_or_refused(self):
        client = self.client(self.node())
        for case in self.cases("values"):
            with self.subTest(case):
                client.put("t", "a", {"depth": 12})
                patch = {"depth": native(case["value"])}
                if "refused" in case:
                    self.assert_refused(case["refused"], client.merge, "t", "a", patch)
                else:
                    client.merge("t", "a", patch)
                self.assertIn('{"depth":' + case.get("stored", "12"), client.get("t", "a").json)

    def test_text_is_not_inflated(self):
        client = self.client(self.node())
        for case in self.cases("large texts"):
            value = {"text": case["text"] * (case["bytes"] // len(case["text"].encode()))}
            client.put("t", "a", value)
            self.assertTrue(client.get("t", "a").value == value)

    def test_options_of_a_write_hold_or_are_refused(self):
        client = self.client(self.node())
        names = {"ttl": "ttl", "asDefault": "as_default", "ifAbsent": "if_absent", "ifVersion": "if_version"}
        for case in self.cases("writes"):
            code = ""
            try:
                client.put("t", "a", {}, **{names[name]: value for name, value in case["options"].items()})
            except peat.Error as error:
                code = error.code
            self.assertEqual(code, case["code"], case)
            wait_for(f"no document after {case}", lambda: not list(client.list("t")))

    def test_update_is_made_whole_or_refused(self):
        client, updates = self.client(self.node()), CASES["updates"]
        client.set_merge_rules("t", updates["rules"])
        for case in updates["cases"]:
            with self.subTest(case):
                client.put("t", "a", updates["document"])
                before = client.get("t", "a").json
                if "code" in case:
                    with self.assertRaisesRegex(peat.Error, f"^{case['code']}: .*{case['message']}"):
                        client.update("t", "a", **native(case["changes"]))
                else:
                    client.update("t", "a", **case["changes"])
                self.assertEqual(client.get("t", "a").json, case.get("json", before))

    def test_address_is_refused(self):
        for api in CASES["refused addresses"]:
            self.assert_refused("is not one of", peat.Client, api)

    def test_heartbeat_is_stored_or_refused(self):
        client = self.client(self.node())
        for case in self.cases("heartbeats"):
            agent = peat.Agent(client, "aurora", case["labels"])
            if "refused" in case:
                self.assert_refused(case["refused"], agent.heartbeat, native(case["state"]))
                continue
            agent.heartbeat(case["state"])
            stored = client.get("platforms", "aurora").value
            self.assertEqual(stored, {**case["stored"], "last_seen": stored["last_seen"]})

    def test_fleet_leaves_out_other_documents(self):
        client, case = self.client(self.node()), CASES["fleet"]
        for collection in ("platforms", "deployments"):
            client.write_many(peat.Put(collection, *document) for document in case[collection].items())
        fleet = client.fleet()
        self.assertEqual({one.name: [each["package"] for each in one.deployments] for one in fleet}, case["members"])
        self.assertTrue(all(member.age >= 0 for member in fleet))

    def test_commands_run_once(self):
        for case in self.cases("commands"):
            with self.subTest(case["name"]):
                self.run_commands(case)

    def run_commands(self, case):
        node, runs = self.node(), []
        client = self.client(node)
        client.write_many(peat.Put("commands", *command) for command in case["commands"].items())
        client.write_many(peat.Put("command_results", *result) for result in case["results"].items())

        def crash(size):
            raise ValueError("x" * size)

        handlers = {"echo": runs.append, "return": native, "crash": crash, "print": lambda size: "x" * size}
        for site in case["sites"]:
            with self.client(node) as own:
                agent = peat.Agent(own, "aurora", {"site": site})
                thread = threading.Thread(target=agent.commands, args=[{**handlers, "last": lambda _: None}])
                thread.start()
                client.wait_result("aurora", client.send_command("aurora", "last", ttl=60), timeout=60)
            thread.join()
        results = [result.value for result in client.list("command_results")]
        states = {result["command_id"]: result["state"] for result in results if len(result["command_id"]) == 1}
        self.assertEqual((runs, states), (case["runs"], case["states"]))

    def test_list_and_view_select_the_same(self):
        client = self.client(self.node())
        client.write_many(peat.Put("t", id, json.loads(text)) for id, text in CASES["documents"].items())
        for case in self.cases("lists"):
            with self.subTest(case):
                self.assertEqual(ids(client.list("t", **selection(case))), case["ids"])
                self.assertEqual(ids(next(client.view("t", **selection(case))).documents), case["ids"])
        for case in self.cases("refused lists"):
            for method in (client.list, client.view):
                self.assert_refused("", lambda method, case: next(method("t", **selection(case))), method, case)

    def test_list_is_refused_if_the_node_ignores_its_selection(self):
        page = {"documents": [{"docId": "a", "jsonData": "{}", "version": ""}]}
        with Script([page] * (len(CASES["lists"]) + 1)) as script:
            client = peat.Client(script.api)
            self.assertEqual(ids(client.list("t", limit=1)), ["a"])
            for case in self.cases("lists"):
                with self.assertRaisesRegex(peat.Error, "^UNIMPLEMENTED"):
                    next(client.list("t", **selection(case)))

    def test_watch_and_view_follow_a_query(self):
        node, case = self.node(), CASES["following"]
        client = self.client(node)
        watch = iter(client.watch("t", prefix=case["prefix"], query=query(case["query"]), connection_events=True))
        view = client.view("t", **selection(case))
        self.assertEqual([type(next(watch)), type(next(watch))], [peat.Connected, peat.SnapshotComplete])
        self.assertEqual(next(view), peat.ViewState([], True))
        for step in case["steps"]:
            if "merge" in step:
                client.merge("t", *step["merge"])
            elif "delete" in step:
                client.delete("t", step["delete"])
            else:
                getattr(node, step["node"])()
            if "event" in step:
                event = next(watch)
                kind = "unmatched" if getattr(event, "is_unmatched", False) else type(event).__name__.lower()
                self.assertEqual(f"{kind} {getattr(event, 'id', '')}".strip(), step["event"])
            if "view" in step:
                state = next(view)
                self.assertEqual((ids(state.documents), state.is_current), (step["view"], step["event"] != "lost"))
