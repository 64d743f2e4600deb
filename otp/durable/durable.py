"""The base class of durable actors, and their `self.otp`."""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, overload

from otp.core.imports.importer import is_durable
from otp.core.messages import Address
from otp.durable.classes.fields import default_of, field_problems, fields_of
from otp.durable.classes.later import LaterServer, Planned, RecordedCall, later_handle
from otp.durable.classes.outcome import Outcome, name_of_then
from otp.durable.classes.state import read_object
from otp.values.type_check import type_problem
from otp.worker.gen_server import GenServer
from otp.worker.handles import key_problem
from otp.worker.methods import HOOKS, Hints, Method, functions_of, methods_of

A = TypeVar("A")

VERSION_MAX = ATTEMPTS_MAX = 1 << 60
FIELDS = "otp.fields"
"""Stands for the fields among the annotations of the methods."""


def _check_name(function: str, name: object) -> None:
    if not isinstance(name, str):
        raise TypeError(f"{function}: the name of a call must be a string, not {name!r}")
    if problem := key_problem("name", name):
        raise ValueError(f"{function}: {problem}")


class Deletion(NamedTuple):
    """The fields and the deferred calls as `delete` found them, and the names assigned since."""

    snapshots: dict[str, object]
    planned: list[Planned]
    assigned: set[str]


class DurableContext:
    """The `self.otp` of a durable actor. It collects a method's effects other than field changes.

    Without a node, these effects are only recorded, so a unit test can set `key` and inspect the
    other attributes.
    """

    key: str
    """The key of this object."""
    deleted: bool
    """Whether `delete` was called."""
    calls: list[tuple[Address, str, dict[str, Any], float]]
    """The calls made through `later`, each with its address, method, named arguments and `after`.
    """
    cancelled: list[str]
    """The names that were passed to `cancel`."""

    def __init__(self) -> None:
        self.key, self.deleted = "", False
        self.calls = []
        self.cancelled = []
        self._planned: list[Planned] = []
        self._withdrawn: list[Planned] = []  # cancelled at once, but with a `then`
        self._snapshots: Callable[[], dict[str, object]] = dict  # a shard replaces it
        self._deletion: Deletion | None = None

    @overload
    def later(
        self,
        cls: type[GenServer],
        to: Address,
        *,
        key: str | None = None,
        after: float | timedelta = 0,
        retry: bool = False,
        name: str | None = None,
        attempts: int | None = None,
        then: Callable[[Outcome[Any]], object] | None = None,
    ) -> LaterServer: ...
    @overload
    def later(
        self,
        cls: type[A],
        to: Address,
        *,
        key: str | None = None,
        after: float | timedelta = 0,
        retry: bool = False,
        name: str | None = None,
        attempts: int | None = None,
        then: Callable[[Outcome[Any]], object] | None = None,
    ) -> A: ...
    def later(
        self,
        cls: type,
        to: Address,
        *,
        key: str | None = None,
        after: float | timedelta = 0,
        retry: bool = False,
        name: str | None = None,
        attempts: int | None = None,
        then: Callable[[Outcome[Any]], object] | None = None,
    ) -> Any:
        """Returns a handle for deferred calls, which are saved together with this method's changes.

        Calls on the handle return None. Each one is made after `after` seconds, but never before
        the changes are on disk, and is retried until it is answered. A durable key receives the
        call exactly once, so a call to the actor's own key works as a timer. Other actors receive
        it at least once. For a `GenServer`, use `call(request)` on the handle.

        With `retry`, a call that raises is repeated until it returns, and undelayed calls to
        another durable key arrive in order. Without it, such a call is kept as failed, as is one
        that crashes its worker three times.

        A timer or a job, which is a call to an actor, a pool or a server, may have a `name` for
        `cancel`. It cancels this key's earlier call of that name. A job has two more options:

        - `attempts`: how often it is tried, after exceptions and crashes alike.
        - `then`: a method of this object that takes an `otp.Outcome`. It runs exactly once, with
          the result or the final error, unless the key is deleted first.
        """
        if not isinstance(retry, bool):
            raise TypeError(f"later: `retry` is {retry!r}; use True or False")
        if name is not None:
            _check_name("later", name)
        if attempts is not None and not (type(attempts) is int and 1 <= attempts <= ATTEMPTS_MAX):
            raise ValueError(f"later: `attempts` is {attempts!r}; use a whole number from 1")
        if attempts is not None and retry:
            raise ValueError("later: `retry=True` repeats a call for ever; remove it or `attempts`")
        if (attempts is not None or then is not None) and is_durable(cls):
            raise ValueError(
                f"later: `attempts` and `then` are for actors, pools and servers, but "
                f"{cls.__name__} is durable; use `retry=True`, and let it call back"
            )
        then_name = "" if then is None else name_of_then(then, self)

        def note(call: RecordedCall, planned: Planned) -> None:
            if name is not None:
                self._replace(name)
            self.calls.append(call)
            if retry or name or attempts or then_name:
                planned = planned._replace(
                    retry=retry, name=name or "", attempts=attempts or 0, then=then_name
                )
            self._planned.append(planned)

        return later_handle(cls, to, key, after, note)

    def cancel(self, name: str) -> None:
        """Cancels this key's timer or job with that name, if any, when the method returns.

        A running `async def` is cancelled, and a plain `def` sees `self.otp.cancelled`, unless its
        class has `kill_on_cancel`. The job's `then` gets an outcome with `cancelled`.
        """
        _check_name("cancel", name)
        self._replace(name)
        self.cancelled.append(name)

    def _replace(self, name: str) -> None:
        """Forgets a call that this very method has made."""
        for index, planned in enumerate(self._planned):
            if planned.name == name:
                if planned.then:
                    self._withdrawn.append(planned)
                del self._planned[index]
                del self.calls[index : index + 1]  # a unit test may have cleared the list
                return

    def delete(self) -> None:
        """Removes this key and its timers when the method returns. Calls to others are kept.

        Their `then` never runs.

        If the method goes on to change a field or set a timer, its call raises TypeError, and
        nothing is saved.
        """
        self.deleted = True
        self._deletion = Deletion(self._snapshots(), [*self._planned], set())

    if not TYPE_CHECKING:  # else type checkers would accept any name

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(
                f"a durable actor has no self.otp.{name}, since it cannot wait for other "
                "processes; for calls and timers, use self.otp.later"
            )


class Durable:
    """One object per key, whose annotated fields are saved to disk before a call returns::

        import otp

        class Account(otp.Durable):
            balance: int = 0

            def deposit(self, amount: int) -> int:
                self.balance += amount
                return self.balance

        tree = otp.Supervisor("bank", children=[
            otp.ChildSpec("accounts", Account, durable={"dir": "data"}),
        ])

        if __name__ == "__main__":
            with otp.start(tree) as node:
                balance = node.ref(Account, "accounts", key="ann").deposit(5)  # 5, next time 10

    Each field needs a default. Each call gets a new object with the saved values. An exception
    discards the object and is raised in the caller. After a crash a method may run twice, but only
    one run counts. A method should therefore only change its own fields, and leave all other
    effects to `self.otp.later`.

    The class attribute `call_timeout` limits a method to 5 seconds by default. When it expires, the
    process that holds the key is killed and restarted.

    To rename or convert fields, write `class Account(otp.Durable, version=2, upgrade=function)`.
    The function gets the plain values of an older state and its version, and returns the new ones.

    Without a node it is an ordinary object: `Account(balance=3).deposit(5)`.
    """

    call_timeout: float = 5.0
    """The time limit in seconds for a method. If it expires, the shard is killed and restarted."""
    otp: DurableContext
    """The context of this object: its key, `later`, `cancel` and `delete`."""

    _otp_version = 1

    def __init_subclass__(
        cls,
        version: int | None = None,
        upgrade: Callable[[dict[str, Any], int], dict[str, Any]] | None = None,
        **others: Any,
    ) -> None:
        # These are keywords, since a class may have a field `version` or a method `upgrade`.
        if upgrade is None and version is not None and _base_takes(cls, "version"):
            others["version"] = version
            version = None
        super().__init_subclass__(**others)
        if version is None and upgrade is None:
            return
        if type(version) is not int or not 1 <= version <= VERSION_MAX:
            raise TypeError(f"{cls.__name__}: `version` is {version!r}; count up from 1")
        if (version > 1) != callable(upgrade):
            raise TypeError(
                f"{cls.__name__}: write `version=2, upgrade=function`; version 1 has no upgrade, "
                "and every later version needs one"
            )
        cls._otp_version = version
        cls._otp_upgrade = upgrade  # type: ignore[attr-defined]

    def __init__(self, /, **fields: Any) -> None:
        cls = type(self)
        known = fields_of(cls)
        for name in fields.keys() - known.keys():
            raise TypeError(f"{cls.__name__} has no field {name!r}; it has {', '.join(known)}")
        for name in known:
            setattr(self, name, fields[name] if name in fields else default_of(cls, name))
        self.otp = DurableContext()

    if not TYPE_CHECKING:  # else type checkers would accept any name

        def __setattr__(self, name: str, value: Any) -> None:
            # No snapshot shows that a field got the value that it had before `delete`.
            context = self.__dict__.get("otp")
            if type(context) is DurableContext and context._deletion is not None:
                context._deletion.assigned.add(name)
            super().__setattr__(name, value)

    # Lower packages ask the class, so that they need not import this one.

    @classmethod
    def _otp_methods(cls) -> dict[str, Method]:
        return methods_of(cls)

    @classmethod
    def _otp_hints(cls) -> dict[str, Hints]:
        """Returns all annotations, for a process that does not have the script of the class."""
        hints = {name: method.hints for name, method in methods_of(cls).items()}
        return {**hints, FIELDS: fields_of(cls)}

    @classmethod
    def _otp_load(cls, key: str, state: bytes) -> Any:
        """Returns the object of a saved state, for reading. Raises ValueError."""
        loaded = read_object(cls, state)
        loaded.otp.key = key
        return loaded

    @classmethod
    def _otp_loop_module(cls) -> str:
        return "otp.durable.shard"

    @classmethod
    def _otp_durable_warnings(cls) -> Iterator[str]:
        """Yields the annotations whose values can never be saved. The rest of the class works."""
        try:
            hints = {f"{cls.__name__}.{name}": hint for name, hint in fields_of(cls).items()}
        except NameError, TypeError:  # `field_problems` reports it
            return
        for method in methods_of(cls).values():
            for name, hint in method.argument_types.items():
                hints[f"{method.title}: the argument {name}"] = hint
            hints[f"{method.title}: the result"] = method.result_type
        for subject, hint in hints.items():
            if found := type_problem(hint):
                yield f"{subject}{found.path} cannot be saved: {found.problem}; {found.remedy}"

    @classmethod
    def _otp_durable_problems(cls) -> Iterator[str]:
        """Yields why a shard cannot run this class."""
        name, seconds = cls.__name__, cls.call_timeout
        if "__dataclass_fields__" in vars(cls):
            yield f"{name} cannot be a dataclass: remove `@dataclass`, and keep its annotations"
            return
        yield from field_problems(cls)
        if cls.__init__ is not Durable.__init__:
            yield f"{name} cannot have an `__init__`: give its fields defaults instead"
        if hasattr(cls, "otp"):
            yield f"{name}.otp is reserved for the durable actor's context: use another name"
        if not (type(seconds) in (int, float) and 0 < seconds < float("inf")):
            yield f"{name}.call_timeout is {seconds!r}: use a positive number of seconds"
        for hook in sorted(HOOKS & functions_of(cls).keys()):
            yield f"{name}.{hook} would never run, since a key has no process: remove it"
        for method in methods_of(cls).values():
            if method.streams:
                yield (
                    f"{method.title} is a generator, but a call can only return "
                    "one result: return a list"
                )
            elif method.is_async:
                text = "is an `async def`, but a durable method cannot wait"
                yield f"{method.title} {text}: remove `async`"


def _base_takes(cls: type, keyword: str) -> bool:
    """Whether a base class after `Durable` names a class keyword, or keeps all of them.

    `**kwargs` alone proves nothing: `Generic` forwards them to `object`, which refuses them.
    """
    for base in cls.__mro__[cls.__mro__.index(Durable) + 1 :]:
        if code := getattr(inspect.unwrap(base.__init_subclass__), "__code__", None):
            names, _, kwargs = inspect.getargs(code)
            forwards = any(one.opname == "DICT_MERGE" for one in dis.get_instructions(code))
            if keyword in names or (kwargs and (keyword in code.co_consts or not forwards)):
                return True
    return False
