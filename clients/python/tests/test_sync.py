"""New nodes, and nodes that were apart."""

import asyncio
import threading
from datetime import datetime, timezone

import peat
from nodes import NodeTest, Script, wait_for


class Parts(NodeTest):
    def test_node_that_holds_less_says_so(self):
        site = self.node("--peer", self.node().address)
        client = self.client(site)
        self.assertTrue(client.wait_first_sync(60))
        for id in ("aurora:1", "borealis:1"):
            client.put("logs", id, {})
        with client.watch("logs") as watch, client.view("logs") as view:
            events = (event for event in watch if not isinstance(event, peat.Upserted))
            self.assertEqual((next(events).partial, next(view).is_partial), (False, False))
            site.kill()
            site.flags += ["--hold", "*:aurora"]
            site.start()
            self.assertEqual(next(events), peat.Deleted("logs", "borealis:1", "", partial=True))
            self.assertTrue(next(events).partial)
            state = next(state for state in view if state.is_partial)
            self.assertEqual([each.id for each in state.documents], ["aurora:1"])
        peat.query.has_warned_of_part.clear()
        with self.assertLogs("peat") as logs:
            self.assertEqual([len([*client.list("logs")]) for _ in range(2)], [1, 1])
        self.assertEqual(sum("is a partial replica" in line for line in logs.output), 1)
        wait_for("a covering peer", lambda: client.sync_state().is_covered)
        self.assertEqual(client.sync_state().hold, ("*:aurora",))


class Sync(NodeTest):
    def pair(self):
        """Two nodes that have had their first sync."""
        one = self.node("--node-id", "harbour")
        two = self.node("--peer", one.address)
        self.assertTrue(self.client(one).wait_first_sync(60) and self.client(two).wait_first_sync(60))
        return one, two

    def test_default_of_a_new_node_loses_and_the_state_shows_what_is_unsent(self):
        one, two = self.pair()
        first, second = self.client(one), self.client(two)
        first.put("t", "a", {"limit": 20})
        self.assertEqual(first.put("t", "a", {"limit": 10}, as_default=True), "")
        two.kill()
        one.kill()
        two.start(data="empty")
        self.assertFalse(second.wait_first_sync(0.1))
        versions = second.write_many(peat.Put("t", id, {"limit": 10}, as_default=True) for id in "aab")
        self.assertEqual([*map(bool, versions)], [True, False, True])
        state = wait_for("unsent writes", lambda: (state := second.sync_state()).unsent == 2 and state)
        self.assertTrue(state.first_sync == "WAITING" and 0 < state.unsent_age < 600, state)
        self.assertFalse(state.peers[0].is_up_to_date)
        self.assertEqual((state.unsent_reason, state.not_at_hub), ("OFFLINE", None))
        one.start()
        self.assertTrue(second.wait_first_sync(60))
        self.assertEqual([each.value["limit"] for each in second.list("t")], [20, 10])
        state = wait_for("the peer", lambda: (state := second.sync_state()).peers[0].is_up_to_date and state)
        self.assertEqual(
            (state.first_sync, state.peers[0].name, state.peers[0].is_connected), ("DONE", "harbour", True)
        )
        self.assertLess(abs(datetime.now(timezone.utc) - state.peers[0].last_seen).total_seconds(), 600)

    def test_watch_on_a_new_node_reports_only_what_the_mesh_lacks_as_deleted(self):
        one, two = self.pair()
        first, second = self.client(one), self.client(two, timeout=60)
        second.put("t", "kept", {}, stored_by=1)
        first.sidecar.stop_sync()
        second.put("t", "lost", {})
        events = iter(second.watch("t"))
        self.assertIsInstance([next(events) for _ in range(3)][-1], peat.SnapshotComplete)
        two.kill()
        two.start(data="empty")
        for id in ("new", "newer"):
            second.put("t", id, {})
            event = next(events)
            self.assertEqual((type(event), event.id, event.token), (peat.Upserted, id, ""))
        first.sidecar.start_sync()
        self.assertEqual(next(event.id for event in events if isinstance(event, peat.Deleted)), "lost")
        second.put("t", "last", {})
        event = next(events)
        self.assertTrue(event.id == "last" and event.token, event)

    def test_agent_on_a_new_node_executes_no_command_again(self):
        one, two = self.pair()
        first, second, runs = self.client(one), self.client(two), []
        two.kill()
        first.sidecar.stop_sync()
        for id in "abc":
            first.send_command("*", "count", id, ttl=600, id=id)
        for id in "ab":
            first.put("command_results", f"aurora:{id}", {"agent_id": "aurora", "command_id": id, "state": "COMPLETED"})
        two.start(data="empty")
        agent = threading.Thread(target=peat.Agent(second, "aurora").commands, args=[{"count": runs.append}])
        agent.start()
        first.sidecar.start_sync()
        first.wait_result("aurora", "c", timeout=60)
        second.close()
        agent.join()
        self.assertEqual(runs, ["c"])

    def test_increments_and_appends_add_up_and_conflicts_are_read(self):
        one, two = self.pair()
        first, second = self.client(one, timeout=60), self.client(two)
        first.set_merge_rules("t", {"count": "counter"})
        first.put("t", "a", {"count": 10, "by": "", "note": ""}, stored_by=1)
        wait_for("the rule", lambda: "config" in second.sidecar.get_collection_config({"collection": "t"}))
        first.sidecar.stop_sync()
        first.update("t", "a", merge={"by": "Ann", "note": None}, increment={"count": -2}, append={"log": "Ann"})
        edits = [peat.Update("t", "a", increment={"count": -3}, append={"log": "Bo"})]
        second.write_many([*edits, peat.Merge("t", "a", {"by": "Bo", "note": "wet"})])
        first.sidecar.start_sync()
        lost = wait_for("conflicts", lambda: len(lost := first.conflicts("t", "a")) == 2 and lost)
        self.assertEqual(
            [(each.path, each.json, each.value) for each in lost], [("/by", '"Ann"', "Ann"), ("/note", None, None)]
        )
        self.assertTrue(lost[0].written and lost[0].endpoint_id_prefix == one.address[:10], lost)
        value = first.get("t", "a").value
        self.assertEqual((value["count"], sorted(value["log"])), (5, ["Ann", "Bo"]))
        with self.assertRaises(peat.NotFound):
            first.conflicts("t", "none")

    def test_merge_rules_keep_the_rest_of_the_policy(self):
        client = self.client(self.node())
        client.sidecar.set_collection_config(
            {"config": {"collection": "t", "deletionPolicy": "DELETION_POLICY_IMMUTABLE"}}
        )
        for collection in ("t", "alerts", "other"):
            before = client.sidecar.get_collection_config({"collection": collection})
            client.set_merge_rules(collection, {"at": "whole"})
            after = client.sidecar.get_collection_config({"collection": collection})
            self.assertEqual(after["effective"], before["effective"])
            self.assertEqual(after["config"]["mergeRules"], [{"path": "/at", "kind": "MERGE_RULE_KIND_WHOLE"}])
        with self.assertRaisesRegex(peat.Error, "^INVALID_ARGUMENT: at: sum is not one of the rules"):
            client.set_merge_rules("t", {"at": "sum"})

    def test_sync_state_has_the_writes_that_the_hub_lacks(self):
        refused = {"documents": "3", "oldest": "2020-01-01T00:00:00Z", "reason": "UNSENT_REASON_REFUSED_BY_POLICY"}
        with Script([{"firstSync": "FIRST_SYNC_DONE", "notAtHub": each} for each in (refused, {})]) as script:
            client = peat.Client(script.api)
            hub = client.sync_state().not_at_hub
            self.assertEqual((hub.documents, hub.age > 3600, hub.reason), (3, True, "REFUSED_BY_POLICY"))
            self.assertEqual(client.sync_state().not_at_hub, peat.NotAtHub(0, 0, None))

    def test_node_of_an_earlier_release_is_not_taken_for_a_newer_one(self):
        with Script([{}] * 5) as script:
            client = peat.Client(script.api)
            watch = client.watch("t", query=peat.field("lines.*.part").exists())
            for call in (client.sync_state, lambda: client.set_merge_rules("t", {"at": "whole"}), lambda: [*watch]):
                with self.assertRaisesRegex(peat.Error, "^UNIMPLEMENTED"):
                    call()

    def test_only_a_query_with_a_wildcard_has_an_option_that_earlier_releases_refuse(self):
        with Script([{}] * 2) as script:
            for name in ("lines.*.part", "lines.part"):
                [*peat.Client(script.api).list("t", query=~peat.field(name).eq("*") & peat.field("a").exists())]
            self.assertEqual([request.get("onlyConflicts") for request in script.requests], [False, None])

    def test_wait_for_the_first_sync_is_cancelled_with_its_task(self):
        async def main(client):
            self.assertEqual((await client.sync_state()).first_sync, "ALONE")
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(client.wait_first_sync(3600), 0.1)

        client = peat.AsyncClient(self.node().api)
        asyncio.run(main(client))
        # Returns when the thread of the call has ended.
        client._threads._threads.shutdown()


class Intent(NodeTest):
    def test_transaction_makes_all_edits_or_none(self):
        client = self.client(self.node())
        client.set_merge_rules("stock", {"count": "counter"})
        client.put("stock", "oil", {"count": 10}, ttl=600)
        take = peat.Update("stock", "oil", increment={"count": -3}, keep_ttl=True)
        with self.assertRaisesRegex(peat.Aborted, "orders/1: .*does not exist"):
            client.transaction([take, peat.Merge("orders", "1", {"oil": 3}, if_exists=True)])
        self.assertEqual(len(client.transaction([take, peat.Put("orders", "1", {"oil": 3}, if_absent=True)])), 2)
        self.assertEqual(client.get("stock", "oil").value, {"count": 7})
        [stock] = client.node.read({"documents": [{"collection": "stock", "docId": "oil"}]})["results"]
        self.assertIn("ttlSecs", stock)
        self.assertEqual([*client.unsent("orders")], [("orders", "1")])
        version = client.get("orders", "1").version
        self.assertEqual(client.merge("orders", "1", {"oil": 3}, only_changes=True), version)
        self.assertNotEqual(client.merge("orders", "1", {"oil": 3}), version)

    def test_rules_are_removed_only_on_request(self):
        client = self.client(self.node())
        for rules in ({"a": "set", "b": "counter"}, {"a": "set"}, {"c": "whole", "a": None}):
            client.set_merge_rules("t", rules)
        config = client.sidecar.get_collection_config({"collection": "t"})["config"]
        self.assertEqual([rule["path"] for rule in config["mergeRules"]], ["/b", "/c"])

    def test_queries_reach_into_lines_ignore_case_and_add_up(self):
        client = self.client(self.node())
        client.put("t", "1", {"ship": "Borea", "lines": [{"n": 1}, {"n": 2.5}]})
        client.put("t", "2", {"ship": "aurora", "lines": {"x": {"n": 2}}})
        found = client.list("t", query=peat.field("lines.*.n").ge(2), order_by="ship", ignore_case=True)
        self.assertEqual([document.id for document in found], ["2", "1"])
        self.assertEqual([*client.list("t", only_conflicts=True)], [])
        groups = client.aggregate("t", sum=["lines.*.n"], group_by="ship")
        self.assertEqual(groups, [peat.Group("Borea", 1, {"lines.*.n": 3.5}), peat.Group("aurora", 1, {"lines.*.n": 2})])
        with client.watch("t") as watch:
            events = iter(watch)
            self.assertEqual([next(events).is_local for _ in range(2)], [None, None])
            next(events)
            client.merge("t", "1", {"seen": True})
            self.assertTrue(next(events).is_local)
