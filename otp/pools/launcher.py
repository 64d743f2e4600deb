"""Starts the workers of one pool, as processes of the program's `multiprocessing` context."""

import marshal
import multiprocessing
import os
import socket
import sys
import threading
import weakref
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from multiprocessing import connection
lazy from collections.abc import Callable, Iterator
lazy from multiprocessing.context import BaseContext
lazy from typing import Any

from otp.core.errors import StartError
from otp.pools import by_name, orphans, script_file, start_method, wire, worker
from otp.pools.dispatch import Backlog
from otp.pools.link import Link
from otp.pools.place import IS_CHILDLESS, ITEM, Place
lazy from otp.core.system import frozen
lazy from otp.pools.undertaker import Undertaker

if hasattr(os, "fork"):
    from otp.pools import forks, template

SOCKET_BUFFER_BYTES = 2 * 1024 * 1024
"""Lets an array of a megabyte go in one system call, where the system allows so much."""
_SO_NOSIGPIPE = 0x1022
"""On macOS, whose older versions have no MSG_NOSIGNAL."""
_STANDARD_MODULES_OF_WORKERS = (
    "multiprocessing.heap",
    "multiprocessing.popen_forkserver",
    "multiprocessing.synchronize",
)
"""A child of a fork server needs these to unpickle its arguments."""

_process: Any = multiprocessing.process
_program_ends: weakref.WeakSet[Any] = weakref.WeakSet()
"""The sockets and lifelines that must close when the program dies. So no fork may keep them."""
_opening = threading.RLock()
"""Keeps other threads from forking while such an end is not yet listed."""
_starting = threading.RLock()
"""Guards the settings of `multiprocessing` that a start changes for a moment."""


class Plan:
    """How the workers of a pool start."""

    def __init__(
        self,
        who: str,
        size: int,
        context: BaseContext,
        new_process: Callable[..., Any],
        setup: worker.Setup,
        calls_max: int | None,
    ) -> None:
        self.who = who
        """The pool's class, for errors."""
        self.size = size
        self.context = context
        self.new_process = new_process
        """Takes `target` and `args`."""
        self.setup = setup
        self.calls_max = calls_max
        self.forks = start_method.forks(context)
        self.main_by_value = not self.forks and not script_file.reaches_workers()
        self.checks_variables = False
        self.listen_to_logs: Callable[[], Any] = lambda: None
        """Returns None, or a listener with `socket`, `read`, `close` and `for_workers`."""


class Launcher:
    """Has the places of a pool, and what its workers share. Raises StartError."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._template: template.Template | None = None
        self._undertaker: Undertaker | None = None
        self._script: dict[str, str] = {}
        self._source: bytes | None = None
        """The content of the script at the start, if each worker reads it again."""
        self.logs: Any = None
        """The listener, if the workers forward their records."""
        self.free: list[Place] = []
        """The places that have had a worker, and have none now."""
        self.places: list[Place] = []

        if plan.forks:
            self._import_preload()
            self.places = [Place(n, plan.context, forks=True) for n in range(plan.size)]
            self.free = self.places[::-1]
            self._fork_template()
        else:
            self._prepare_interpreters()

    def _import_preload(self) -> None:
        for name in self._plan.setup.preload:
            try:
                __import__(name)
            except Exception as error:
                reason = f"preload: {name} raised {error!r}"
                raise StartError(who=self._plan.who, reason=reason) from error

    def _fork_template(self) -> None:
        self._template = template.Template(socket_pair(), self.places, self._new_fork)

    def _new_fork(self, sock: socket.socket, lifeline: Any, place: Place) -> Any:
        arguments = None, sock, lifeline, place, self._plan.setup
        return self._plan.new_process(target=worker.work, args=arguments)

    def _prepare_interpreters(self) -> None:
        """Records now what workers that are no forks must know of the program."""
        from importlib.util import find_spec
        from multiprocessing import spawn

        plan = self._plan
        if getattr(multiprocessing.current_process(), "_inheriting", False):
            raise script_file.guard_error(plan.who, "its top level calls a pool in each worker")
        if script_file.lacks_guard():
            raise script_file.guard_error(plan.who, f"{script_file.location()[0]} has no guard")
        for name in plan.setup.preload:
            package = name.partition(".")[0]
            if package not in sys.modules and find_spec(package) is None:
                reason = f"preload: there is no module {name!r}; check its name"
                raise StartError(who=plan.who, reason=reason)

        is_default = os.fsdecode(spawn.get_executable() or "") == (sys.executable or "")
        if is_default and frozen.interpreter() != sys.executable:  # as under uWSGI
            spawn.set_executable(frozen.interpreter())
        if script_file.has_script():
            file, module = script_file.location()
            path = os.path.normpath(os.path.join(_process.ORIGINAL_DIR or "", file))
            self._script = (
                {"init_main_from_name": module} if module else {"init_main_from_path": path}
            )
            if module or not _preloads_script(plan.context):
                self._source = _read_script()

        plan.setup.variables = None
        if plan.checks_variables:
            plan.setup.variables = _describe_variables(plan.who)

        self.logs = plan.listen_to_logs()
        plan.setup.forward_logs = None if self.logs is None else self.logs.for_workers
        self._undertaker = Undertaker(socket_pair())

    def start(self, *, is_first: bool) -> Link:
        """Starts a worker in a free place. `is_first`: the pool has no thread yet."""
        plan = self._plan
        if not self.free:
            self.places.append(Place(len(self.places), plan.context, forks=False))
            self.free.append(self.places[-1])
            assert self._undertaker is not None
            self._undertaker.watch(self.places[-1].mark)
        place = self.free[-1]
        place.numbers()[ITEM] = -1
        place.numbers()[IS_CHILDLESS] = 0
        if self._template is not None and not is_first and not self._template.is_alive():
            self._template.close()
            self._fork_template()

        with ExitStack() as undo, ExitStack() as theirs:
            sock, far = socket_pair()
            undo.callback(sock.close)  # `enter_context` would import `inspect`
            theirs.callback(far.close)
            with _opening:
                far_line, lifeline = connection.Pipe(duplex=False)
                _program_ends.add(lifeline)
            undo.callback(lifeline.close)
            theirs.callback(far_line.close)

            frames: list[bytes] = []
            if plan.forks:
                process = self._start_fork(far, far_line, place, is_first=is_first)
            else:
                process = self._start_interpreter(far, far_line, place, frames)
            undo.pop_all()

        self.free.pop()
        # Windows drops the unread answers of a dead process, so a crash would fail earlier calls.
        backlog = Backlog(plan.calls_max, sends_ahead=sys.platform != "win32")
        link = Link(place, process, sock, lifeline, backlog)
        link.unsent += frames
        return link

    def _start_fork(
        self, sock: socket.socket, lifeline: Any, place: Place, *, is_first: bool
    ) -> Any:
        assert self._template is not None
        process = self._new_fork(sock, lifeline, place)
        if is_first:
            process._Popen = partial(forks.Popen, lifeline=lifeline)
        else:
            process._Popen = partial(
                template.Popen, template=self._template, place=place, sock=sock, lifeline=lifeline
            )
        _start(process)
        del process._Popen
        return process

    def _start_interpreter(
        self, sock: socket.socket, lifeline: Any, place: Place, frames: list[bytes]
    ) -> Any:
        plan = self._plan
        if self._source is not None and _read_script() != self._source:
            reason = (
                f"{script_file.location()[0]} has changed, so a new worker would run other code "
                "than the first ones; undo the edit, or restart this program"
            )
            raise StartError(who=plan.who, reason=reason)
        arguments = _Script(self._script), sock, lifeline, place, _SetupAsFrame(plan, frames)
        process = plan.new_process(target=worker.work, args=arguments)
        try:
            with _preloading(plan):
                _start(process)
        except (EOFError, ConnectionError) as error:
            problem = "it has ended the fork server (stderr says how); if it calls a pool"
            raise script_file.guard_error(plan.who, problem) from error

        # The worker does both too, but only after the top level of the script, which may hang.
        orphans.set_mark(process.pid, place.mark)
        orphans.tie_to_lifeline(process.pid, lifeline)
        return process

    def close(self) -> None:
        """Call this when no worker is left."""
        if self._template is not None:
            self._template.close()
        if self._undertaker is not None:
            self._undertaker.close()
        if self.logs is not None:
            self.logs.close()


def _preloads_script(context: BaseContext) -> bool:
    """Whether the workers are forks of a server that has run the script once."""
    if start_method.method_of(context) != "forkserver":
        return False
    from multiprocessing import forkserver

    return script_file.MAIN in forkserver._forkserver._preload_modules  # type: ignore[attr-defined]


@contextmanager
def _preloading(plan: Plan) -> Iterator[None]:
    """Lets a fork server that starts now import once what each worker would import again."""
    if start_method.method_of(plan.context) != "forkserver":
        yield
        return
    from multiprocessing import forkserver

    ours = ["otp.pools.worker", *_STANDARD_MODULES_OF_WORKERS]
    if plan.setup.variables is not None:
        ours.append("otp.pools.variable_notice")
    server: Any = forkserver._forkserver
    with _starting:
        theirs = server._preload_modules
        try:
            server._preload_modules = [*theirs, *ours]
            yield
        finally:
            server._preload_modules = theirs


def _read_script() -> bytes | None:
    path = os.path.join(_process.ORIGINAL_DIR or "", script_file.location()[0])
    with suppress(FileNotFoundError, NotADirectoryError), open(path, "rb") as file:
        return file.read()
    return None  # it is deleted, or in a zip file


class _Script:
    """Runs the script in a worker, since "spawn" no longer finds it once the program is exiting."""

    def __init__(self, where: dict[str, str]) -> None:
        self._where = where

    def __reduce__(self) -> tuple[Any, ...]:
        from multiprocessing import spawn

        return spawn.prepare, (self._where,)


class _SetupAsFrame:
    """Pickles the setup during the start, as locks and queues demand, but as a frame.

    `multiprocessing` writes a process's arguments to a pipe whose reading end it still holds. With
    large `initargs`, a worker that dies early would block the program for ever.
    """

    def __init__(self, plan: Plan, frames: list[bytes]) -> None:
        self._plan = plan
        self._frames = frames

    def __reduce__(self) -> tuple[Any, ...]:
        plan = self._plan
        fds = getattr(multiprocessing.context.get_spawning_popen(), "_fds", [])
        count = len(fds)
        data = by_name.dumps(plan.setup, main_by_value=plan.main_by_value)
        if data is None:
            from otp.pools import by_value

            del fds[count:]  # a new process refuses to inherit a descriptor twice
            data = by_value.dumps(plan.setup, main_by_value=plan.main_by_value)
        self._frames += [wire.HEAD.pack(wire.SETUP, 0, len(data)), data]
        return type(None), ()


def _start(process: Any) -> None:
    """Starts it even in a daemonic process, such as Celery's: our workers leave no orphans."""
    with _starting, ExitStack() as restore:
        config = _process.current_process()._config
        if config.get("daemon"):
            config["daemon"] = False
            restore.callback(config.__setitem__, "daemon", True)
        for each in (config, process._config):  # "spawn" refuses the class of billiard's key
            each["authkey"] = _process.AuthenticationString(each["authkey"])

        main = vars(sys.modules[script_file.MAIN])
        if main.get("__file__") == "<stdin>":  # a worker would try to run that file
            restore.callback(main.__setitem__, "__file__", main.pop("__file__"))
        process.start()


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Returns the program's end, which never blocks and which no fork keeps, and the other one."""
    with _opening:
        ours, theirs = socket.socketpair()
        _program_ends.add(ours)
    ours.setblocking(False)
    for sock in (ours, theirs):
        with suppress(OSError):  # none of this is needed for a right result
            if sys.platform == "win32":  # there, it is a TCP connection
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
    if sys.platform == "darwin":
        with suppress(OSError):
            ours.setsockopt(socket.SOL_SOCKET, _SO_NOSIGPIPE, 1)
    return ours, theirs


def _describe_variables(who: str) -> tuple[str, bytes, bytes] | None:
    """Returns the arguments for the workers' `VariableGuard`, if there is anything to compare."""
    from otp.pools import variable_digests

    digests = variable_digests.for_workers()
    with suppress(*script_file.UNREADABLE):  # the workers will say so
        if digests:
            return who, marshal.dumps(script_file.compiled()), digests
    return None


def _after_fork() -> None:
    for lock in (_opening, _starting):
        lock._at_fork_reinit()  # type: ignore[attr-defined]
    for end in list(_program_ends):
        with suppress(OSError):
            end.close()
    _program_ends.clear()


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(
        before=_opening.acquire, after_in_parent=_opening.release, after_in_child=_after_fork
    )
