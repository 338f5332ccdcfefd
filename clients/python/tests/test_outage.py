import json
import os
import subprocess
import unittest

import peat


class Outage(unittest.TestCase):
    def test_edits_of_both_sides_stay(self):
        command = [os.environ.get("PEAT_NODE_BINARY", "peat-node"), "dev", "--nodes=2", "--output=json"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as mesh:
            hub, ship = map(peat.Client, json.loads(mesh.stdout.readline())["nodes"])

            def links(line):
                print(line, file=mesh.stdin, flush=True)
                self.assertTrue(mesh.stdout.readline())

            links("cut")
            hub.merge("orders", "pump", {"state": "open"})
            ship.merge("orders", "pump", {"hours": 2})
            self.assertEqual(ship.get("orders", "pump").value, {"hours": 2})
            links("restore")
            self.assertEqual(ship.get("orders", "pump").value, {"hours": 2, "state": "open"})
