"""Agents and hubs, against real nodes."""

import json
import subprocess
import sys
import threading
import time
from pathlib import Path

import peat
from nodes import SILENCE, NodeTest, Script, wait_for

README = Path(__file__).parent.parent / "README.md"
EXAMPLES = Path(__file__).parent.parent / "examples"


class Agents(NodeTest):
    def run_commands(self, client, handlers, name="aurora", labels=None):
        """Runs an agent until the client is closed."""
        thread = threading.Thread(target=peat.Agent(client, name, labels).commands, args=[handlers])
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(client.close)
        return thread

    def test_command_reaches_an_agent_of_another_node_and_its_result_returns(self):
        one = self.node()
        two = self.node("--peer", one.address)
        hub = self.client(one)
        self.run_commands(self.client(two), {"add": sum, "fail": lambda _: {}["x"]}, labels={"site": "harbour"})
        for target in ("aurora", "*", "label:site=harbour"):
            result = hub.wait_result("aurora", hub.send_command(target, "add", [1, 2], ttl=60), timeout=60)
            self.assertEqual(result, peat.Result("COMPLETED", "", 3))
        with self.assertLogs("peat"):
            failed = hub.send_command("aurora", "fail", ttl=0)
            result = hub.wait_result("aurora", failed, timeout=60)
        self.assertEqual(result, peat.Result("FAILED", "KeyError: 'x'", None))
        wait_for("the status", lambda: hub.get("commands", failed).value.get("status") == 4)
        hub.delete("commands", failed)
        wait_for("the result to go", lambda: failed not in results(hub))

    def test_agent_needs_a_node_that_holds_its_commands(self):
        one = self.node()
        hub, site = self.client(one), self.client(self.node("--peer", one.address, "--hold", "*:aurora"))
        self.run_commands(site, {"add": sum})
        for target in ("aurora", "*"):
            self.assertEqual(hub.wait_result("aurora", hub.send_command(target, "add", [1, 2], ttl=60), 60).output, 3)
        self.assertRegex(hub.send_command("borealis", "add", ttl=60), "^borealis:")
        with self.assertRaisesRegex(peat.Error, "does not hold `commands:borealis`"):
            peat.Agent(site, "borealis").commands({"add": sum})

    def test_agent_fails_when_its_node_holds_its_commands_no_longer(self):
        site = self.node("--peer", self.node().address, "--hold", "*:aurora,*:borealis")
        client = self.client(site)
        self.assertTrue(client.wait_first_sync(60))

        def hold_less():
            command = client.send_command("borealis", "add", [1], ttl=60)
            client.wait_result("borealis", command, 60)
            # The agent writes the status after the result.
            wait_for("the status", lambda: client.get("commands", command).value.get("status") == 3)
            site.kill()
            site.flags[-1] = "*:aurora"
            site.start()

        thread = threading.Thread(target=hold_less)
        thread.start()
        self.addCleanup(thread.join)
        with self.assertRaisesRegex(peat.Error, "does not hold `commands:borealis`"):
            peat.Agent(client, "borealis").commands({"add": sum})

    def test_fleet_has_every_agent_with_its_deployments(self):
        client = self.client(self.node())
        for name, version in (("aurora", "1"), ("borealis", "2")):
            agent = peat.Agent(client, name)
            agent.heartbeat({"version": version, "classification": ""})
            agent.report_deployment("podinfo", version=version, status="running")
            agent.report_deployment("podinfo", version="3", namespace_override="test")
            agent.report_deployment("old")
            agent.remove_deployment("old")
        client.put("platforms", "drone", {"platform_type": "drone"})
        client.put("deployments", "aurora:malformed", {"agent_id": "aurora", "package": 7})
        aurora, borealis = client.fleet()
        self.assertEqual((aurora.name, borealis.name), ("aurora", "borealis"))
        self.assertLess(aurora.age, 60)
        self.assertEqual(borealis.heartbeat.keys(), {"agent_id", "platform_type", "version", "last_seen"})
        self.assertEqual([each["version"] for each in aurora.deployments], ["1", "3"])
        self.assertEqual([each["version"] for each in borealis.deployments], ["2", "3"])

    def test_command_runs_once_over_restarts_of_agent_and_node(self):
        node = self.node()
        client = self.client(node)
        runs = []
        agent = self.client(node)
        thread = self.run_commands(agent, {"count": runs.append})
        first = client.send_command("aurora", "count", 1, ttl=60)
        client.wait_result("aurora", first, timeout=60)
        node.kill()
        node.start()
        second = client.send_command("aurora", "count", 2, ttl=60)
        client.wait_result("aurora", second, timeout=60)
        agent.close()
        thread.join()
        self.run_commands(self.client(node), {"count": runs.append})
        third = client.send_command("aurora", "count", 3, ttl=60)
        client.wait_result("aurora", third, timeout=60)
        self.assertEqual(runs, [1, 2, 3])

    def test_command_that_was_interrupted_has_failed(self):
        node = self.node()
        client = self.client(node)
        program = "import peat, time; peat.Agent(peat.Client(), 'aurora').commands({'wait': lambda _: time.sleep(999)})"
        process = subprocess.Popen([sys.executable, "-c", program], env={"PEAT_NODE_API": node.api})
        self.addCleanup(process.kill)
        command = client.send_command("aurora", "wait", ttl=60)
        wait_for("the start", lambda: command in results(client))
        process.kill()
        process.wait()
        self.assertEqual(client.result("aurora", command).state, "EXECUTING")
        self.run_commands(self.client(node), {"wait": lambda _: self.fail("ran again")})
        reason = "the agent stopped while it executed the command"
        self.assertEqual(client.wait_result("aurora", command, timeout=60), peat.Result("FAILED", reason, None))

    def test_repeated_claim_does_not_take_an_earlier_result_for_its_own(self):
        command = {"collection": "commands", "docId": "a", "changeType": "CHANGE_TYPE_UPSERT", "version": ""}
        command |= {"written": "", "jsonData": json.dumps({"target_id": "*", "command_type": "count"})}
        stored = {"results": [{"found": True, "jsonData": '{"state":"COMPLETED"}', "version": ""}]}
        aborted = {"results": [{"error": {"code": "ABORTED"}}]}
        with Script([[command, {"snapshotComplete": True}, SILENCE], None, aborted, stored]) as script:
            client, runs = self.client(script), []
            thread = self.run_commands(client, {"count": runs.append})
            wait_for("the claim to be read", lambda: len(script.requests) >= 4)
            client.close()
            thread.join()
        self.assertEqual(runs, [])

    def test_commands_run_in_order_and_not_after_their_expiry(self):
        client = self.client(self.node())
        now = int(time.time())
        for id, created_at, expires_at in (("a", now, 0), ("b", now - 9, now - 200), ("c", now - 999, now - 400)):
            command = {"target_id": "aurora", "command_type": "add", "payload_json": json.dumps(id)}
            client.put("commands", id, {**command, "created_at": created_at, "expires_at": expires_at})
        client.put("commands", "d", {"target_id": "aurora", "command_type": "other", "created_at": "yesterday"})
        client.put("commands", "e", {"target_id": "borealis", "command_type": "add"})
        runs = []
        self.run_commands(client, {"add": runs.append})
        client.wait_result("aurora", "a", timeout=60)
        self.assertEqual(runs, ["b", "a"])
        expired = peat.Result("FAILED", "expired before the agent received it", None)
        self.assertEqual(client.result("aurora", "c"), expired)
        self.assertEqual(results(client), ["a", "b", "c"])

    def test_output_that_is_too_large_fails_the_command(self):
        client = self.client(self.node())
        self.run_commands(client, {"print": lambda size: "x" * size})
        result = client.wait_result("aurora", client.send_command("aurora", "print", 2**21, ttl=60), timeout=60)
        self.assertEqual(result.state, "FAILED")
        self.assertIn("refuses the output", result.reason)


class Examples(NodeTest):
    def test_examples_of_the_readme_work(self):
        for example in EXAMPLES.iterdir():
            self.assertIn(f"```python\n{example.read_text()}```", README.read_text())
        environment = {"PEAT_NODE_API": self.node("--files", "wanted").api}

        def start(name):
            program = [sys.executable, EXAMPLES / name]
            process = subprocess.Popen(program, env=environment, stdout=subprocess.PIPE, text=True)
            self.addCleanup(process.stdout.close)
            self.addCleanup(process.wait)
            self.addCleanup(process.kill)
            return process.stdout

        self.assertIn("leak Leak on deck 2\n", start("first.py").readlines())
        self.assertEqual(start("keyed.py").read(), '{"items":[{"count":3,"sku":"rope"}]}\n')
        watch = start("watch.py")
        self.assertIn("Ann", watch.readline())
        self.assertIn("These are all tasks", watch.readline())
        self.assertEqual(start("view.py").readline(), "['Mast']\n")
        self.assertEqual(start("with_asyncio.py").read(), "aurora {'port': 'Oslo'}\n")
        self.assertEqual(start("counter.py").readlines()[-1], "{'count': 8, 'log': ['Ann took two']}\n")
        self.assertEqual(start("files.py").readlines()[-1], "b'depth 12 m'\n")
        agent = start("agent.py")
        wait_for("the heartbeat", peat.Client(environment["PEAT_NODE_API"]).fleet)
        seen, result = start("hub.py").readlines()
        self.assertIn("and runs ['podinfo']", seen)
        self.assertEqual(result, "COMPLETED {'restarted': 'radar'}\n")
        self.assertEqual(agent.readline(), "restarting radar\n")


def results(client):
    """The ids of the commands that `aurora` has begun."""
    return [document.id.removeprefix("aurora:") for document in client.list("command_results")]
