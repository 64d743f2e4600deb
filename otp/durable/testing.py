"""Runs durable actors without a node, on a clock that the test moves."""

from __future__ import annotations

import inspect
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any, TypeVar, cast

from otp.core import codec
from otp.core.errors import Undecodable
from otp.core.imports.importer import is_actor, is_durable
from otp.core.messages import Address, Reason, parse_via
from otp.core.protocol.frames import CALL, MSGPACK, PICKLE, Failure
from otp.core.system import extras
from otp.durable.answers import attempt_of
from otp.durable.checks.checking import ClassCheck, ReceiverCheck, receiver_of
from otp.durable.requests import OverdueCall, PendingTimer
from otp.durable.rows import Answer, Call, Later, decode_row
from otp.durable.runner import NoLimits, Runner
from otp.durable.state.attempt import Attempt
from otp.durable.state.commands import ShardCommands
from otp.durable.state.operations import described, pending_timers
from otp.durable.state.outbox import Outbox
from otp.durable.state.table import Table
from otp.worker.gen_server import GenServer, NoReply
from otp.worker.handles import Handle, HandleOwner, Invocation
from otp.worker.methods import Method, load_call, methods_of

R = TypeVar("R")

REMEMBER_SECONDS = 24 * 3600.0
_ROUNDING_SECONDS = 1e-6
ROUNDS_MAX = 10_000
"""A longer chain of deferred calls without any delay counts as endless."""


class _CountingRunner(Runner):
    """A runner that gives deferred calls predictable ids.

    Calls with equal times are sorted by their ids, and a test must not depend on chance.
    """

    _numbers = count()

    def _new_id(self) -> str:
        return f"{next(self._numbers):032x}"


class _Shard:
    """All keys of one child. Every change counts as committed at once."""

    def __init__(self, path: str, cls: Any, clock: Callable[[], float]) -> None:
        self.cls = cls
        self.table = Table(0, REMEMBER_SECONDS, clock())
        self._runner = _CountingRunner(cls, path, NoLimits())
        self.commands = ShardCommands(self.table, self._runner, clock)
        self.outbox = Outbox(self.table, clock, self._runner.decode)

    def compare(self, data: bytes, is_call: bool) -> tuple[set[str], set[str]]:
        try:
            return self._runner.compare(data, is_call)
        except ValueError:  # a class that cannot read the data explains no difference
            return set(), set()

    def due_calls(self, now: float) -> list[Later]:
        self.table.next_entry()
        return self.outbox.take(now, self.table.position)


class DurableKit:
    """Runs durable actors in a test's own process, with real encoding, rollback and retries.

    `children` maps each path to a durable class, or to an object of an actor or server that
    receives deferred calls. Only `advance` makes those calls. The clock starts at `now`, and
    methods see it in `time.time()` and `datetime.now()`.

    An object's methods may be `async`, and can call durable keys back through `ref` or `aio_ref`. A
    call that keeps failing is retried every simulated minute, which takes about a second per
    simulated day.
    """

    now: float
    """The kit's time, in seconds since 1970."""

    def __init__(self, children: Mapping[str, Any], *, now: float | datetime | None = None) -> None:
        try:
            import time_machine
        except ImportError:
            command = extras.install_command("testing")
            raise ImportError(f"DurableKit needs the package time-machine: {command}") from None
        self._travel = time_machine.travel
        start = now.timestamp() if isinstance(now, datetime) else now
        self.now = float(int(time.time()) if start is None else start)
        self._shards: dict[str, _Shard] = {}
        self._objects: dict[str, Any] = {}
        for path, child in children.items():
            self.deploy(path, child)

    def deploy(self, path: str, child: Any) -> None:
        """Gives a path another class or object. Its states and deferred calls stay.

        It logs each problem of `check` as a warning, and continues.
        """
        for problem in self.check(path, child):
            text = "DurableKit: a real deploy would refuse %s: %s"
            logging.getLogger("otp").warning(text, path, problem)
        if is_durable(child):
            shard = _Shard(path, child, lambda: self.now)
            if path in self._shards:
                shard.table.fold(row for _, row in self._shards[path].table.snapshot())
            self._shards[path] = shard
        elif isinstance(child, GenServer):
            self._objects[path] = child
            vars(child).setdefault("ref", self.ref)
        elif is_actor(type(child)) and not is_durable(type(child)):
            self._objects[path] = child
            handles = {"ref": self.ref, "aio_ref": partial(self._handle, True)}
            vars(child).setdefault("otp", SimpleNamespace(cancelled=False, **handles))
        else:
            text = "use the class of a durable actor, or an object of an actor or server"
            raise TypeError(f"DurableKit: {path!r} is {child!r}; {text}")

    def check(self, path: str, child: Any) -> list[str]:
        """Returns why a class or object does not fit the states of a path, or the calls to it.

        This is the check of a real deploy. It changes nothing.
        """
        rows = [
            (sender, decode_row(data))
            for sender, shard in self._shards.items()
            for _, data in shard.table.snapshot()
        ]
        with self._at_now():
            if is_durable(child):
                for problem in child._otp_durable_problems():
                    raise TypeError(problem)
                old = self._shards.get(path)
                check = ClassCheck(child, path, old.compare if old else None)
                for sender, row in rows:
                    check.add(sender, row)
                return [*map(str, check.report.problems)]
            calls = ReceiverCheck(child if isinstance(child, type) else type(child), path)
            for sender, row in rows:
                if isinstance(row, Later) and receiver_of(row) == path:
                    calls.add_call(sender, row)
            return [*map(str, calls.problems)]

    # ------------------------------------------------------------ calls

    def ref(
        self,
        cls: type[R],
        to: Address,
        *,
        timeout: float | None = None,
        key: str | None = None,
        request_id: str | None = None,
        direct: bool = False,
    ) -> R:
        """Returns a handle for a durable key, as a node does. Nothing times out."""
        return cast("R", self._handle(False, cls, to, key=key, request_id=request_id))

    def _handle(self, awaits: bool, cls: type, to: Address, **options: Any) -> Handle:
        async def awaited(function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
            return function(*args, **kwargs)

        if not is_durable(cls):
            raise TypeError(
                f"ref: {cls!r} is not durable; in a DurableKit, use its object directly"
            )
        call = partial(awaited, self._call) if awaits else self._call
        send = partial(awaited, self._cast) if awaits else self._cast
        owner = HandleOwner(call, send, lambda _: None, self._cast, awaits)
        options.setdefault("timeout", None)
        return Handle(owner, cls, to, **options)

    def _call(self, to: str, request: Invocation, *, timeout: float) -> Any:
        answer = self._answer(to, request.dump("")[1])
        if answer.failure is not None:
            raise codec.to_exception(answer.failure, what=f"call {request.name}", to=to)
        return request.load(MSGPACK, answer.body)

    def _cast(self, to: Any, request: Invocation) -> None:
        self._answer(to, request.dump("")[1])

    def _answer(self, to: str, body: bytes) -> Answer:
        via = parse_via(to)
        assert via is not None, "every durable address has a key"
        with self._at_now():
            return self._shard(via.group).commands.answer(Call(0, via.key, body), self.now)[0]

    def _shard(self, path: str) -> _Shard:
        if path not in self._shards:
            raise LookupError(f"the kit has no durable child {path!r}; add it to DurableKit(...)")
        return self._shards[path]

    @contextmanager
    def _at_now(self) -> Iterator[None]:
        with self._travel(self.now, tick=False):
            yield

    # ------------------------------------------------------------ results

    def state(self, path: str, key: str) -> Any:
        """Returns a copy of a key's object, or None if it has no state."""
        shard = self._shard(path)
        state = shard.table.state(key)
        with self._at_now():
            return None if state is None else shard.cls._otp_load(key, state)

    def timers(self, path: str, key: str) -> list[PendingTimer]:
        """Returns a key's pending timers, earliest first: `name`, `method`, `due`, `arguments`."""
        return pending_timers(self._shard(path).table, key)

    @property
    def failed(self) -> list[OverdueCall]:
        """The calls that have failed without a `then`: `key`, `to`, `method`, `error` and more."""
        tables = [shard.table for shard in self._shards.values()]
        return [described(table, one.key, one.id) for table in tables for one in table.calls.failed]

    @property
    def overdue(self) -> list[OverdueCall]:
        """The calls that are being retried, or that wait behind such a call."""
        return [
            described(table, *call)
            for table in (shard.table for shard in self._shards.values())
            for call in table.due_calls.overdue(table.due_calls.count_overdue(self.now))
        ]

    # ------------------------------------------------------------ time

    def advance(self, seconds: float | timedelta = 0, **units: float) -> None:
        """Lets time pass, and makes each deferred call at its own time.

        It takes the keywords of `timedelta`. Without arguments, it makes the calls that are due.
        """
        span = seconds if isinstance(seconds, timedelta) else timedelta(seconds=seconds)
        end = self.now + (span + timedelta(**units)).total_seconds()
        if end < self.now:
            raise ValueError("advance: the clock cannot run backwards")
        while True:
            self._settle()
            waits = [shard.outbox.seconds_to_wait(self.now) for shard in self._shards.values()]
            if not waits or self.now + min(waits) > end + _ROUNDING_SECONDS:
                break
            self.now += min(waits)
        self.now = end

    def _settle(self) -> None:
        for _ in range(ROUNDS_MAX):
            due = [(at, one) for at, s in self._shards.items() for one in s.due_calls(self.now)]
            if not due:
                return
            for path, call in due:
                self._make(path, call)
        raise RuntimeError(f"key {call.key!r} keeps making deferred calls without any delay")

    def _make(self, path: str, call: Later) -> None:
        """A job may be cancelled by an earlier call of its round, or while it runs."""
        shard = self._shards[path]
        if call.is_job and shard.table.later(call.key, call.id) is None:
            attempt = Attempt()
        else:
            attempt = self._deliver(call.to or f"via:{path}:{call.key}", call)
        shard.outbox.ended(call, self.now, attempt)
        shard.table.withdrawn.clear()

    def _deliver(self, to: str, call: Later) -> Attempt:
        path = via.group if (via := parse_via(to)) else to
        if via and path in self._shards:
            return attempt_of(self._answer(to, call.body).failure, to)
        if path not in self._objects:
            raise LookupError(f"key {call.key!r} calls {path!r}; add it to DurableKit(...)")
        with self._at_now():
            return deliver(self._objects[path], call)


# ---------------------------------------------------------------- receivers
# Delivers a deferred call to the object of an ordinary actor or server, without its process.


class _Sender:
    """Stands for `otp.From`."""

    error: Exception | None = None
    value: object = None

    def reply(self, value: object) -> None:
        self.value = value

    def refuse(self, error: Exception) -> None:
        self.error = error


def deliver(receiver: Any, call: Later) -> Attempt:
    """Returns how the call would have ended in the receiver's process."""
    cls = type(receiver)
    sender = _Sender()
    run: Callable[[], Any]
    dump: Callable[[Any], tuple[int, bytes]]
    try:
        if issubclass(cls, GenServer):
            request = codec.decoders(codec.handler_types(cls))[CALL](MSGPACK, call.body)
            run = partial(receiver.handle_call, request, sender)
            dump = partial(codec.dump_reply, type(request))
        else:
            method, arguments = load_call(methods_of(cls), MSGPACK, call.body)
            assert isinstance(method, Method), "`later` refuses streams"
            run = partial(method.run, receiver, arguments)
            dump = partial(method.dump_result, asked_as=MSGPACK, is_local=False)
    except ValueError as error:
        problem = f"{cls.__name__} does not accept it ({error})"
        return attempt_of(Failure("undecodable", problem), call.to)

    try:
        value = _finish(run())
    except receiver.refuses as error:
        sender.error = error
    except Exception as error:  # its process would crash
        reason = Reason("crash", f"{type(error).__name__}: {error}")
        return attempt_of(Failure("serverdown", str(reason), reason, alone=True), call.to)
    if sender.error is not None:
        return attempt_of(codec.to_failure(sender.error), call.to)
    if not call.then:
        return Attempt()

    try:
        encoding, body = dump(sender.value if value is NoReply else value)
    except Undecodable as error:
        return Attempt(error, has_raised=True)
    return Attempt(result=b"" if encoding == PICKLE else bytes(codec.contents(body)))


def _finish(result: object) -> object:
    if not inspect.iscoroutine(result):
        return result

    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(1) as thread:  # the test may have a running loop of its own
        return thread.submit(asyncio.run, result).result()
