"""Executes the commands for an agent."""

import inspect
import json
import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from .client import Client
from .documents import Document, fields
from .errors import Aborted, Error, NotFound, Unavailable
from .fleet import COMMANDS, KEPT, RESULTS
from .node import pauses
from .values import encode, plain
from .watch import Deleted, Event, Follower, SnapshotComplete, Upserted

log = logging.getLogger("peat")

T = TypeVar("T")

# Values of `status` in a command, by the state of its result.
STATUS = {"EXECUTING": 2, "COMPLETED": 3, "FAILED": 4}
PENDING = 1
# Seconds after its expiry in which a command is still executed, because clocks differ.
CLOCK_ALLOWANCE = 5 * 60
# Seconds in which commands may arrive that were sent before the first one, such as after a time without connection.
GATHER_TIME = 0.05
MAX_TTL = 2**32 - 1
# Characters of an error that a result keeps.
MAX_REASON = 1000


@dataclass(frozen=True)
class Command:
    """A document of `commands`. Times are in seconds since the Unix epoch, 0 if there is none."""

    id: str
    written: str
    target: Any
    type: Any
    payload: Any
    status: int
    created_at: int
    expires_at: int


class CommandLoop:
    """See `Agent.commands`."""

    def __init__(
        self, client: Client, agent: str, labels: Mapping[str, str], handlers: Mapping[str, Callable[[Any], Any]]
    ) -> None:
        self._client = client
        self._agent = agent
        self._handlers = handlers
        self._targets = [agent, "*", *(f"label:{key}={value}" for key, value in labels.items())]
        pairs = [("agent_id", agent), *(("target_id", target) for target in self._targets)]
        clauses = [{"eq": {"field": field, "value": encode(value)}} for field, value in pairs]
        self._watch = client.watch(COMMANDS, RESULTS, query={"or": {"clauses": clauses}})
        self._is_stopped = False
        # The ids of the commands that the watch has.
        self._present: set[str] = set()
        # Those of them that are to be executed.
        self._waiting: dict[str, Command] = {}
        # Those of the results of this agent, by the id of the command. A command with a state is not executed again.
        self._states: dict[str, str] = {}
        # Commands that may have been deleted or interrupted, each with whether it was executing at the start.
        self._doubtful: dict[str, bool] = {}
        self._is_complete = False

    def run(self) -> None:
        follower = Follower(self._watch, self._observe)
        with self._watch:
            while True:
                with follower.changed:
                    follower.wait_for(lambda: self._is_complete and (self._doubtful or self._waiting))
                    if not follower.wait_for(lambda: self._doubtful, GATHER_TIME):
                        return
                    doubtful, self._doubtful = self._doubtful, {}
                    command = None if doubtful else self._take()
                for id, was_executing in doubtful.items():
                    self._clean_up(id, was_executing)
                if command:
                    self._execute(command)

    def stop(self) -> None:
        """Lets `run` return when the present command has ended."""
        self._is_stopped = True
        self._watch.close()

    def _observe(self, event: Event) -> None:
        match event:
            case Upserted() if event.collection == RESULTS and event.id.startswith(self._result_id("")):
                id = event.id.removeprefix(self._result_id(""))
                self._states[id] = fields(event).get("state", "")
                self._waiting.pop(id, None)
            case Upserted() if event.collection == COMMANDS:
                self._present.add(event.id)
                self._waiting.pop(event.id, None)
                command = parse(event, event.written)
                has_handler = isinstance(command.type, str) and command.type in self._handlers
                is_new = command.status <= PENDING and command.id not in self._states
                if command.target in self._targets and has_handler and is_new:
                    self._waiting[command.id] = command
            case Deleted() if event.collection == COMMANDS:
                self._present.discard(event.id)
                self._waiting.pop(event.id, None)
                # Without a token, the command is missing only on this node, which has lost its store.
                if event.token and event.id in self._states:
                    self._doubtful.setdefault(event.id, False)
            case SnapshotComplete():
                if event.partial:
                    # Reading this id fails if the node does not hold the commands of this agent.
                    self._doubtful[self._result_id("")] = False
                for id, state in self._states.items():
                    # After the first snapshot, this process is the one that executes.
                    if not self._is_complete and (state == "EXECUTING" or id not in self._present):
                        self._doubtful[id] = state == "EXECUTING"
                self._is_complete = True

    def _take(self) -> Command | None:
        """The oldest command that waits."""
        command = min(self._waiting.values(), key=lambda each: (each.created_at, each.written), default=None)
        if command:
            del self._waiting[command.id]
            self._states[command.id] = "EXECUTING"
        return command

    def _clean_up(self, id: str, was_executing: bool) -> None:
        """Deletes the result of a deleted command, and fails one that an earlier process has left executing.

        It asks the node, since the watch also lacks commands for labels that the agent had earlier.
        """
        [document] = self._insist(lambda: self._client.get_many(COMMANDS, [id]))
        if not document and id in self._states:
            self._insist(lambda: self._client.delete(RESULTS, self._result_id(id)))
        elif document and was_executing:
            self._set_result(parse(document), "FAILED", "the agent stopped while it executed the command")

    def _execute(self, command: Command) -> None:
        if not self._claim(command):
            return
        if 0 < command.expires_at < time.time() - CLOCK_ALLOWANCE:
            self._set_result(command, "FAILED", "expired before the agent received it")
            return
        self._insist(lambda: self._set_status(command, "EXECUTING"))
        try:
            output = self._handlers[command.type](json.loads(command.payload))
            if inspect.iscoroutine(output):
                output.close()
                raise TypeError("the handler is a coroutine function: use AsyncAgent")
            output = plain(output, ())
        except Exception as error:
            log.exception("command %s failed", command.id)
            self._set_result(command, "FAILED", f"{type(error).__name__}: {error}")
            return
        try:
            self._set_result(command, "COMPLETED", output=output)
        except Unavailable:
            raise
        except Error as error:
            # Such as an output that is too large.
            self._set_result(command, "FAILED", f"the node refuses the output: {error.message}")

    def _claim(self, command: Command) -> bool:
        """Creates the result. Returns False if there is one, so that the command is executed only once."""
        id, result, tries = self._result_id(command.id), self._result(command, "EXECUTING"), 0

        def create() -> None:
            nonlocal tries
            tries += 1
            self._client.put(RESULTS, id, result, if_absent=True)

        try:
            self._insist(create)
        except Aborted:
            # An earlier try may have stored the result, and its answer was lost.
            [stored] = self._insist(lambda: self._client.get_many(RESULTS, [id])) if tries > 1 else [None]
            return stored is not None and fields(stored) == result
        return True

    def _set_result(self, command: Command, state: str, reason: str = "", output: Any = None) -> None:
        result = self._result(command, state, reason[:MAX_REASON].encode(errors="replace").decode())
        if output is not None:
            result["output"] = output
        self._insist(lambda: self._client.put(RESULTS, self._result_id(command.id), result), output is None)
        self._insist(lambda: self._set_status(command, state))

    def _set_status(self, command: Command, state: str) -> None:
        """Writes the state also into a command that is for this agent alone, where its sender may look."""
        if command.target != self._agent:
            return
        # A write without it would cancel the expiry.
        ttl = min(max(command.expires_at + KEPT - int(time.time()), 1), MAX_TTL) if command.expires_at > 0 else 0
        try:
            # Without the condition, the write would bring back a command that was deleted meanwhile.
            version = self._client.get(COMMANDS, command.id).version
            self._client.merge(COMMANDS, command.id, {"status": STATUS[state]}, if_version=version, ttl=ttl)
        except NotFound:
            pass
        except Aborted:
            self._set_status(command, state)

    def _result(self, command: Command, state: str, reason: str = "") -> dict[str, Any]:
        ids = {"agent_id": self._agent, "command_id": command.id}
        return {**ids, "state": state, "reason": reason, "at": int(time.time())}

    def _result_id(self, command: str) -> str:
        return f"{self._agent}:{command}"

    def _insist(self, call: Callable[[], T], waits_for_space: bool = True) -> T:
        """Makes a call, however long the node is offline or its disk is full."""
        tries, has_failed = pauses(longest=10), False
        while True:
            try:
                return call()
            except Error as error:
                may_pass = isinstance(error, Unavailable) or (waits_for_space and error.code == "RESOURCE_EXHAUSTED")
                if not may_pass or self._client.is_closed or self._is_stopped:
                    raise
                if not has_failed:
                    log.warning("the agent cannot report, and keeps trying: %s", error)
            has_failed = True
            time.sleep(next(tries))


def parse(document: Document, written: str = "") -> Command:
    command = fields(document)
    numbers: list[Any] = [command.get(name) for name in ("status", "created_at", "expires_at")]
    status, created_at, expires_at = [int(each) if type(each) in (int, float) else 0 for each in numbers]
    target, kind, payload = command.get("target_id"), command.get("command_type"), command.get("payload_json")
    payload = "{}" if payload in (None, "") else payload
    return Command(document.id, written.rstrip("Z"), target, kind, payload, status, created_at, expires_at)
