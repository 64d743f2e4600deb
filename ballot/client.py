"""The client for the elections of a cluster.

It retries a command with the same id until it receives a reply. Retrying is safe: the election
carries out each command once, and answers every retry with the first reply.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import msgspec

import otp
from ballot.cluster.versions import EDITION, level_of, site_version, upgrade_first
from ballot.election import messages as m
from ballot.election.edition import needs_edition, with_edition
from ballot.election.method_rules import completed, ignored_problem
from ballot.election.projections import SUMMARY, Figures
from ballot.installation import CallAddress
from ballot.outages import Outage
from ballot.requests import (
    COMMANDS_MAX,
    COORDINATION,
    GROUP,
    MANAGER,
    CommandBatch,
    GetKnownRecords,
    GetLog,
    GetNodeInfo,
    GetOffice,
    GetOutcome,
    GetPresent,
    GetProjection,
    GetVoter,
    LogPart,
    NodeInfo,
    OfficeStatus,
    Outcome,
    Projected,
    VoterStatus,
    copy_address,
)
from ballot.timeouts import scaled
from otp.copies.copy_requests import (
    Changes,
    CopyStatus,
    GetChanges,
    GetCopy,
    ReadRecord,
    StartCopy,
)

ATTEMPT_SECONDS = scaled(2.0)
"""Timeout of one attempt; the next attempt uses another node."""
ATTEMPT_SECONDS_MAX = 4 * ATTEMPT_SECONDS
"""The timeout doubles up to this, each time that as many attempts have timed out as there are
nodes. One frozen node does not lengthen it."""
SLOW = "the cluster is slow or is not responding"
COMMAND_SECONDS_MAX = 60.0
"""Default timeout of a command, with all its retries."""
PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX = 0.002, 1.0
"""Pause before a retry. It doubles until it is 0.1 s, or a tenth of the time since the command."""
OUTAGE_SECONDS = 1.0
"""Of the requests that have failed for this long, only a few go on retrying: see `Outage`."""
WAKE_SECONDS_MAX = scaled(10.0)
"""How long the copy of a sleeping election may take to start and to answer."""
WAKE_PAUSE_SECONDS = 0.01
"""Pause before it is asked again. It then grows by a tenth each time."""

KEYS_SEEN_MAX = 10_000
"""Elections of which a client remembers the last position that it has seen."""
REQUESTS_BEFORE_LANE = 8
"""After so many requests for an election, the client opens a lane to its writer. The mailrooms
would only forward the requests."""
LANES_MAX = 64
"""Elections to whose writers a client is connected. Further ones get their requests by mailroom."""
REQUEST_BYTES_MAX = 1 << 20
"""Limit of the commands in one request; a larger command travels alone."""

RETRYABLE = (
    otp.CallTimeout,
    otp.Disconnected,
    otp.NodeDown,
    otp.NoProcess,
    otp.NotRunning,
    otp.Overloaded,
    otp.ServerDown,
)
"""Temporary errors: a process restarts, a node reconnects, or a queue is full."""


class CommandTimeout(otp.OtpError, TimeoutError):
    """Raised if a request receives no reply in time. It is a subclass of `TimeoutError`.

    The election may still have recorded the command. Send it again with the same `command_id` to
    find out. The attributes are `key`, `seconds` (the timeout) and `last` (the most recent error).
    """

    def __init__(self, *, key: str, seconds: float, last: str) -> None:
        self.key, self.seconds, self.last = key, seconds, last
        super().__init__(
            f"{key}: no reply within {seconds:g} s ({last}); the command may have been recorded, "
            "so retry it with the same id"
        )


T = TypeVar("T")
_encode = msgspec.msgpack.Encoder().encode


def new_id() -> bytes:
    """Returns a new random id for the `command_id` of a command."""
    return secrets.token_bytes(m.COMMAND_ID_BYTES)


class _Queue:
    """Commands for one election that are sent in one request."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []
        self.answers: list[asyncio.Future[Any]] = []
        self.seconds = ATTEMPT_SECONDS_MAX
        self._bytes = 0

    def add(self, encoded: bytes, answer: asyncio.Future[Any], seconds: float) -> None:
        """Adds a command that must have its answer within this time."""
        self.commands.append(encoded)
        self.answers.append(answer)
        self.seconds = min(self.seconds, seconds)
        self._bytes += len(encoded)

    def full_with(self, encoded: bytes) -> bool:
        """Whether this command must go into another request."""
        too_large = self._bytes + len(encoded) > REQUEST_BYTES_MAX
        return too_large or len(self.commands) >= COMMANDS_MAX


class Elections:
    """An asyncio client that sends commands to elections, through any node of the cluster.

    Use it in an `async with` block, or call `close` when you have finished. Any number of tasks can
    share one client.

    - `run_dirs`: the folders with the sockets of the nodes, usually `find_cluster().socket_dirs`.
      If one node does not reply, the client tries the next.
    - `token`: the officers' token. Without it, the only command that is accepted is a ballot.
    - `sites`: the URLs of the cluster's sites. Before the client sends a command that older
      versions cannot read, it checks the versions of these sites as well as those of the nodes.
    """

    def __init__(
        self, run_dirs: Sequence[str], *, token: str = "", sites: Iterable[str] = ()
    ) -> None:
        self._clients = [otp.AsyncClient(f"{path}/mailroom.sock") for path in run_dirs]
        self._names = [Path(path).name for path in run_dirs]
        self._token, self._sites = token, sorted({*sites})
        self._level = 0  # all nodes and sites have it: see `ballot.cluster.versions`
        self._node = 0  # the next one
        self._queues: dict[tuple[str, int], _Queue] = {}  # (key, node) -> commands of this turn
        self._seen: dict[str, int] = {}  # the last position that this client knows, by key
        self._lanes: dict[str, otp.AsyncLane] = {}  # to the writer, by key
        self._requests: dict[str, int] = {}  # since the last error, by key, until there is a lane
        self._calls: set[asyncio.Task[None]] = set()
        self._outages: WeakValueDictionary[tuple[str, str | None], Outage] = WeakValueDictionary()
        self._under_way = 0  # requests
        self._is_closed = False
        self.retries = 0

    async def __aenter__(self) -> Elections:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the client's connections. Leaving an `async with` block does this for you."""
        self._is_closed = True
        for key in list(self._lanes):
            self._disconnect(key)
        for client in self._clients:
            client.close()

    def _close_after_last(self) -> None:
        """Closes what a request has opened since `close`, such as one whose sibling has raised."""
        if self._is_closed and not (self._under_way or self._calls):
            self.close()

    async def command(
        self, command: m.Command, *, timeout: float = COMMAND_SECONDS_MAX
    ) -> m.Recorded | m.Refused:
        """Carries out a command exactly once, and returns the answer.

        The client retries while a node or the writer is unavailable, and raises `CommandTimeout` if
        there is still no reply after `timeout` seconds. Concurrent commands for the same election
        are sent together.

        A new election gets the rules of its method, except those that you have set. If its count
        would ignore one of your rules, it is refused as `bad_definition`.
        """
        if isinstance(command, m.CreateElection):
            given = command.definition
            definition = msgspec.structs.replace(given, contest=completed(given.contest))
            (definition,) = await self.in_newest_edition([definition], timeout=timeout)
            if problem := ignored_problem(definition):
                return m.Refused("bad_definition", f"{command.key}: {problem}")
            command = msgspec.structs.replace(command, definition=definition)
        return await self.send(command, timeout=timeout)

    async def in_newest_edition(
        self, questions: Sequence[m.Definition], *, timeout: float = COMMAND_SECONDS_MAX
    ) -> list[m.Definition]:
        """Returns the questions of a new vote with `edition`, if all nodes and sites can read it.

        A vote that would otherwise be miscounted always gets it, and so waits for their upgrade.
        """
        is_needed = any(needs_edition(each.contest) for each in questions)
        if is_needed or await self.check_versions(EDITION, timeout=timeout) is None:
            return [with_edition(each) for each in questions]
        return list(questions)

    async def send(
        self, command: m.Command, *, timeout: float = COMMAND_SECONDS_MAX
    ) -> m.Recorded | m.Refused:
        """Like `command`, but leaves a definition as it is. Use it for one that is complete."""
        if (refused := await self.check_versions(command, timeout=timeout)) is not None:
            return refused
        encoded = _encode(command)
        reply = await self._retry(command.key, partial(self._join, command.key, encoded), timeout)
        assert isinstance(reply, (m.Recorded, m.Refused))
        if isinstance(reply, m.Recorded):
            self._saw(command.key, reply.position)
        return reply

    async def check_versions(
        self, what: m.Command | m.Definition | str, *, timeout: float = COMMAND_SECONDS_MAX
    ) -> m.Refused | None:
        """Returns a refusal if a node or site is too old for a command, definition or event.

        The refusal lists them. Nodes and sites that do not answer are skipped, and must be upgraded
        before they start. Raises CommandTimeout if no node replies.
        """
        if (level := level_of(what)) <= self._level:
            return None
        nodes = sorted(await self._retry("", self._running, timeout))

        async def is_old(node: str) -> bool:
            with contextlib.suppress(*RETRYABLE, otp.WrongVersion):
                return (await self.node_info(node)).level < level
            return False

        async def is_old_site(url: str) -> bool:
            version = await site_version(CallAddress(url))
            return version is not None and version.level < level

        found = await asyncio.gather(*map(is_old, nodes), *map(is_old_site, self._sites))
        names = [*nodes, *(f"the site {url}" for url in self._sites)]
        if old := [name for name, each in zip(names, found, strict=True) if each]:
            return m.Refused("older_version", upgrade_first(old))
        self._level = max(self._level, level)
        return None

    async def outcome(
        self, key: str, *, count: bool = False, timeout: float = COMMAND_SECONDS_MAX
    ) -> Outcome | m.Refused:
        """Returns the current status of an election, as confirmed by its writer.

        The answer has the attributes `status`, a `Figures` object, and `result`, which is `None`
        unless you pass `count=True`. Counting is refused until the election has closed. In the
        result, `winners` contains the ids of the winners in the order of their election.
        """
        return await self._read(key, GetOutcome(key, count), Outcome, timeout)

    async def voter(
        self, key: str, code: str, *, timeout: float = COMMAND_SECONDS_MAX
    ) -> VoterStatus | m.Refused:
        """Returns the status of one voter in an election with personal links.

        The answer has the attributes `status` and `closes`, as in `Figures`, and `present`, which
        is the command id of the voter's current ballot, or empty if there is none. It never reveals
        the voter's choice. An unknown code is refused as `not_authorized`.
        """
        return await self._read(key, GetVoter(key, code), VoterStatus, timeout)

    async def office(
        self,
        key: str,
        codes: Sequence[bytes] = (),
        *,
        timeout: float = COMMAND_SECONDS_MAX,
    ) -> OfficeStatus | m.Refused:
        """Returns an officer's view of an election, including which of these codes have voted."""
        return await self._read(
            key, GetOffice(key, self._token, tuple(codes)), OfficeStatus, timeout
        )

    async def projection(
        self,
        key: str,
        name: str = SUMMARY,
        *,
        node: str | None = None,
        timeout: float = COMMAND_SECONDS_MAX,
        bytes_max: int = 0,
    ) -> Projected | m.Refused:
        """Returns the value of a projection.

        The answer has the attributes `value`, `position` (the last log entry that the value
        includes) and `stopped` (the error, if the projection has raised an exception). The value
        may lag behind the log, but is never older than anything this client has already seen.

        - `name`: the name of the plug-in's entry point. The default returns the fields of
          `Figures`, and an empty name lists the projections of all plug-ins.
        - `node`: read from the copy on this node, to keep load off the writer.
        - `bytes_max`: refuse a value that is larger than this. 0 means no limit.
        """
        request = GetProjection(key, name, self._seen.get(key, 0), bytes_max)
        reply = await self._read(key, request, Projected, timeout, node)
        if isinstance(reply, Projected):
            self._saw(key, reply.position)
        return reply

    async def _read(
        self, key: str, request: object, kind: type[T], timeout: float, node: str | None = None
    ) -> T | m.Refused:
        """Asks the writer, or the copy on `node`, until there is an answer."""

        async def attempt(through: int, seconds: float) -> Any:
            if node is None:
                return await self._ask(otp.Via(GROUP, key), request, through, seconds)
            try:
                return await self._ask(copy_address(key, node), request, through, seconds)
            except otp.NoProcess:
                if await self._sleeps_on(key, node, through, seconds):
                    await self._client(through).cast(f"{MANAGER}@{node}", StartCopy(key))
                raise

        reply = await self._retry(key, attempt, timeout, copy_on=node)
        assert isinstance(reply, (kind, m.Refused))
        return reply

    def _saw(self, key: str, position: int) -> None:
        if key not in self._seen and len(self._seen) >= KEYS_SEEN_MAX:
            oldest = next(iter(self._seen))
            self._disconnect(oldest)
            del self._seen[oldest]
        self._seen[key] = max(position, self._seen.get(key, 0))

    def _disconnect(self, key: str) -> None:
        """Forgets the writer of an election: the next requests find it again."""
        self._requests.pop(key, None)
        if (lane := self._lanes.pop(key, None)) is not None:
            lane.close()

    async def _ask(self, to: otp.Via | str, request: Any, node: int, seconds: float) -> Any:
        return await self._client(node).call(to, request, timeout=seconds)

    async def _ask_once(self, to: str, request: otp.Request[T]) -> T:
        """Makes one attempt, through the next node."""
        return await self._client(self._next_node()).call(to, request, timeout=ATTEMPT_SECONDS)

    async def _ask_copy(self, key: str, node: str, request: otp.Request[T], wake: bool) -> T:
        """Makes one attempt. With `wake`, it starts the copy of a sleeping election, and waits."""
        through, to = self._next_node(), copy_address(key, node)
        client = self._client(through)
        try:
            return await client.call(to, request, timeout=ATTEMPT_SECONDS)
        except otp.NoProcess, otp.ServerDown:  # the second: it has ended at this moment
            if not (wake and await self._sleeps_on(key, node, through, ATTEMPT_SECONDS)):
                raise
        pause, deadline = PAUSE_SECONDS_FIRST, time.monotonic() + WAKE_SECONDS_MAX
        while time.monotonic() < deadline:
            # Each time: a manager ignores it until it has noticed the end of the last process.
            await client.cast(f"{MANAGER}@{node}", StartCopy(key))
            await asyncio.sleep(pause)
            pause = min(2 * pause, max(WAKE_PAUSE_SECONDS, 1.1 * pause), PAUSE_SECONDS_MAX)
            with contextlib.suppress(otp.NoProcess, otp.ServerDown, otp.CallTimeout):
                answer = await client.call(to, request, timeout=ATTEMPT_SECONDS)
                if not isinstance(answer, m.Retry):
                    return answer
        return await client.call(to, request, timeout=ATTEMPT_SECONDS)

    async def _sleeps_on(self, key: str, node: str, through: int, seconds: float) -> bool:
        """Returns whether a node has a copy of a sleeping election.

        Its manager knows that without the record store, but a moment after the copy has ended.
        """
        from ballot.cluster.records import CoordinationError  # most programs never need it

        with contextlib.suppress(*RETRYABLE, CoordinationError):
            known = await self._ask(f"{MANAGER}@{node}", GetKnownRecords(), through, seconds)
            record = dict(known.records).get(key)
            if record is not None and record.asleep is None and node in record.members:
                record = await self._ask(COORDINATION, ReadRecord(key), through, seconds)
            return record is not None and record.asleep is not None and node in record.members
        return False

    async def _retry(
        self,
        key: str,
        attempt: Callable[[int, float], Awaitable[Any]],
        timeout: float,
        copy_on: str | None = None,
    ) -> Any:
        """Calls `attempt(node, seconds)` for one node after the other, until there is an answer.

        `copy_on` is the node whose copy must answer, unless that is the writer.
        """
        deadline = time.monotonic() + timeout
        pause = PAUSE_SECONDS_FIRST
        last = "not sent"
        reason_known = False
        seconds = ATTEMPT_SECONDS
        timeouts = 0
        too_far: set[int] = set()
        probing: Outage | None = None
        self._under_way += 1
        try:
            for node in itertools.count(self._node):
                remaining = deadline - time.monotonic()
                if remaining <= 0:
                    break
                try:
                    reply = await attempt(node, min(remaining, seconds))
                    if not isinstance(reply, m.Retry):
                        if self._outages and (outage := self._outages.pop((key, copy_on), None)):
                            outage.end()
                        return reply
                    last = reply.text
                    reason_known = True
                except otp.CallTimeout as error:
                    if not reason_known:  # the reason that an earlier attempt received says more
                        last = f"{SLOW}: {error}"
                    timeouts += 1
                    if timeouts % len(self._clients) == 0:
                        seconds = min(2 * seconds, ATTEMPT_SECONDS_MAX)
                except otp.WrongVersion:
                    too_far.add(node % len(self._clients))
                    if len(too_far) == len(self._clients):
                        raise
                    continue
                except RETRYABLE as error:
                    last = error.limit if isinstance(error, otp.Overloaded) else str(error)
                self._disconnect(key)
                self.retries += 1
                await asyncio.sleep(pause)
                waited = timeout - (deadline - time.monotonic())
                pause = min(pause * 2, max(0.1, waited / 10), PAUSE_SECONDS_MAX)
                if waited >= OUTAGE_SECONDS and probing is None:
                    outage = self._outages.setdefault((key, copy_on), Outage())
                    if await outage.wait(timeout - waited):
                        probing = outage
        finally:
            if probing is not None:
                probing.leave()
            self._under_way -= 1
            self._close_after_last()
        raise CommandTimeout(key=key, seconds=timeout, last=last)

    # ------------------------------------------------------------ commands that are sent together

    def _join(self, key: str, encoded: bytes, node: int, seconds: float) -> Awaitable[Any]:
        """Adds a command to the next request. Returns its answer."""
        place = key, node % len(self._clients)
        queue = self._queues.get(place)
        if queue is None or queue.full_with(encoded):
            queue = self._queues[place] = _Queue()
            task = asyncio.create_task(self._call(place, queue))  # runs after this turn
            self._calls.add(task)
            task.add_done_callback(self._call_ended)
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        queue.add(encoded, answer, seconds)
        return answer

    def _call_ended(self, task: asyncio.Task[None]) -> None:
        self._calls.discard(task)
        self._close_after_last()

    async def _call(self, place: tuple[str, int], queue: _Queue) -> None:
        if self._queues.get(place) is queue:
            del self._queues[place]
        self._node += 1  # the next commands use the next node
        key, node = place
        request = CommandBatch(key, tuple(map(msgspec.Raw, queue.commands)), self._token)
        lane = self._lanes.get(key)
        try:
            if lane is not None:
                replies = await lane.call(request, timeout=queue.seconds)
            else:
                replies = await self._ask(otp.Via(GROUP, key), request, node, queue.seconds)
        except Exception as error:  # also one that is not retryable: each caller gets it
            for answer in queue.answers:
                if not answer.done():
                    answer.set_exception(error)
            return
        for answer, reply in zip(queue.answers, replies, strict=True):
            if not answer.done():  # else its caller was cancelled
                answer.set_result(reply)
        if lane is None:
            self._requests[key] = requests = self._requests.get(key, 0) + 1
            if requests % REQUESTS_BEFORE_LANE == 0 and len(self._lanes) < LANES_MAX:
                await self._connect(key)

    async def _connect(self, key: str) -> None:
        """Opens a lane to the writer of an election, over the writer's node if possible."""
        with contextlib.suppress(*RETRYABLE, otp.WrongVersion):
            to, request = otp.Via(GROUP, key), GetCopy(key)
            writer = await self._ask(to, request, self._node, ATTEMPT_SECONDS)
            known = writer.node in self._names
            client = self._client(self._names.index(writer.node) if known else self._node)
            lane = await client.lane(copy_address(key, writer.node), timeout=ATTEMPT_SECONDS)
            if key in self._requests and key not in self._lanes:
                self._lanes[key] = lane
            else:  # there was an error meanwhile
                lane.close()

    async def copy(self, key: str, node: str, *, wake: bool = True) -> CopyStatus:
        """The status of one copy. Makes one attempt and raises like `otp.AsyncClient.call`.

        If the election sleeps, this copy starts first. Without `wake`, it raises `otp.NoProcess`.
        """
        return await self._ask_copy(key, node, GetCopy(key), wake)

    async def read_copy(
        self, key: str, node: str, name: str = SUMMARY, bytes_max: int = 0, *, wake: bool = True
    ) -> Projected | None:
        """A projection as one copy knows it, however late, or None. One attempt, as with `copy`.

        It names no position that it has seen: a copy that lacks it would ask the writer.
        """
        request = GetProjection(key, name, 0, bytes_max)
        answer = await self._ask_copy(key, node, request, wake)
        return answer if isinstance(answer, Projected) else None

    async def figures(self, key: str, node: str, *, wake: bool = True) -> Figures | None:
        """The public figures as one copy knows them, or None. One attempt, as with `copy`."""
        answer = await self.read_copy(key, node, wake=wake)
        return None if answer is None else msgspec.convert(answer.value, Figures)

    async def present(self, key: str, node: str, voter: bytes) -> bytes | None:
        """The id of the ballot of a voter that counts, as one copy knows it. Raises like `copy`.

        It is empty without a ballot, and None if the copy does not have the whole log now.
        """
        answer = await self._ask_copy(key, node, GetPresent(key, voter), wake=True)
        return answer.value if isinstance(answer, Projected) else None

    async def log_part(self, key: str, node: str, after: int) -> LogPart:
        """Committed log entries after a position, from one follower. Raises like `copy`."""
        return await self._ask_copy(key, node, GetLog(key, after), wake=True)

    async def changes(self, since: int, *, noticed: bool = True) -> Changes:
        """The records that changed after a version. Raises like `copy`.

        With `noticed`, only those that a node has noticed, which spares the record store.
        """
        return await self._ask_once(COORDINATION, GetChanges(since, noticed))

    async def node_info(self, node: str) -> NodeInfo:
        """Returns the version and the abilities of a node. Raises like `copy`."""
        return await self._ask_once(f"{MANAGER}@{node}", GetNodeInfo())

    async def running_nodes(self) -> frozenset[str]:
        """The names of the nodes that run, as one of them sees it. Raises like `copy`."""
        return await self._running(self._next_node(), ATTEMPT_SECONDS)

    async def _running(self, number: int, seconds: float) -> frozenset[str]:
        client = self._client(number)
        call = partial(client.call, timeout=seconds)
        others = await otp.aio.AsyncNames(call, client.send).nodes()
        return frozenset((*others, self._names[number % len(self._names)]))

    def _next_node(self) -> int:
        self._node += 1
        return self._node

    def _client(self, number: int) -> otp.AsyncClient:
        return self._clients[number % len(self._clients)]
