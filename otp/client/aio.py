"""The asyncio API: otp.aio.

`import otp` does not import this module, and neither do the processes of a node: asyncio takes time
and memory.
"""

from __future__ import annotations

import asyncio
import functools
import os
import threading
import time
from collections.abc import (
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Sequence,
)
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, suppress
from contextvars import copy_context
from typing import Any, Concatenate, TypeVar, overload

from otp.client.aio_tasks import AsyncTask, AsyncTasks
from otp.client.async_client import AsyncClient, AsyncLane
from otp.client.client import forked
from otp.client.node import Node
from otp.client.nodes.control_connection import CONTROL_SECONDS_MAX, cancelled
from otp.client.nodes.expect import EXPECT_SECONDS, Expected, ExpectedNone, Wanted
from otp.client.nodes.run_dir import socket_in
from otp.client.start import StartedNode, launch
from otp.core.messages import NODE, Address, ClassInsteadOfMessage, Pid, Request
from otp.core.reports import Report
from otp.core.requests import ChildInfo, KeysOf, Lookup, Members, Nodes, WhichGroups, whereis
from otp.spec.tree import Supervisor
from otp.worker.registry import decode_entries
from otp.worker.sys import GetState
from otp.worker.task import SUPERVISOR

Ask = Callable[[str, Any], Awaitable[Any]]


class AsyncGroups:
    """The process groups of a node: `node.pg`."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    async def members(self, group: str) -> list[Pid]:
        """Returns all members of a group. Members on this node come first."""
        return [Pid(pid) for pid in await self._ask(NODE, Members(group))]

    async def local_members(self, group: str) -> list[Pid]:
        """Returns the members of a group on this node."""
        return [Pid(pid) for pid in await self._ask(NODE, Members(group, local=True))]

    async def which_groups(self) -> list[str]:
        """Returns the names of all groups with at least one member."""
        groups: list[str] = await self._ask(NODE, WhichGroups())
        return groups


class AsyncNames:
    """Finds processes by name or key, for an AsyncNode."""

    def __init__(self, ask: Ask, send: Ask) -> None:
        self._ask, self._send = ask, send

    async def whereis(self, name: str) -> Pid | None:
        """Returns the pid of a path or name ("counter", "counter@b"), or None. Raises NodeDown."""
        pid: Pid | None = await self._ask(*whereis(name))
        return pid

    async def nodes(self) -> list[str]:
        """Returns the names of the other nodes that are connected now."""
        names: list[str] = await self._ask(NODE, Nodes())
        return names

    async def lookup(self, registry: str, key: str) -> list[tuple[Pid, Any]]:
        """Returns (pid, value) of each process with this key, in the order of registration."""
        return decode_entries(await self._ask(NODE, Lookup(registry, key)))

    async def registered_keys(self, registry: str, pid: str) -> list[str]:
        """Returns the keys of a process in a registry."""
        keys: list[str] = await self._ask(NODE, KeysOf(registry, pid))
        return keys

    async def dispatch(self, registry: str, key: str, message: Any) -> int:
        """Sends a message to each process with this key. Returns the number of processes."""
        entries = await self._ask(NODE, Lookup(registry, key))
        for entry in entries:
            await self._send(entry.pid, message)
        return len(entries)


R = TypeVar("R")
T = TypeVar("T")
Reported = TypeVar("Reported", bound=Report)

CANCEL_SECONDS_MAX = 0.2
"""The longest delay until a cancelled `expect` stops waiting."""
QUERY_TURN_SECONDS = 4.0
"""How long a query to a supervisor waits for earlier requests before it is sent anyway."""
QUERY_THREADS_MAX = 64
"""How many queries can be in flight at once. Further ones wait."""


def _controls[**P, T](
    method: Callable[Concatenate[Node, P], T],
) -> Callable[Concatenate[AsyncNode, P], Coroutine[Any, Any, T]]:
    """Returns a method of `Node` as a coroutine, which runs it in a thread."""

    @functools.wraps(method)
    async def controls(self: AsyncNode, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        return await self.control(lambda: method(self._node, *arguments, **keywords))

    return controls


def _asks[**P, T](
    method: Callable[Concatenate[Node, P], T],
) -> Callable[Concatenate[AsyncNode, P], Coroutine[Any, Any, T]]:
    """Like `_controls`, for a query, which must be answered even if earlier requests hang."""

    @functools.wraps(method)
    async def asks(self: AsyncNode, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        self.client.check_loop()
        lock = self._control_lock
        with ExitStack() as turn:
            with suppress(TimeoutError):
                async with asyncio.timeout(QUERY_TURN_SECONDS):
                    await lock.acquire()
                    turn.callback(lock.release)
            # The loop's default executor is small, and hung requests may have filled it.
            async with self._query_threads:
                thread = ThreadPoolExecutor(1, "otp-question")
                turn.callback(thread.shutdown, wait=False)
                return await _in_thread(lambda: method(self._node, *arguments, **keywords), thread)

    return asks


def _operates[**P, T](
    method: Callable[Concatenate[Node, P], T],
) -> Callable[Concatenate[AsyncNode, P], Coroutine[Any, Any, T]]:
    """Like `_controls`, for a method that has its own connection and need not wait its turn."""

    @functools.wraps(method)
    async def operates(self: AsyncNode, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        self.client.check_loop()
        return await _in_thread(lambda: method(self._node, *arguments, **keywords))

    return operates


class AsyncNode(AsyncNames):
    """A running node, for programs with asyncio. `otp.aio.start` and `connect` return it.

    It has the methods of `otp.Node`, as coroutines. Use it in one event loop; another one gets a
    RuntimeError.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._control_lock = asyncio.Lock()
        self._query_threads = asyncio.Semaphore(QUERY_THREADS_MAX)
        forked.add(self)
        self.client = AsyncClient(socket_in(node.run_dir, "mailroom.sock"))
        self.client.exit_reason = node.client.exit_reason
        self.client.locate = node.client.locate
        self._tasks = AsyncTasks(self.client, lambda: self.control(node._otp_task_client.owner))
        super().__init__(self.call, self.send)
        self.pg = AsyncGroups(self.call)

    def __repr__(self) -> str:
        return repr(self._node)

    def after_fork(self) -> None:
        """In a forked child, forgets who was using the parent's control connection."""
        self._control_lock = asyncio.Lock()
        self._query_threads = asyncio.Semaphore(QUERY_THREADS_MAX)

    @property
    def pid(self) -> int:
        """The OS pid of the node."""
        if isinstance(self._node, StartedNode):
            return self._node.pid
        return self._node.processes()[0].pid

    @property
    def run_dir(self) -> str:
        """The directory of the node's sockets."""
        return self._node.run_dir

    @overload
    async def call(self, to: Address, request: Request[R], *, timeout: float = 5.0) -> R: ...
    @overload
    async def call(
        self, to: Address, request: type[Request[R]], *, timeout: float = 5.0
    ) -> ClassInsteadOfMessage: ...
    @overload
    async def call(self, to: Address, request: Any, *, timeout: float = 5.0) -> Any: ...
    async def call(self, to: Address, request: Any, *, timeout: float = 5.0) -> Any:
        """Sends a request to a process, and returns the reply of its `handle_call`::

            await node.call("cache", Put("colour", "red"))
            assert await node.call("cache", Get("colour"), timeout=30) == "red"

        `to` is a path ("pool/w1"), a name, a pid or an `otp.Via`; "counter@b" is on node b.
        `timeout` is the longest wait, in seconds. The call raises:

        - NoProcess if no process has this address, and Overloaded if a queue is full. The request
          has not run.
        - CallTimeout if no reply arrives in time, ServerDown if the server exits first, and
          NodeDown or Disconnected if a connection is lost. The request may have run.
        - Undecodable if the request or the reply does not have the annotated type.
        - An exception of the handler, if the server lists it in `refuses`.
        """
        return await self.client.call(to, request, timeout=timeout)

    def ref(
        self,
        cls: type[R],
        to: Address,
        *,
        timeout: float | None = None,
        key: str | None = None,
        request_id: str | None = None,
        direct: bool = False,
    ) -> type[R]:
        """Returns a handle to the actor at an address, with methods that you await::

            calculator = node.ref(Calculator, "calculator")
            assert await calculator.add(2, 3) == 5

        - `cls`: the class of the actor. The handle has its public methods.
        - `to`: a path ("pool/w1"), a name, a pid or an `otp.Via`; "counter@b" is on node b.
        - `timeout`: the longest wait for each call, in seconds. The default is the one set with
          `otp.method`, or else 5.
        - `key`: short for the address `otp.Via(to, key)`. An `otp.Durable` needs it.
        - `request_id`: calls to a durable key with the same id run once, and all get the first
          answer.
        - `direct`: only for handles that block. Here, True raises TypeError.

        `await method.cast(...)` does not wait for the method to run. A call raises the exception of
        the method, or CallTimeout, NoProcess, ServerDown, NodeDown, Disconnected, Overloaded or
        Undecodable. If the child is being restarted, the call waits for the new process.
        """
        return self.client.ref(
            cls, to, timeout=timeout, key=key, request_id=request_id, direct=direct
        )

    def ref_all(
        self,
        cls: type,
        to: str,
        *,
        timeout: float | None = None,
        return_exceptions: bool = False,
    ) -> Any:
        """Works like `otp.Node.ref_all`, with methods that you await."""
        return self.client.ref_all(cls, to, timeout=timeout, return_exceptions=return_exceptions)

    def keys(self, path: str, *, timeout: float = 5.0) -> AsyncIterator[str]:
        """Iterates over all keys of the durable child at `path`, in the same order as `sorted`::

            assert "ann" in [key async for key in node.keys("accounts")]

        Keys are read in pages, so the result is not a snapshot: a key that is created or deleted
        during the iteration may be missing. All other keys appear exactly once.

        Raises NoProcess if there is no such child, and CallTimeout if a page takes longer than
        `timeout` seconds.
        """
        return self.client.keys(path, timeout=timeout)

    def states(
        self, cls: type[R], path: str, *, after: str = "", timeout: float = 5.0
    ) -> AsyncIterator[tuple[str, R]]:
        """Iterates over the keys of the durable child at `path`, each with its object::

            async for key, account in node.states(Account, "accounts"):
                print(key, account.balance)

        `cls` is the class of the child. The keys are sorted and read in pages, beginning with the
        first that follows `after`. The objects are local copies, so changing them saves nothing.
        Only the node's user may read all states.

        Raises NoProcess if there is no such child, and CallTimeout if a page takes longer than
        `timeout` seconds. Raises Undecodable at a state that the class cannot read.
        """
        return self.client.states(cls, path, after=after, timeout=timeout)

    async def cast(self, to: Address, message: Any, *, timeout: float = 5.0) -> None:
        """Sends a message to the `handle_cast` of a process, without waiting for it to be handled::

            await node.cast("cache", Forget("colour"))

        `to` is a path ("pool/w1"), a name, a pid or an `otp.Via`; "counter@b" is on node b. If the
        process is down, the message is lost without an error.

        If the process is far behind, it waits, and raises Overloaded after `timeout` seconds.
        Raises NotRunning or Disconnected if the node cannot be reached.
        """
        await self.client.cast(to, message, timeout=timeout)

    async def send(self, to: Address, message: Any, *, timeout: float = 5.0) -> None:
        """Sends a message to the `handle_info` of a process, without waiting for it to be handled::

            await node.send("cache", Expire())

        `to` is a path ("pool/w1"), a name, a pid or an `otp.Via`; "counter@b" is on node b. If the
        process is down, the message is lost without an error.

        If the process is far behind, it waits, and raises Overloaded after `timeout` seconds.
        Raises NotRunning or Disconnected if the node cannot be reached.
        """
        await self.client.send(to, message, timeout=timeout)

    async def lane(self, to: str, *, timeout: float = 5.0) -> AsyncLane:
        """Opens a direct connection to the process at `to`, for many or large messages::

            async with await node.lane("cache") as lane:
                await lane.call(Put("colour", "red"))

        Returns a lane with `call`, `cast` and `send`. Close it after use. It also closes when the
        process exits, so a restarted process needs a new lane.

        Raises NoProcess if no process has this address, and CallTimeout after `timeout` seconds.
        """
        return await self.client.lane(to, timeout=timeout)

    async def start_task(
        self,
        function: Callable[..., T],
        *arguments: Any,
        supervisor: str = SUPERVISOR,
        link: bool = True,
    ) -> AsyncTask[T]:
        """Runs `function(*arguments)` in a new process, and returns the task::

            task = await node.start_task(pow, 2, 10)
            assert await task.result() == 1024

        `supervisor` is the path of an `otp.task_supervisor` in the tree. The task is killed when
        this process exits, unless `link` is False.

        Raises NoProcess if there is no such supervisor, and any error from pickling the function.
        If the function fails, the task's `result` raises TaskFailed.
        """
        return await self._tasks.start(function, *arguments, supervisor=supervisor, link=link)

    def async_stream(
        self,
        function: Callable[[Any], T],
        items: Iterable[Any] | AsyncIterable[Any],
        *,
        max_concurrency: int | None = None,
        ordered: bool = True,
        timeout: float | None = None,
        return_exceptions: bool = False,
        supervisor: str = SUPERVISOR,
        reuse: bool = True,
    ) -> AsyncIterator[Any]:
        """Runs `function(item)` for each item in other processes, and yields the results::

            results = node.async_stream(abs, [-1, -2], max_concurrency=1)
            assert [result async for result in results] == [1, 2]

        Up to `max_concurrency` processes run at the same time (None: one per processor). Each
        process handles items one at a time, or only a single item with `reuse=False`. Results come
        in the order of the items, or with `ordered=False` as soon as they arrive.

        If an item raises, crashes its process or takes longer than `timeout` seconds, only that
        item fails. No item runs twice. The first failure is raised and cancels the stream. With
        `return_exceptions`, failures are yielded instead. `TaskFailed` names the item.

        The items may also come from an async iterator.
        """
        return self._tasks.stream(
            function,
            items,
            max_concurrency=max_concurrency,
            ordered=ordered,
            timeout=timeout,
            return_exceptions=return_exceptions,
            supervisor=supervisor,
            reuse=reuse,
        )

    deploy = _operates(Node.deploy)
    rollback = _operates(Node.rollback)
    restart = _operates(Node.restart)
    reload = _operates(Node.reload)
    scale = _operates(Node.scale)
    status = _operates(Node.status)
    cluster_status = _operates(Node.cluster_status)
    processes = _controls(Node.processes)
    kill = _controls(Node.kill)
    start_child = _controls(Node.start_child)
    terminate_child = _controls(Node.terminate_child)
    restart_child = _controls(Node.restart_child)
    delete_child = _controls(Node.delete_child)
    which_children = _asks(Node.which_children)
    count_children = _asks(Node.count_children)
    get_childspec = _asks(Node.get_childspec)

    async def get_state(self, address: Address, *, timeout: float = 5.0) -> Any:
        """Returns the state of a server or an actor: by default, a dict of its attributes::

            assert "values" in await node.get_state("cache")

        A server's `inspect_state` decides what is shown. Raises NoProcess if no process has this
        address, and CallTimeout after `timeout` seconds. See also `otp.sys`.
        """
        return await self.call(address, GetState(), timeout=timeout)

    def expect(
        self,
        kind: type[Reported],
        path: str | None = None,
        *,
        count: int = 1,
        never: Sequence[Wanted] = (),
        timeout: float = EXPECT_SECONDS,
    ) -> AbstractAsyncContextManager[Expected[Reported]]:
        """Waits, at the end of the `with` block, for a report that arrives after its start::

            async with node.expect(otp.ChildStarted, "cache") as started:
                old_pid = await node.kill("cache")
            assert started.report.pid != old_pid

        `kind` is the class of the report, and `path` selects the reports of one child. `count` is
        the number of reports to wait for (`started.reports`).

        Raises TimeoutError after `timeout` seconds, and Unexpected if a report matches `never`
        (types, or pairs of a type and a path).
        """
        return _expecting(
            lambda: self._node.expect(kind, path, count=count, never=never, timeout=timeout),
            timeout,
        )

    def expect_each(
        self, *wanted: Wanted, never: Sequence[Wanted] = (), timeout: float = EXPECT_SECONDS
    ) -> AbstractAsyncContextManager[Expected[Report]]:
        """Waits, at the end of the `with` block, for several reports in any order::

            async with node.expect_each(otp.ChildExited, (otp.ChildStarted, "cache")):
                await node.kill("cache")

        Each of `wanted` is the type of a report, or a pair of a type and a path. `reports` lists
        the reports in the order of these arguments.

        Raises TimeoutError after `timeout` seconds, and Unexpected if a report matches `never`.
        """
        return _expecting(
            lambda: self._node.expect_each(*wanted, never=never, timeout=timeout), timeout
        )

    @asynccontextmanager
    async def expect_none(self, *never: Wanted, within: float = 0.0) -> AsyncIterator[ExpectedNone]:
        """Raises Unexpected if one of these reports arrives during the `with` block::

            async with node.expect_none((otp.ChildExited, "cache")):
                await node.call("cache", Get("missing"))

        Each of `never` is the type of a report, or a pair of a type and a path. It watches from the
        start of the block until `within` seconds after its end.
        """
        expected = self._node.expect_none(*never)
        try:
            await _in_thread(expected.begin)
            yield expected
            deadline = time.monotonic() + within
            await _in_thread(expected.wait)
            while (left := deadline - time.monotonic()) > 0:
                await asyncio.sleep(min(left, CANCEL_SECONDS_MAX))
                await _in_thread(expected.wait)
        finally:
            expected.close()

    async def start_dynamic(self, supervisor: str, label: str, **args: Any) -> ChildInfo:
        """Starts a child of a simple_one_for_one supervisor, and returns its `ChildInfo`::

            room = await node.start_dynamic("rooms", "lobby", topic="news")
            assert await node.ref(Room, room.process).describe() == "news"

        `supervisor` is the path of the supervisor. `args` are added to those of the template.
        `label` is shown in the tree, and follows the rule for ids: text without spaces, /, @, :, <
        and >. It is not a registered name, and need not be unique. To find the child again, keep
        the result's `process`, or let the child register a key.

        The call waits as long as the child may take to become ready. Raises SupervisorError if the
        child does not start.
        """
        return await self.control(lambda: self._node.start_dynamic(supervisor, label, **args))

    async def stop(self) -> None:
        """Shuts down the tree in reverse order, then the node. Returns when all have exited."""
        await self._disconnect(self._node.stop)

    async def close(self) -> None:
        """Stops a node from `otp.aio.start`. A node from `otp.aio.connect` keeps running."""
        await self._disconnect(self._node.close)

    async def _disconnect(self, finish: Callable[[], None]) -> None:
        self._tasks.close()
        self.client.close()
        try:
            await self.client.wait_closed()  # or the stop would overtake the last casts
        finally:
            await _in_thread(finish)

    async def control(self, request: Callable[[], T]) -> T:
        """Runs a blocking request to the node in a thread, one request at a time.

        One that waits long for a child lets the next one begin, which may kill that child.
        """
        self.client.check_loop()
        lock = self._control_lock
        await lock.acquire()
        with ExitStack() as turn:
            turn.callback(lock.release)
            timer = asyncio.get_running_loop().call_later(CONTROL_SECONDS_MAX, turn.close)
            turn.callback(timer.cancel)
            return await _in_thread(request)


@asynccontextmanager
async def connect(
    name: str | None = None, *, run_dir: str | os.PathLike[str] | None = None
) -> AsyncIterator[AsyncNode]:
    """Connects to a running node, which keeps running after the block::

        async with otp.aio.connect("local") as node:  # the name of the node
            await node.call("cache", Put("colour", "red"))

    It finds the node, reconnects and raises as `otp.connect` does.
    """
    from otp.client.connect import connect

    node = AsyncNode(await _in_thread(lambda: connect(name, run_dir=run_dir)))
    try:
        yield node
    finally:
        await node.close()


@asynccontextmanager
async def start(
    tree: Supervisor, *, log: str | None = None, **options: Any
) -> AsyncIterator[AsyncNode]:
    """Starts a node that runs this tree, and stops it at the end of the block::

        async with otp.aio.start(tree) as node:
            assert await node.call("counter", Add(5)) == 5

    `options` are `environ` and the fields of `NodeOptions`, such as `name`. `log` prints the node's
    reports: "none", "text" or "json" on stderr, or "logging" for the logger "otp". If you omit
    `log`, the node only warns of dropped casts.

    Raises SpecError for an invalid tree, and StartError if a child does not start. If the task is
    cancelled, the node stops as well.
    """
    nodes: list[AsyncNode] = []
    try:
        await _in_thread(
            lambda: nodes.append(AsyncNode(launch(StartedNode, tree, log=log, **options)))
        )
        yield nodes[0]
    finally:
        for node in nodes:
            await node.stop()


@asynccontextmanager
async def _expecting[Reported: Report](
    connect: Callable[[], Expected[Reported]], timeout: float
) -> AsyncIterator[Expected[Reported]]:
    """Receives reports from the start of the block, and waits for the missing ones at its end."""
    expected = connect()
    try:
        await _in_thread(expected.begin)
        yield expected
        deadline = time.monotonic() + timeout
        while not await _in_thread(
            lambda: expected.wait_until(min(deadline, time.monotonic() + CANCEL_SECONDS_MAX))
        ):
            if time.monotonic() >= deadline:
                raise expected.timed_out()
    finally:
        expected.close()


async def _in_thread[T](work: Callable[[], T], executor: ThreadPoolExecutor | None = None) -> T:
    """Runs a blocking function in a thread. A cancellation waits until the thread is done."""
    is_wanted = True
    cancellation = threading.Event()

    def run() -> T:
        # If no thread can start, asyncio raises, but leaves the work queued for a later thread.
        if not is_wanted:
            raise RuntimeError("the request has already failed")
        cancelled.set(cancellation)  # each call has its own context
        try:
            return work()
        except StopIteration as error:  # a future cannot hold it
            raise RuntimeError("the request raised StopIteration") from error

    async def submit() -> T:
        return await asyncio.get_running_loop().run_in_executor(executor, copy_context().run, run)

    task = asyncio.ensure_future(submit())
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        cancellation.set()
        await asyncio.wait([task])
        if not task.cancelled():
            task.exception()  # avoids a warning about an unread error
        raise
    except RuntimeError:
        is_wanted = False
        raise
