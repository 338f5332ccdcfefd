"""Runs blocking calls on threads for asyncio. Cancelling a task closes the connection of its call."""

import asyncio
import threading
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import islice
from queue import SimpleQueue
from typing import Any, TypeVar

from .node import Node
from .scope import Scope

T = TypeVar("T")

# Calls of one client that are under way at a time. Further ones wait; streams do not count.
MAX_CALLS = 64


class AsyncNode:
    """`Node` for asyncio."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._threads = ThreadPoolExecutor(MAX_CALLS, "peat")

    async def run(self, work: Callable[[], T]) -> T:
        scope = Scope()
        try:
            return await asyncio.wrap_future(self._threads.submit(scope.run, work))
        finally:
            scope.cancel()

    async def call(self, path: str, request: Any, timeout: float | None = None) -> Any:
        return await self.run(partial(self._node.call, path, request, timeout))

    def stream(self, path: str, request: Any) -> AsyncGenerator[Any, None]:
        return iterate(self._node.stream(path, request))


class Worker:
    """A thread for work without a deadline. Unlike those of an executor, it does not keep the program from ending."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        threading.Thread(target=self._run, name="peat", daemon=True).start()

    def submit(self, work: Callable[[], T]) -> Future[T]:
        future: Future[T] = Future()
        # It can no longer be cancelled, so it accepts its result.
        future.set_running_or_notify_cancel()
        self._queue.put((work, future))
        return future

    def close(self) -> None:
        """Ends the thread after the work that it has."""
        self._queue.put(None)

    def _run(self) -> None:
        for work, future in iter(self._queue.get, None):
            try:
                future.set_result(work())
            except Exception as error:  # noqa: BLE001 - the future raises it
                future.set_exception(error)


@contextmanager
def pulled(source: AsyncIterable[T]) -> Generator[Iterable[T]]:
    """Lets a thread iterate over `source`. Leaving the block cancels that, so the thread does not wait forever."""
    loop, items, is_open = asyncio.get_running_loop(), aiter(source), True
    running: asyncio.Task[Any] | None = None

    async def step() -> list[T]:
        nonlocal running
        running = asyncio.current_task()
        if not is_open:
            raise asyncio.CancelledError
        async for item in items:
            return [item]
        return []

    def pull() -> Generator[T]:
        while fetched := asyncio.run_coroutine_threadsafe(step(), loop).result():
            yield from fetched

    try:
        yield pull()
    finally:
        is_open = False
        if running:
            running.cancel()


async def iterate(source: Iterable[T], batch: int = 1) -> AsyncGenerator[T, None]:
    """Yields the items of a generator, watch or view, which a thread of its own fetches `batch` at a time."""
    scope, thread = Scope(), Worker()
    items = (item for item in source)

    def fetch() -> list[T]:
        return [*islice(items, batch)]

    try:
        while fetched := await asyncio.wrap_future(thread.submit(lambda: scope.run(fetch))):
            for item in fetched:
                yield item
    finally:
        scope.cancel()
        # A watch has a scope of its own. A generator cannot be closed while the thread runs it.
        if isinstance(source, AbstractContextManager):
            source.__exit__(None, None, None)
        thread.submit(items.close)
        thread.close()
