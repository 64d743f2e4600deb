"""Handles of many actors: `node.ref_all(Model, "models@*").reload()` calls each of them once.

The members are looked up for each call. Each node is asked and called on its own, so a silent one
does not use up the time of the others.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from inspect import markcoroutinefunction
from typing import Any, NamedTuple

from otp.core import codec
from otp.core.errors import Disconnected, NoProcess, NotRestarted, OtpError, Overloaded, SomeFailed
from otp.core.imports.importer import is_actor, is_durable
from otp.core.messages import NODE
from otp.core.requests import PlacesOf, WhichChildren, WillRun, whereis
from otp.worker.handles import CALL_SECONDS, AwaitedMethod, HandleOwner, Invocation, unknown_method
from otp.worker.methods import Method, methods_of
from otp.worker.overlap import Overlap, Step, Wire
from otp.worker.task import result_of, run

RESTART_POLL_SECONDS = 0.05
ROOM_POLL_SECONDS = 0.005
"""How often a caller that blocks tries a cast again whose receiver is far behind."""
_SUPERVISOR_PID = re.compile(r"<[^@]*\.s\d+@")

Lend = Callable[[], AbstractContextManager[Wire]]
"""Gives a caller that blocks its connection, for one round."""
Send = Callable[[HandleOwner, str, float], Coroutine[Any, Any, Any]]
"""Calls the member at an address, within so many seconds."""


class Round:
    """One call to all members of a child. `what` names it in errors.

    `check` runs before anybody gets the call, if it goes to several nodes. `own_pid` is that of a
    caller that could not answer itself.
    """

    def __init__(
        self,
        what: str,
        to: str,
        send: Send,
        timeout: float,
        *,
        check: Callable[[], object] = str,
        own_pid: str = "",
    ) -> None:
        codec.ttl_ms(timeout)  # explains a timeout that is no number
        self._what = what
        self._to = to
        self._send = send
        self._check = check
        self._own_pid = own_pid
        self._timeout = timeout
        self._deadline = time.monotonic() + timeout
        self._results: dict[str, Any] = {}
        self._errors: dict[str, Exception] = {}
        self._has_sent = False
        self._owner: HandleOwner
        self._spawn: Callable[[Step], object]

    def block(self, owner: HandleOwner, lend: Lend, *, return_exceptions: bool) -> dict[str, Any]:
        """Runs the round for a caller that blocks."""
        while True:
            places = run(self._places(owner))
            with lend() as wire:
                overlap = Overlap(wire)
                # Casts take the same connection as calls, so that they stay in order.
                self._owner = owner._replace(call=overlap.call, cast=wire.cast, pause=overlap.pause)
                self._spawn = overlap.spawn
                for place in places:
                    overlap.spawn(self._visit(place))
                overlap.run()
            if not self._begins_again():
                return self._outcome(return_exceptions)
            time.sleep(RESTART_POLL_SECONDS)

    async def wait(self, owner: HandleOwner, *, return_exceptions: bool) -> dict[str, Any]:
        """Runs the round in an event loop."""
        import asyncio  # most callers that block never need it

        while True:
            places = await self._places(owner)
            async with asyncio.TaskGroup() as tasks:
                self._owner = owner
                self._spawn = tasks.create_task
                for place in places:
                    tasks.create_task(self._visit(place))
            if not self._begins_again():
                return self._outcome(return_exceptions)
            await asyncio.sleep(RESTART_POLL_SECONDS)

    def _begins_again(self) -> bool:
        """Forgets a lost connection, as after an upgrade, if no member can have got the call."""
        is_lost = any(isinstance(error, Disconnected) for error in self._errors.values())
        if self._has_sent or not is_lost or not self._has_time():
            return False
        self._errors.clear()
        return True

    def _has_time(self) -> bool:
        return time.monotonic() + RESTART_POLL_SECONDS < self._deadline

    async def _places(self, owner: HandleOwner) -> list[str]:
        """Returns the child's address on each node."""
        places: list[str] | None = None
        while places is None:
            try:
                call = owner.call(NODE, PlacesOf(self._to), timeout=self._seconds_left())
                places = await result_of(call)
            except Disconnected:
                if not self._has_time():
                    raise
                await result_of(owner.pause(RESTART_POLL_SECONDS))
        if len(places) > 1:
            self._check()
        return places

    def _seconds_left(self) -> float:
        return max(round(self._deadline - time.monotonic(), 2), 0.01)  # errors show this number

    async def _ask(self, whom: str, request: Any, *, about: str) -> Any:
        """Its errors name the call that the user has made, and not this request."""
        try:
            return await self._owner.call(whom, request, timeout=self._seconds_left())
        except OtpError as error:
            own = f"call {codec.describe(request)} to {whom}"
            error.args = (str(error).replace(own, f"{self._what} to {about}"),)
            vars(error).update(what=self._what, to=about)
            raise

    async def _visit(self, to: str, pid: str | None = None) -> None:
        """Calls the actor at an address, or all below the supervisor there."""
        try:
            pid = pid or await self._find(to)
            if _SUPERVISOR_PID.match(pid):
                path, at, node = to.partition("@")
                # A successor has read its settings already, and would miss a call to the old one.
                for child in await self._ask(pid, WhichChildren(is_settled=True), about=to):
                    self._spawn(self._visit(f"{path}/{child.id}{at}{node}", child.process))
            elif pid == self._own_pid:
                text = "the caller would wait for itself; call its own method directly, or cast"
                raise OtpError(f"{self._what} to {to}: {text}")
            else:
                self._has_sent = True
                self._results[to] = await self._send(self._owner, to, self._seconds_left())
        except Exception as error:  # also that of the actor's method
            self._errors[to] = error

    async def _find(self, to: str) -> str:
        """Waits for a restart or an update. A call would reach only one worker of a pool."""
        node, request = whereis(to, is_settled=True)
        while (pid := await self._ask(node, request, about=to)) is None:
            if not await self._ask(node, WillRun(to), about=to):
                raise NoProcess(what=self._what, to=to)
            if not self._has_time():
                raise NotRestarted(what=self._what, to=to, seconds=self._timeout)
            await self._owner.pause(RESTART_POLL_SECONDS)
        return str(pid)

    def _outcome(self, return_exceptions: bool) -> dict[str, Any]:
        if return_exceptions or not self._errors:
            return _sorted(self._results | self._errors)
        errors = _sorted(self._errors)
        failed = SomeFailed(what=self._what, results=_sorted(self._results), errors=errors)
        raise failed from next(iter(errors.values()))


def _sorted(by_address: dict[str, Any]) -> dict[str, Any]:
    """Sorts by node, and then by path, with "models/9" before "models/10"."""

    def order(address: str) -> tuple[str, int, str]:
        path, _, node = address.partition("@")
        return node, len(path), path

    return {address: by_address[address] for address in sorted(by_address, key=order)}


class Members(NamedTuple):
    """The arguments of `ref_all`, and its caller. Without `lend`, the methods are awaited."""

    cls: type
    to: str
    timeout: float | None
    return_exceptions: bool
    owner: HandleOwner
    lend: Lend | None = None
    own_pid: str = ""


class AllHandle:
    """A proxy for many actors of one class. It has their public methods."""

    def __init__(self, members: Members) -> None:
        cls, to = members.cls, members.to
        if not is_actor(cls):
            text = "is not a subclass of otp.Actor; write ref_all(Class, address)"
            raise TypeError(f"ref_all: {cls!r} {text}")
        if is_durable(cls):
            text = "is durable, and has one object per key; loop over `keys`, and use `ref`"
            raise TypeError(f"ref_all: {cls.__name__} {text}")
        if not isinstance(to, str) or to.startswith(("<", "via:")):
            raise TypeError(f"ref_all: {to!r} is not the path or name of a child; use `ref` for it")
        self.__members = members

    def __getattr__(self, name: str) -> AllMethod:
        if name.startswith("_"):
            raise AttributeError(name)
        cls = self.__members.cls
        if name not in (methods := methods_of(cls)):
            raise unknown_method(self, cls, name)
        kind = CoroutineAllMethod if self.__members.lend is None else AllMethod
        return kind(self.__members, methods[name])

    def __dir__(self) -> list[str]:
        return list(methods_of(self.__members.cls))

    def __reduce__(self) -> Any:
        raise TypeError(f"{self!r} belongs to its process; send its address instead")

    def __repr__(self) -> str:
        return f"<handle of each {self.__members.cls.__name__} at {self.__members.to}>"


class AllMethod:
    """A method of an `AllHandle`."""

    def __init__(self, members: Members, method: Method) -> None:
        self._members = members
        self._method = method
        self.__name__ = method.name
        self.__qualname__ = method.title

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        """Returns the result of each member, by its address."""
        return self._run(self._method.bind(args, kwargs), is_cast=False)

    def cast(self, /, *args: Any, **kwargs: Any) -> Any:
        """Waits only until the members are found. The result has None for each of them."""
        return self._run(self._method.bind(args, kwargs), is_cast=True)

    def _run(self, arguments: dict[str, Any], *, is_cast: bool) -> Any:
        members, method = self._members, self._method
        if method.streams:
            text = "is a generator, and streams cannot be merged; open each one with `ref`"
            raise TypeError(f"ref_all: {method.title} {text}")

        async def send(owner: HandleOwner, to: str, seconds: float) -> Any:
            request = Invocation(method, to, arguments)
            if not is_cast:
                return await AwaitedMethod(owner, method, to, seconds)._call(request)
            request.is_cast = True
            if owner.awaits:
                request.pace = to, seconds
                return await owner.cast(to, request)

            # A blocking wait for one member would delay all others.
            request.pace = to, 0.0
            deadline = time.monotonic() + seconds
            while True:
                try:
                    return owner.cast(to, request)
                except Overloaded:
                    if time.monotonic() >= deadline:
                        raise
                await owner.pause(ROOM_POLL_SECONDS)

        limits = members.timeout, method.timeout, CALL_SECONDS
        round_ = Round(
            f"{'cast' if is_cast else 'call'} {method.title}",
            members.to,
            send,
            next(seconds for seconds in limits if seconds is not None),
            # Otherwise only the local members would get an argument that needs a pickle.
            check=lambda: Invocation(method, members.to, arguments).dump(""),
            own_pid="" if is_cast else members.own_pid,
        )
        if members.lend is None:
            return round_.wait(members.owner, return_exceptions=members.return_exceptions)
        return round_.block(
            members.owner, members.lend, return_exceptions=members.return_exceptions
        )


@markcoroutinefunction
class CoroutineAllMethod(AllMethod):
    """A method of an `AllHandle` for asyncio. `CoroutineMethod` explains the marks."""

    @markcoroutinefunction
    def cast(self, /, *args: Any, **kwargs: Any) -> Any:
        return super().cast(*args, **kwargs)
