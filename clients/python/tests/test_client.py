"""Documents, watches and connections, against real nodes and a scripted one."""

import subprocess
import threading
from itertools import islice, takewhile
from unittest.mock import patch

import peat
from nodes import SILENCE, NodeTest, Script, wait_for


class KeyedLists(NodeTest):
    def test_elements_are_edited_by_their_keys(self):
        client = self.client(self.node())
        for rules in ({"items": peat.Keyed("id")}, {"items": peat.Keyed("part.sku")}, {"n": "counter"}):
            client.set_merge_rules("t", rules)
        config = client.sidecar.get_collection_config({"collection": "t"})["config"]
        self.assertEqual(config["mergeRules"][0]["key"], "/part/sku")
        with self.assertRaisesRegex(peat.Error, "needs the field"):
            client.set_merge_rules("t", {"items": peat.Keyed("")})
        client.put("t", "a", {"items": [{"part": {"sku": sku}} for sku in (17, "17", "oil")]})
        client.merge_element("t", "a", "items", 17, {"n": 1})
        edits = [peat.RemoveElement("t", "a", "items", "17"), peat.MergeElement("t", "a", "items", "tar", {"n": 2})]
        with self.assertRaisesRegex(peat.Error, "^FAILED_PRECONDITION: t/a: .*no element"):
            client.transaction(edits)
        client.write_many([peat.MergeElement("t", "a", "items", "17", {"n": 2}, only_changes=True)])
        client.remove_element("t", "a", "items", "oil", if_exists=True)
        items = [{"n": 1, "part": {"sku": 17}}, {"n": 2, "part": {"sku": "17"}}]
        self.assertEqual(client.get("t", "a").value, {"items": items})

    def test_earlier_release_gets_neither_rule_nor_edit(self):
        with Script([{"apiRevision": 2}] * 2) as script:
            client = peat.Client(script.api)
            with self.assertRaisesRegex(peat.Error, "^UNIMPLEMENTED: .*no keyed lists"):
                client.set_merge_rules("t", {"items": peat.Keyed("sku")})
            with self.assertRaisesRegex(peat.Error, "^UNIMPLEMENTED: .*no keyed lists"):
                client.remove_element("t", "a", "items", 17)
            self.assertEqual(script.requests, [{}, {}])


class Documents(NodeTest):
    def test_documents_are_merged_replaced_and_deleted(self):
        client = self.client(self.node())
        exact = {"big": 2**63 - 1, "odd": 2**53 + 1}
        client.put("tasks", "one", {"title": "Leak", **exact})
        client.merge("tasks", "one", {"title": None, "state": "öpen"})
        self.assertEqual(client.get("tasks", "one").value, {"state": "öpen", **exact})
        client.put("tasks", "two", {})
        self.assertEqual([(task.id, task.value) for task in client.list("tasks")][1:], [("two", {})])
        client.delete("tasks", "one")
        client.delete("tasks", "one")
        with self.assertRaises(peat.NotFound) as caught:
            client.get("tasks", "one")
        self.assertEqual(str(caught.exception), "NOT_FOUND: there is no document tasks/one")

    def test_write_happens_only_under_its_condition(self):
        client = self.client(self.node())
        version = client.put("tasks", "one", {"count": 1}, if_absent=True)
        self.assertEqual(client.get("tasks", "one").version, version)
        client.merge("tasks", "one", {"count": 2}, if_version=version)
        for write in (
            lambda: client.put("tasks", "one", {"count": 3}, if_absent=True),
            lambda: client.merge("tasks", "one", {"count": 3}, if_version=version),
            lambda: client.delete("tasks", "one", if_version=version),
        ):
            with self.assertRaisesRegex(peat.Aborted, "^ABORTED: precondition failed"):
                write()
        self.assertEqual(client.get("tasks", "one").value, {"count": 2})

    def test_document_expires(self):
        client = self.client(self.node())
        client.put("tasks", "one", {}, ttl=1)
        wait_for("the expiry", lambda: not list(client.list("tasks")))

    def test_write_waits_until_a_peer_has_stored_it(self):
        one = self.node()
        two = self.node("--peer", one.address)
        self.client(one, timeout=60).put("tasks", "one", {"here": True}, stored_by=1)
        self.assertEqual(self.client(two).get("tasks", "one").value, {"here": True})
        two.kill()
        # The node answers in the last tenth of the timeout.
        with self.assertRaisesRegex(peat.Error, "^DEADLINE_EXCEEDED: written, but only 0 of 1 peers"):
            self.client(one, timeout=15).merge("tasks", "one", {"here": False}, stored_by=1)

    def test_write_waits_for_a_volume(self):
        store = self.node()
        pod = self.node("--peer", store.address, "--ephemeral")
        self.client(pod, timeout=60).put("tasks", "one", {}, volumes_only=True)
        with self.assertRaisesRegex(peat.Error, "^DEADLINE_EXCEEDED: written, but only 0 of 1 peers"):
            self.client(store, timeout=15).put("tasks", "two", {}, volumes_only=True)

    def test_list_has_more_than_one_page(self):
        client = self.client(self.node())
        # A page has up to 3 MiB.
        ids = ["a", "b", "c", "d"]
        for id in ids:
            client.put("tasks", id, {"text": "x" * 2**20})
        self.assertEqual([task.id for task in client.list("tasks")], ids)

    def test_encrypted_document_is_an_error_only_when_it_is_read(self):
        node = self.node("--encryption-key", "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=")
        client = self.client(node)
        client.put("tasks", "one", {"secret": True})
        self.assertEqual(client.get("tasks", "one").value, {"secret": True})
        node.kill()
        node.flags = []
        node.start()
        with self.assertRaisesRegex(peat.Error, "tasks/one is encrypted"):
            print(next(client.list("tasks")).value)


class Connections(NodeTest):
    def test_client_works_over_a_unix_socket(self):
        client = peat.Client(f"unix://{self.node().socket}")
        client.put("tasks", "one", {})
        self.assertEqual(next(iter(client.watch("tasks"))).id, "one")

    def test_tls_authenticates_both_sides(self):
        folder = self.folder()
        ca, ca_key, cert, key, tokens = (str(folder / name) for name in ("ca", "ca-key", "cert", "key", "tokens"))
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        leaf = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=DNS:localhost"]
        for options in (
            ["-subj", "/CN=ca", "-keyout", ca_key, "-out", ca],
            ["-subj", "/CN=node", *leaf, "-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", cert],
        ):
            subprocess.run([*request, *options], check=True, capture_output=True)
        (folder / "tokens").write_text("# mine\none-0123456789abcdef\n")
        access = ["--api-auth", "all", "--api-token-file", tokens, "--api-tls-client-ca", ca]
        node = self.node(*access, "--api-tls-cert", cert, "--api-tls-key", key, "--files", "wanted")
        api = f"https://localhost:{node.port}"
        for options in ({"token_file": tokens}, {"cert": cert, "key": key}):
            client = peat.Client(api, ca=ca, **options)
            client.put("tasks", "one", {})
            client.put_file("one", bytes(2**20))
            self.assertEqual(b"".join(client.get_file("one")), bytes(2**20))
        with self.assertRaisesRegex(peat.Error, "^UNAUTHENTICATED"):
            peat.Client(api, ca=ca).put_file("one", bytes(2**26))
        with self.assertRaises(peat.Error) as caught:
            peat.Client(api, ca=ca).get("tasks", "one")
        self.assertEqual(caught.exception.code, "UNAUTHENTICATED")
        with self.assertRaisesRegex(peat.Error, "^UNAUTHENTICATED: .*CERTIFICATE_VERIFY_FAILED"):
            peat.Client(api, ca="/etc/ssl/certs/ca-certificates.crt", token_file=tokens).get("tasks", "one")
        # The file is read again for each call.
        client = peat.Client(api, ca=ca, token_file=tokens)
        (folder / "tokens").write_text("two-0123456789abcdef\n")
        with self.assertRaises(peat.Error):
            client.get("tasks", "one")

    def test_wrong_options_are_refused_at_once(self):
        tokens = self.folder() / "tokens"
        tokens.write_text("one-0123456789abcdef")
        for api in ("http://10.0.0.1:1", "http://localhost.example:1"):
            with self.assertRaisesRegex(peat.Error, "token_file: a token is not sent in clear text"):
                peat.Client(api, token_file=str(tokens))
        tokens.write_text("secret secret")
        with self.assertRaisesRegex(peat.Error, "token_file: .* valid token") as caught:
            peat.Client("http://[::1]:1", token_file=str(tokens))
        self.assertNotIn("secret", str(caught.exception))
        with self.assertRaisesRegex(peat.Error, "ca: needed with https://"):
            peat.Client("https://localhost:1")
        with self.assertRaisesRegex(peat.Error, "ca: /nowhere cannot be used"):
            peat.Client("https://localhost:1", ca="/nowhere")

    def test_call_waits_for_a_node_that_starts(self):
        node = self.node()
        client = self.client(node, timeout=60)
        node.kill()
        starter = threading.Timer(0.5, node.start)
        starter.start()
        client.put("tasks", "one", {}, if_absent=True)
        starter.join()
        node.kill()
        with self.assertRaisesRegex(peat.Unavailable, f"^UNAVAILABLE: no answer from {node.api}: .*refused"):
            self.client(node, timeout=0.3).get("tasks", "one")

    def test_update_and_write_with_a_condition_are_sent_once(self):
        with Script([None, None, None, {"results": [{}]}]) as script:
            client = peat.Client(script.api)
            with self.assertRaises(peat.Unavailable):
                client.put("tasks", "one", {}, if_absent=True)
            with self.assertRaises(peat.Unavailable):
                client.update("tasks", "one", increment={"count": 1})
            client.put("tasks", "one", {})
            self.assertEqual(len(script.requests), 4)


@patch("peat.watch.MAX_ALONE", 0.1)
class Watches(NodeTest):
    def test_watch_survives_restarts_and_a_replaced_store(self):
        node = self.node()
        client = self.client(node)
        client.put("tasks", "one", {"state": "open"})
        events = iter(client.watch("tasks"))
        self.assertEqual(next(events).value, {"state": "open"})
        self.assertIsInstance(next(events), peat.SnapshotComplete)
        node.kill()
        node.start()
        client.merge("tasks", "two", {"state": "new"})
        event = next(events)
        self.assertEqual((event.id, event.value), ("two", {"state": "new"}))
        node.kill()
        node.start(data="other")
        deletes = [peat.Deleted("tasks", id, token="") for id in ("one", "two")]
        self.assertEqual([next(events), next(events)], deletes)
        client.put("tasks", "two", {"state": "again"})
        self.assertEqual(next(events).value, {"state": "again"})
        client.delete("tasks", "two")
        self.assertIsInstance(next(events), peat.Deleted)

    def test_watch_continues_after_a_token(self):
        client = self.client(self.node())
        client.put("tasks", "one", {})
        *_, complete = islice(client.watch("tasks"), 2)
        client.put("tasks", "two", {})
        self.assertEqual(next(iter(client.watch("tasks", after=complete.token))).id, "two")
        # A token of another store.
        snapshot = takewhile(lambda event: not isinstance(event, peat.SnapshotComplete), client.watch(after="AAAA"))
        self.assertEqual({event.id for event in snapshot}, {"one", "two"})

    def test_watch_that_breaks_within_the_snapshot_begins_again(self):
        complete = {"snapshotComplete": True, "token": "t"}
        with Script([[upsert("one"), upsert("two")], [upsert("two"), complete]]) as script:
            events = iter(peat.Client(script.api).watch("tasks"))
            seen = [next(events) for _ in range(5)]
            self.assertEqual([getattr(event, "id", None) for event in seen], ["one", "two", "two", "one", None])
            self.assertIsInstance(seen[3], peat.Deleted)
            self.assertEqual([request["after"] for request in script.requests], ["", ""])

    def test_watch_resumes_when_the_connection_is_silent(self):
        with patch("peat.node.MAX_SILENCE", 0.2), Script([[upsert("one", "t"), SILENCE], [upsert("two")]]) as script:
            events = iter(peat.Client(script.api).watch("tasks"))
            self.assertEqual([next(events).id, next(events).id], ["one", "two"])
            self.assertEqual([request["after"] for request in script.requests], ["", "t"])

    def test_watch_ends_when_it_is_closed(self):
        node = self.node()
        client = self.client(node)
        watch = client.watch("tasks")
        is_current = threading.Event()
        reader = threading.Thread(target=lambda: [is_current.set() for _ in watch])
        reader.start()
        self.assertTrue(is_current.wait(60))
        watch.close()
        reader.join(5)
        self.assertFalse(reader.is_alive())
        other = client.watch("tasks")
        client.close()
        self.assertEqual(list(other) + list(client.watch("tasks")), [])

    def test_watch_logs_that_it_has_lost_the_node(self):
        with Script([None, None, [upsert("one")]]) as script, self.assertLogs("peat") as logs:
            next(iter(peat.Client(script.api).watch("tasks")))
        self.assertEqual(len(logs.output), 1)
        self.assertIn(f"no answer from {script.api}", logs.output[0])

    def test_watch_keeps_to_its_prefix_if_the_node_ignores_it(self):
        with Script([[upsert("one"), upsert("two")]]) as script:
            self.assertEqual(next(iter(peat.Client(script.api).watch("tasks", prefix="t"))).id, "two")

    def test_watch_that_has_worked_ends_only_if_refusals_last(self):
        refusal = {"error": {"code": "unauthenticated"}}
        answers = [[upsert("one"), refusal], [upsert("two"), refusal], [refusal]]
        with patch("peat.watch.MAX_REFUSALS", 2), Script(answers) as script:
            events = iter(peat.Client(script.api).watch("tasks"))
            self.assertEqual([next(events).id, next(events).id], ["one", "two"])
            with self.assertRaisesRegex(peat.Error, "^UNAUTHENTICATED"):
                next(events)

    def test_watch_reports_errors_that_stay(self):
        with self.assertRaisesRegex(peat.Error, "INVALID_ARGUMENT"):
            next(iter(self.client(self.node()).watch("a:b")))


def upsert(id, token=""):
    event = {"collection": "tasks", "docId": id, "changeType": "CHANGE_TYPE_UPSERT", "token": token}
    return {**event, "jsonData": "{}", "version": "", "written": ""}
