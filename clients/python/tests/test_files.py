"""Files, against real nodes."""

import asyncio
import hashlib
import io
import itertools
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import peat
from nodes import NodeTest, wait_for

WANTED = ("--files", "wanted")


def read(client, name, **options):
    return b"".join(client.get_file(name, **options))


class Files(NodeTest):
    def fails(self, code):
        return self.assertRaisesRegex(peat.Error, f"^{code}")

    def test_file_is_fetched_from_another_node(self):
        one = self.node(*WANTED)
        two = self.node(*WANTED, "--peer", one.address)
        client, content = peat.Client(f"unix://{two.socket}"), os.urandom(2**20)
        sha256 = hashlib.sha256(content).hexdigest()
        options = {"content_type": "image/png", "priority": "low", "targets": ["a", "b"], "sha256": sha256}
        self.client(one).put_file("chart", content, ttl=3600, **options)
        wait_for("the description", lambda: list(client.list_files()))
        wanted = peat.FileInfo("elsewhere", 0, 2**20, name="chart", unconfirmed=False, **options)
        self.assertEqual(client.file_info("chart"), wanted)

        one.kill()
        with self.assertRaisesRegex(peat.Unavailable, "^DEADLINE_EXCEEDED"):
            read(client, "chart", timeout=0.2)
        seen = []

        def progress(each):
            seen.append(each)
            if len(seen) == 1:
                one.start()

        self.assertEqual(read(client, "chart", progress=progress, timeout=60), content)
        self.assertEqual((seen[0].bytes_here, seen[-1]), (0, peat.FileProgress("here", 2**20, 2**20)))
        self.assertEqual(read(client, "chart", offset=5, length=7, sha256=sha256), content[5:12])
        self.assertEqual(read(client, "chart", offset=2**20), b"")
        with self.fails("OUT_OF_RANGE"):
            read(client, "chart", offset=2**20 + 1)

    def test_files_are_listed_and_deleted_by_any_name(self):
        client, source = self.client(self.node(*WANTED)), self.folder() / "source"
        source.write_bytes(b"ab")
        contents = {"a/%2e%2e/100%?#": source, "a/Ærø +&=\\🚢": io.BytesIO(b"ab"), "b": [b"a", b"", b"b"]}
        for name, content in contents.items():
            client.put_file(name, content)
            self.assertEqual((read(client, name), client.file_info(name).name), (b"ab", name))
        client.put_file("empty", b"")
        self.assertEqual(read(client, "empty"), b"")
        for name in ("", "/b", "b/", "a//b", "a/../b", "./b", "a\nb", "\ud800", "ø" * 513):
            with self.fails("INVALID_ARGUMENT: file name"):
                client.delete_file(name)
        # A page has up to 1,000 files.
        with ThreadPoolExecutor(16) as threads:
            list(threads.map(lambda index: client.put_file(f"a/{index}", b""), range(1000)))
        self.assertEqual(len(list(client.list_files("a/"))), 1002)
        client.delete_file("b")
        for call in (lambda: client.file_info("a"), lambda: read(client, "b"), lambda: client.delete_file("b")):
            self.assertRaises(peat.NotFound, call)

    def test_put_that_fails_stores_nothing(self):
        def broken():
            yield b"a"
            raise OSError("unplugged")

        client = self.client(self.node(*WANTED))
        for content in (broken(), self.folder() / "missing"):
            with self.fails("INVALID_ARGUMENT: content"):
                client.put_file("a", content)
        for options in ({"sha256": "0" * 64}, {"content_type": "a\nb"}, {"ttl": -1}):
            with self.fails("INVALID_ARGUMENT"):
                client.put_file("a", b"a", **options)
        self.assertEqual(list(client.list_files()), [])
        with self.fails("FAILED_PRECONDITION"):
            self.client(self.node("--files", "none")).put_file("a", itertools.repeat(bytes(2**16)))

    def test_get_continues_after_a_restart_unless_the_file_was_replaced(self):
        node = self.node(*WANTED)
        # More than the buffers of a connection hold.
        client, content = self.client(node), os.urandom(24 * 2**20)
        client.put_file("a", content)
        continued, replaced = client.get_file("a", offset=3), client.get_file("a")
        first, _ = next(continued), next(replaced)
        node.kill()
        node.start()
        self.assertTrue(first + b"".join(continued) == content[3:])
        client.put_file("a", b"new")
        self.assertRaises(peat.Aborted, list, replaced)

    def test_async_client_streams_and_reports_progress_in_its_loop(self):
        async def content():
            yield b"a"
            yield b"b"

        async def main(client):
            threads = []
            await client.put_file("a", content())
            chunks = client.get_file("a", progress=lambda _: threads.append(threading.current_thread()))
            self.assertEqual([chunk async for chunk in chunks], [b"ab"])
            self.assertEqual(threads, [threading.current_thread()])
            self.assertEqual([file async for file in client.list_files()], [await client.file_info("a")])
            await client.delete_file("a")

        asyncio.run(main(peat.AsyncClient(self.node(*WANTED).api)))
