"""The client and the agent for asyncio."""

import asyncio
import inspect
import math
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, cast

from . import api as stubs
from .agent import Agent
from .client import POLL_INTERVAL, Client
from .documents import MAX_ITEMS
from .errors import Error
from .files import Content, FileInfo, FileProgress
from .fleet import Result
from .node import File
from .query import Query
from .threads import AsyncNode, Worker, iterate, pulled
from .watch import ConnectionEvent, Event

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Method(Protocol[P, T_co]):
    """A function in a class. Not every type checker binds a `Callable` there."""

    def __get__(self, instance: Any, owner: Any, /) -> Callable[P, T_co]: ...


def awaited(method: Callable[Concatenate[Any, P], T]) -> Method[P, Coroutine[Any, Any, T]]:
    """The asynchronous form of a blocking method."""

    async def call(self: Any, *args: P.args, **options: P.kwargs) -> T:
        return await self._threads.run(partial(method, self._blocking, *args, **options))

    return cast(Any, wraps(method)(call))


def iterated(method: Callable[Concatenate[Any, P], Iterable[T]], batch: int = 1) -> Method[P, AsyncGenerator[T, None]]:
    """The asynchronous form of a method whose result blocks while it is iterated."""

    def call(self: Any, *args: P.args, **options: P.kwargs) -> AsyncGenerator[T, None]:
        return iterate(method(self._blocking, *args, **options), batch)

    return cast(Any, wraps(method)(call))


class AsyncClient:
    """`Client` for asyncio, with the same arguments and methods. Cancelling a task ends its call or watch at once."""

    def __init__(
        self,
        api: str = "",
        *,
        ca: File = "",
        cert: File = "",
        key: File = "",
        token_file: File = "",
        timeout: float = 10,
    ) -> None:
        self._blocking = Client(api, ca=ca, cert=cert, key=key, token_file=token_file, timeout=timeout)
        self._threads = AsyncNode(self._blocking._node)
        self.node = stubs.AsyncNodeClient(self._threads)
        self.sidecar = stubs.AsyncPeatSidecarClient(self._threads)

    get = awaited(Client.get)
    get_many = awaited(Client.get_many)
    merge = awaited(Client.merge)
    put = awaited(Client.put)
    update = awaited(Client.update)
    merge_element = awaited(Client.merge_element)
    remove_element = awaited(Client.remove_element)
    delete = awaited(Client.delete)
    write_many = awaited(Client.write_many)
    transaction = awaited(Client.transaction)
    aggregate = awaited(Client.aggregate)
    unsent = iterated(Client.unsent, batch=MAX_ITEMS)
    set_merge_rules = awaited(Client.set_merge_rules)
    set_indexes = awaited(Client.set_indexes)
    conflicts = awaited(Client.conflicts)
    wait_first_sync = awaited(Client.wait_first_sync)
    sync_state = awaited(Client.sync_state)
    fleet = awaited(Client.fleet)
    send_command = awaited(Client.send_command)
    result = awaited(Client.result)
    list = iterated(Client.list, batch=MAX_ITEMS)
    view = iterated(Client.view)
    list_files = iterated(Client.list_files, batch=MAX_ITEMS)
    file_info = awaited(Client.file_info)
    delete_file = awaited(Client.delete_file)

    async def put_file(
        self,
        name: str,
        content: Content | AsyncIterable[bytes],
        *,
        content_type: str = "",
        priority: str = "",
        targets: Sequence[str] = (),
        ttl: float = 0,
        sha256: str = "",
    ) -> FileInfo:
        """See `Client.put_file`. `content` may also be an asynchronous iterable of bytes."""
        put = partial(self._blocking.put_file, content_type=content_type, priority=priority, targets=targets, ttl=ttl)
        if not isinstance(content, AsyncIterable):
            return await self._threads.run(partial(put, name, content, sha256=sha256))
        with pulled(cast(AsyncIterable[bytes], content)) as chunks:
            return await self._threads.run(partial(put, name, chunks, sha256=sha256))

    def get_file(
        self,
        name: str,
        *,
        offset: int = 0,
        length: int | None = None,
        sha256: str = "",
        progress: Callable[[FileProgress], object] | None = None,
        timeout: float = math.inf,
    ) -> AsyncGenerator[bytes, None]:
        """See `Client.get_file`. `progress` runs in the event loop."""
        report = partial(asyncio.get_running_loop().call_soon_threadsafe, progress) if progress else None
        get = partial(self._blocking.get_file, name, offset=offset, length=length, sha256=sha256)
        return iterate(get(progress=report, timeout=timeout))

    def watch(
        self,
        *collections: str,
        after: str = "",
        query: Query | Mapping[str, Any] | None = None,
        prefix: str = "",
        connection_events: bool = False,
    ) -> AsyncGenerator[Event | ConnectionEvent, None]:
        """See `Client.watch`."""
        watch = partial(self._blocking.watch, *collections, after=after, query=query, prefix=prefix)
        return iterate(watch(connection_events=connection_events))

    async def wait_result(self, agent: str, id: str, timeout: float) -> Result:
        """Waits until an agent has completed a command, or failed."""
        tries = self._blocking._final_result(agent, id, timeout)
        while not (result := await self._threads.run(partial(next, tries))):
            await asyncio.sleep(POLL_INTERVAL)
        return result

    def close(self) -> None:
        """Ends the watches and views of this client, and `AsyncAgent.commands`."""
        self._blocking.close()

    async def __aenter__(self) -> "AsyncClient":  # noqa: PYI034 - Python 3.10 has no Self
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class AsyncAgent:
    """`Agent` for asyncio."""

    def __init__(self, client: AsyncClient, name: str, labels: Mapping[str, str] | None = None) -> None:
        self._blocking = Agent(client._blocking, name, labels)
        self._threads = client._threads

    heartbeat = awaited(Agent.heartbeat)
    report_deployment = awaited(Agent.report_deployment)
    remove_deployment = awaited(Agent.remove_deployment)

    async def commands(self, handlers: Mapping[str, Callable[[Any], Any]]) -> None:
        """See `Agent.commands`. Handlers run in the event loop, and may be coroutine functions.

        Cancelling the task also cancels the present handler, whose command fails.
        """
        loop, is_cancelled = asyncio.get_running_loop(), False
        running: asyncio.Task[Any] | None = None

        async def handle(handler: Callable[[Any], Any], payload: Any) -> Any:
            nonlocal running
            running = asyncio.current_task()
            with suppress(asyncio.CancelledError):
                if not is_cancelled:
                    output = handler(payload)
                    return await output if inspect.isawaitable(output) else output
            raise Error("CANCELLED", "the agent stopped while it executed the command")

        def blocking(handler: Callable[[Any], Any], payload: Any) -> Any:
            return asyncio.run_coroutine_threadsafe(handle(handler, payload), loop).result()

        commands = self._blocking._command_loop({name: partial(blocking, each) for name, each in handlers.items()})
        worker = Worker()
        ended = asyncio.wrap_future(worker.submit(commands.run))
        worker.close()
        try:
            await asyncio.shield(ended)
        except asyncio.CancelledError:
            is_cancelled = True
            commands.stop()
            if running:
                running.cancel()
            # The result of the present command is still to be written.
            with suppress(Error):
                await ended
            raise
