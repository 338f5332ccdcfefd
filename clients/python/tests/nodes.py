"""Runs nodes for the tests: real ones, and one that follows a script."""

import atexit
import contextlib
import json
import os
import random
import re
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import peat

BINARY = os.environ["PEAT_NODE_BINARY"]
MESH_KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="


def wait_for(what, condition):
    """Returns the first true value of `condition`."""
    end = time.monotonic() + 60
    while time.monotonic() < end:
        if value := condition():
            return value
        time.sleep(0.02)
    raise AssertionError(f"waited in vain for {what}")


# The sockets that reserve ports until this process ends.
RESERVATIONS = contextlib.ExitStack()
atexit.register(RESERVATIONS.close)


def spare_port():
    """A port that is free for TCP and UDP, and that no other socket gets while its node is stopped.

    The tests of all client libraries run side by side. Each reserves a port by holding the one that is 4,000 higher.
    """
    while True:
        port = random.SystemRandom().randrange(12_000, 16_000)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                RESERVATIONS.enter_context(socket.create_server(("127.0.0.1", port + 4000)))
                tcp.bind(("", port))
                udp.bind(("", port))
            except OSError:
                continue
        return port


class Node:
    """A node that keeps its port when it is started again."""

    def __init__(self, folder, *flags):
        self.folder = folder
        self.flags = ["--shared-key", MESH_KEY, *flags]
        self.socket = folder / "api.sock"
        self.port = spare_port()
        self.start()

    def start(self, data="data"):
        log = self.folder / "log"
        listen = ["--listen", f"tcp://127.0.0.1:{self.port}", "--listen", f"unix://{self.socket}"]
        flags = ["--data-dir", self.folder / data, *listen, "--iroh-udp-port", str(self.port), *self.flags]
        with log.open("w") as output:
            self.process = subprocess.Popen([BINARY, *flags], stdout=output, stderr=output, env={})

        def find(pattern):
            try:
                return wait_for(pattern, lambda: re.search(pattern, log.read_text()))[1]
            except AssertionError as error:
                status = self.process.poll()
                self.kill()
                raise AssertionError(f"{error}; exit status {status}; log:\n{log.read_text()}") from None

        find(r"(accepts connections of peers)")
        self.address = find(r"endpoint=(\w+)") + f"@127.0.0.1:{self.port}"
        self.api = f"http://127.0.0.1:{self.port}"

    def kill(self):
        self.process.kill()
        self.process.wait()


class NodeTest(unittest.TestCase):
    def folder(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        return Path(folder.name)

    def node(self, *flags):
        node = Node(self.folder(), *flags)
        self.addCleanup(node.kill)
        return node

    def client(self, node, **options):
        client = peat.Client(node.api, **options)
        self.addCleanup(client.close)
        return client


# Keeps the connection of a `Script` open.
SILENCE = object()


class Script:
    """A server that answers each request with the next of `answers`: a message, lines of a stream, or nothing."""

    def __init__(self, answers):
        self.requests = requests = []
        # Set when a client has closed a silent connection.
        self.closed = closed = threading.Event()
        remaining = iter(answers)

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                requests.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
                answer = next(remaining)
                if answer is not None:
                    self.send_response(200)
                    self.end_headers()
                    for line in answer if isinstance(answer, list) else [answer]:
                        if line is SILENCE:
                            self.rfile.read(1)
                            closed.set()
                        else:
                            self.wfile.write(json.dumps(line).encode() + b"\n")

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.api = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=[0.01]).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()
