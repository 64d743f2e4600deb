"""The base class of actors."""

from __future__ import annotations

from typing import Any, ClassVar, NoReturn, cast

from otp.actor.host import ActorServer
from otp.core.encoding.handler_warnings import warn_of_missing_handler
from otp.core.messages import Reason
from otp.worker.methods import Hints, Method, functions_of, hints_of, is_async, methods_of


class _NoServer:
    """`self.otp` of an actor that a unit test has created."""

    cancelled = False

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"self.otp.{name} needs a node; in a unit test, set `otp` to a mock")


class Actor:
    """A class that runs in its own process, and whose public methods other processes can call::

        import otp

        class Counter(otp.Actor):
            def __init__(self, start: int = 0) -> None:     # runs in the new process
                self.count = start

            def add(self, n: int) -> int:
                self.count += n
                return self.count

        tree = otp.Supervisor("root", children=[
            otp.ChildSpec("counter", Counter, args={"start": 10}),
        ])

        if __name__ == "__main__":
            with otp.start(tree) as node:
                assert node.ref(Counter, "counter").add(5) == 15

    A method may be an `async def`, and a generator streams its items. An exception in a call is
    raised in the caller, and the actor keeps running. An exception in a cast, a timer or a
    background task crashes the actor: the supervisor then starts a new one, which runs `__init__`
    again.

    These class attributes change how it runs:

    - `concurrency`: how many methods can run at once, 1 by default. More need an `async def`.
    - `call_timeout`: the time limit for a call in seconds, none by default. When it expires, an
      `async def` is cancelled, and the process of a plain `def` is killed.
    - `refuses`: the exceptions that are passed to the caller, all by default. Any other exception
      crashes the actor.
    - `kill_on_cancel`: if True, cancelling a running deferred call kills the process.
    - `stream_timeout`: the seconds after which an unread stream is closed, 60 by default.
    - `idle_timeout`: the idle seconds after which `on_message` receives an `otp.Timeout`.
    - `trap_exit`: if True, the exit of a linked process arrives as `otp.Exit` in `on_message`.

    `self.otp` has timers (`after`, `every`), handles of other actors (`ref`) and monitors.

    A class that defines both `on_hand_over(self)` and `on_take_over(self, state)` keeps its state
    in a deploy: the second gets what the first has returned in the old process.

    Without a node, an actor is an ordinary object: `Counter().add(5)`.
    """

    concurrency: int = 1
    """How many methods can run concurrently. They start in the order in which they were called. The
    default of 1 holds even across `await`, so the state needs no locks. A higher value requires an
    `async def`. You can also set it in `__init__`. Background tasks do not count towards it."""
    refuses: ClassVar[tuple[type[Exception], ...]] = (Exception,)
    """The exceptions that are passed to the caller. Any other exception crashes the actor."""
    call_timeout: float | None = None
    """The time limit in seconds for a call, or for one item of a stream. When it expires, an `async
    def` is cancelled and its caller gets CallTimeout. The process is killed if the method is a
    plain `def`, or an `async def` that is still running a second later. Its callers then get
    ServerDown."""
    kill_on_cancel: ClassVar[bool] = False
    """If True, the process is killed and restarted when a durable actor cancels the deferred call
    that it runs. That stops C code, and counts as no crash. It needs a `concurrency` of 1."""
    stream_timeout: float = 60.0
    """The number of seconds after which an unread stream is closed."""
    idle_timeout: float | None = None
    """The number of idle seconds after which `on_message` receives an `otp.Timeout`."""
    trap_exit: ClassVar[bool] = False
    """If True, the exit of a linked process arrives as `otp.Exit` in `on_message`. If False, this
    actor also exits, unless the reason is "normal"."""

    otp: ActorServer = cast(ActorServer, _NoServer())
    """The server that hosts this actor: timers, handles of other actors, monitors and more."""

    def on_start(self) -> Any:
        """Runs after `__init__`. The actor is ready once this returns. May be `async`.

        Use it for setup that must be awaited. If it raises, the start of the child fails.
        """

    def on_stop(self, reason: Reason, /) -> Any:
        """Runs before the actor exits, even after a crash, but not after a kill. May be `async`.

        `reason` says why: its `kind` is "shutdown" if the supervisor stops the actor.
        """

    def on_message(self, message: Any, /) -> Any:
        """Handles other messages: those from `send`, `otp.Down`, `otp.Exit` and `otp.Timeout`.

        Annotate `message` with the classes that it accepts. It may be `async`.
        """
        if type(self).on_message is Actor.on_message:  # not through `super()`
            warn_of_missing_handler(self, "on_message", message)

    # Lower packages ask the class, so that they need not import this one.

    @classmethod
    def _otp_methods(cls) -> dict[str, Method]:
        return methods_of(cls)

    @classmethod
    def _otp_hints(cls) -> dict[str, Hints]:
        """Returns the annotations of the methods, for a process that does not have their script."""
        hints = {name: method.hints for name, method in methods_of(cls).items()}
        return {**hints, "on_message": hints_of(cls.on_message)}

    @classmethod
    def _otp_loop_module(cls) -> str:
        """Returns the module that runs this actor. Only that for an `async def` imports asyncio."""
        has_async = any(map(is_async, functions_of(cls).values()))
        return "otp.actor.async_loop" if has_async else "otp.actor.blocking_loop"
