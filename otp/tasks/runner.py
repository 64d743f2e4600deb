"""The processes that run tasks."""

from __future__ import annotations

import atexit
import os
import pickle
import struct
import sys
import time
import traceback
import warnings
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import BuiltinFunctionType, CoroutineType, FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, NoReturn

from otp.core import pickling, raised, script
from otp.core.errors import Stop
from otp.core.imports import importer
from otp.core.messages import TRUSTED_MESSAGES, Message
from otp.core.node_files.run_marker import new_results
from otp.core.pickled import Pickled, dump_beside
from otp.core.protocol.frames import LEAVE
from otp.core.system.call_timer import CallTimer
from otp.core.system.fork_memory import OwnMemory
from otp.core.system.safe_paths import folder, open_file, remove_file
from otp.worker import number_settings, process_end
from otp.worker.call import UNKNOWN_FUNCTION, ReleaseTask, RunCall, RunTask
from otp.worker.exit_reasons import exception_reason
from otp.worker.gen_server import From, GenServer, NoReply
from otp.worker.rights import Rights

if TYPE_CHECKING:
    from otp.tasks.program_logging import ToProgram
    from otp.tasks.script_run import ScriptRun

UNCLAIMED_SECONDS_MAX = 10.0
"""A task exits after this time if it gets no call, or if nobody confirms its last result. A call is
repeated after a restart of the mailroom, so a task must keep its result until then."""
PROTOCOL = pickle.HIGHEST_PROTOCOL
PLAIN = frozenset([bool, int, float, type(None)])
"""Types of small results, which need no care. This makes tiny tasks faster."""
FUNCTIONS_BYTES_MAX = 16 * 1024 * 1024
"""Functions that a process keeps for later calls, as the size of their pickles."""
FUNCTIONS_MAX = 4096
"""The same as a number: a program may make a new partial or lambda for each call."""


def encode_result(
    function: Callable[..., Any], *arguments: Any
) -> tuple[bytes | Pickled, Exception | None]:
    """Calls a function. Returns its result for `unpack_result`, and the exception that it raised.

    The result is pickled: (value, packed exception, reason).
    """
    try:
        value = function(*arguments)
        if type(value) is CoroutineType:
            value = process_end.run_coroutine(value)
        process_end.end_fork()
        if type(value) in PLAIN:
            return pickle.dumps((value, None, None), PROTOCOL), None
        return pickling.refer((value, None, None))[0], None
    except Exception as problem:
        process_end.end_fork(problem)
        error = script.current().explain(problem)
        return _encode_error(error), error


def _encode_error(error: Exception) -> bytes | Pickled:
    return dump_beside((None, raised.pack(error, pickles=True), exception_reason(error)))


def _loads(data: bytes | Pickled) -> Any:
    """Unpickles part of a call. No node may start while this imports a module."""
    importer.imports_children = True
    try:
        return pickling.loads(data)
    finally:
        importer.imports_children = False


def _call_and_check(call: Callable[[], Any], program: script.Program, used: set[str]) -> Any:
    """Raises RuntimeError if a copy of one of the script's variables has changed meanwhile."""
    from otp.core.variables.copies import CopyCheck  # only now: it loads cloudpickle

    check = CopyCheck.before_call(program)
    try:
        value = call()
        if type(value) is CoroutineType:
            value = process_end.run_coroutine(value)
    except Exception:
        check.after_call(used)  # the change may be the cause
        raise
    check.after_call(used)
    return value


def raise_error(error: BaseException, *_: Any, **__: Any) -> None:
    """Stands for a function that fails with this error."""
    raise error


class _Known(NamedTuple):
    """A function that was loaded. An object with a state is None: each call gets a new one."""

    function: Callable[..., Any] | None
    size: int
    pickled: bytes | Pickled
    program: str
    used: set[str]
    """The variables of the script that it may use."""


class Runner(GenServer):
    """The worker that runs the functions of tasks, one at a time.

    It is killed when the process `owner` exits.
    """

    _otp_rights: ClassVar[Rights] = {}

    def __init__(self, owner: str | None = None) -> None:
        self.result: bytes | Pickled = b""
        self.number = 0  # of the call with this result
        self.functions: OrderedDict[bytes, _Known] = OrderedDict()
        """By their digests or pickles. The least recently used one is first."""
        self._functions_bytes = 0
        self._check: Callable[[object], None] | None = None
        """Examines each new function for a notice."""
        script.on_release.append(self._forget)
        if owner:
            self._process.exit_with(owner)
        self.timer = None if owner is None else self._set_timer()

    def _set_timer(self) -> int:
        return self.send_after(UNCLAIMED_SECONDS_MAX, ReleaseTask())

    def handle_call(
        self, request: RunTask | RunCall, sender: From[bytes | Pickled]
    ) -> bytes | Pickled:
        if isinstance(request, RunTask) or (request.number and request.number == self.number):
            return self.result  # the mailroom has lost the first reply
        if self.timer is not None:
            self.cancel_timer(self.timer)
            self.timer = None
        if request.program:
            script.enter(request.program)
        key = request.digest or request.function
        if key not in self.functions and not self._load(key, request.function):
            return UNKNOWN_FUNCTION
        self.functions.move_to_end(key)  # a function in use keeps what it has captured
        result, error = encode_result(self._call, key, request)
        self.number, self.result = request.number, result if request.number else b""
        if request.is_last:
            self._set_timer()
            if error is not None:
                sender.reply(result)
                raise Stop(exception_reason(error).text)  # the node reports it, too
        return result

    def _call(self, key: bytes, request: RunCall) -> Any:
        arguments, keywords = _loads(request.arguments)
        function, _, pickled, program_id, used = known = self.functions[key]
        if function is None:
            function = _loads(pickled)
        elif pickled:
            self.functions[key] = known._replace(function=None)

        program = script.get(program_id)
        if not program.copies:
            return function(*arguments, **keywords)
        call = partial(function, *arguments, **keywords)
        return _call_and_check(call, program, used | program.take_used())

    def _load(self, key: bytes, pickled: bytes | Pickled) -> bool:
        """Loads a function. Forgets the least recently used ones, if there is no room.

        Returns False if this process needs the function again, with all its variables.
        """
        if not pickled:
            return False
        program, known = script.current(), self.functions
        received = program.received
        program.take_used()
        try:
            function = _loads(pickled)
            is_code = isinstance(function, FunctionType | BuiltinFunctionType | type)
        except script.UnknownVariable:
            return False
        except Exception as error:  # each call with this function fails with it
            function, is_code = partial(raise_error, error), True
        used = program.take_used()
        if self._check is not None:
            self._check(function)
        if isinstance(pickled, Pickled):
            size = 0 if pickled.is_large else len(pickled.data)
        else:
            size = len(pickled)
        size = max(0, size - (program.received - received))  # variables of the script stay

        self._functions_bytes += size
        while known and (
            self._functions_bytes > FUNCTIONS_BYTES_MAX or len(known) >= FUNCTIONS_MAX
        ):
            _, unused = known.popitem(last=False)
            self._functions_bytes -= unused.size
        known[key] = _Known(function, size, b"" if is_code else pickled, program.id, used)
        return True

    def _forget(self, program: str) -> None:
        """Drops the functions of a script that its host has freed."""
        for key in [key for key, known in self.functions.items() if known.program == program]:
            self._functions_bytes -= self.functions.pop(key).size
        script.leave(program)

    def handle_cast(self, message: ReleaseTask) -> None:
        raise Stop("normal")

    def handle_info(self, message: ReleaseTask) -> None:
        raise Stop("normal")


# ---------------------------------------------------------------- the processes of a pool


INITIALIZER = "the pool's initializer"


class InitializerFailed(Exception):
    """The answer of a process whose initializer has failed.

    `began` is when the initializer began (monotonic), and `result` is for `unpack_result`.
    """

    step = INITIALIZER
    """The step of the start that has failed."""

    def __init__(self, began: float, result: bytes | Pickled) -> None:
        super().__init__(began, result)
        self.began, self.result = began, result


class ReleaseScripts(Message, frozen=True, tag="otp.worker.ReleaseScripts"):
    """Tells a worker, which may get no further call, that its program has freed a script."""

    census: str


TRUSTED_MESSAGES.add(ReleaseScripts)


class PoolRunner(Runner):
    """The worker of an executor's pool, which runs one call at a time.

    If the `initializer` fails, the process answers the next call with its exception, and exits. The
    process also exits after `tasks_max` calls, or after a call that has left it with more than
    `memory_max` bytes. 0 is no limit. It is killed if a call takes longer than `seconds_max`.
    `finalizer` runs at its exit. `argv` and the arguments after it describe the program. With
    `script_run`, its script runs first, and fails as an initializer does.
    """

    restart_timer: ClassVar[Callable[[], None] | None] = None
    """Gives the next item of a chunk the whole time of a call."""

    def __init__(
        self,
        initializer: Callable[..., object] | None = None,
        arguments: tuple[Any, ...] = (),
        tasks_max: int = 0,
        memory_max: int = 0,
        seconds_max: float | None = None,
        finalizer: Callable[[], object] | None = None,
        argv: tuple[str, ...] = (),
        script_run: ScriptRun | None = None,
        **logging_setup: Any,
    ) -> None:
        super().__init__()
        self._tasks, self._tasks_max, self._memory_max = 0, tasks_max, memory_max
        self._memory = OwnMemory()
        self._broken: bytes | Pickled = b""
        self._refusal: bytes | Pickled = b""
        """The answer to every call, if a new process would not help."""
        self._claims: dict[str, Claims] = {}
        """For programs that send a call ahead."""
        if finalizer is not None:
            atexit.register(finalizer)
        self._timer = None if seconds_max is None else CallTimer()
        if self._timer is not None and seconds_max is not None:
            PoolRunner.restart_timer = partial(self._timer.start, float(seconds_max))
        if argv:
            sys.argv = list(argv)
        self._logging: ToProgram | None = None
        if logging_setup:
            from otp.tasks import log_setup

            self._logging = log_setup.install_in_worker(**logging_setup)
        if script_run is not None:
            self.continue_with(partial(self._run_script, script_run))
        elif initializer is not None:
            self.continue_with(partial(initializer, *arguments))

    def _run_script(self, script_run: ScriptRun) -> object:
        """Runs the top level of the program's script, and then its initializer."""
        from otp.tasks.script_run import Unguarded

        began = time.monotonic()
        try:
            setup = script_run.run()
        except Unguarded as stop:
            refusal = script_run.missing_guard(stop)
            # The program may never read its results. One write keeps the workers' lines apart.
            print(f"{refusal}\n", end="", file=sys.stderr, flush=True)
            self._refusal = _encode_error(refusal)
            return None
        except Exception as error:
            process_end.end_fork(error)
            self._break(began, error, f"the script's top level{script_run.place_of(error)}")
            return None

        self._check = setup.get("check")
        if "finalizer" in setup:
            atexit.register(setup["finalizer"])
        if "initializer" in setup:
            return setup["initializer"](*setup["arguments"])
        return None

    def handle_continue(self, initializer: Callable[[], object]) -> None:
        """Runs the initializer, after the supervisor knows that the process has started.

        So an initializer that kills its process fails a call, and callers do not wait for ever.
        """
        began = time.monotonic()
        if (program := script.current()).copies:
            initializer = partial(_call_and_check, initializer, program, program.take_used())
        with number_settings.initializing():
            _, error = encode_result(initializer)
        if error is not None:
            self._break(began, error, INITIALIZER)

    def _break(self, began: float, error: Exception, step: str) -> None:
        """Lets the next call fail, because a step of the start has failed."""
        traceback.print_exception(error)
        failure = InitializerFailed(began, _encode_error(error))
        failure.step = step
        self._broken = _encode_error(failure)

    def handle_call(
        self, request: RunTask | RunCall, sender: From[bytes | Pickled]
    ) -> bytes | Pickled:
        claims = self._claims.get(sender.pid)
        if claims is not None and not claims.claim(sender.ref):
            self._process.lanes.forget(sender.pid, sender.ref)
            return NoReply
        if self._broken:
            self._reply_and_exit(sender, self._broken)
        if PoolRunner.restart_timer is not None:
            PoolRunner.restart_timer()
        reply = self._refusal or super().handle_call(request, sender)
        if self._timer is not None:
            self._timer.stop()
        self._tasks += 1
        is_large = self._memory_max and self._memory.exceeds(self._memory_max)
        if (self._tasks == self._tasks_max or is_large) and not self._refusal:
            self._reply_and_exit(sender, reply)
        if claims is None:
            return reply
        sender.reply(reply)
        self._process.outgoing.flush_lanes()  # a crash in the next call must not lose a long reply
        return NoReply

    def handle_cast(self, message: ReleaseTask | UseClaims | ReleaseScripts) -> None:
        if isinstance(message, UseClaims):
            claims = self._claims[message.caller] = Claims(message.path)
            claims.remove()
            warnings.showwarning = partial(_send_warning, message.logs)
            if self._logging is not None:
                self._logging.connect(message.logs)
        elif isinstance(message, ReleaseScripts):
            script.release(message.census)
        else:
            super().handle_cast(message)

    def _reply_and_exit(self, sender: From[bytes | Pickled], reply: bytes | Pickled) -> NoReturn:
        self._process.post(LEAVE, "", 0, b"")  # or the reply would bring the next call
        sender.reply(reply)
        raise Stop("normal")


def _send_warning(path: str, *warning: Any) -> None:
    from otp.tasks import program_logging  # only now, since it imports logging

    program_logging.send_warning(path, *warning)


# ---------------------------------------------------------------- which process runs a call

# A program sends each process a call ahead. If another process is free earlier, the program takes
# the call back, and sends it there. Each call has a token in a named pipe. Whoever reads the token
# has the call: the process runs it, or the program takes it back. The kernel gives it to one only.

_TOKEN = struct.Struct("=Q")


class UseClaims(Message, frozen=True, tag="otp.worker.UseClaims"):
    """Tells a worker to claim each call of `caller` from the named pipe at `path` first.

    The process removes the path when it has opened it, which is after its initializer. `logs` is
    the socket for log records and warnings.
    """

    caller: str
    path: str
    logs: str = ""


TRUSTED_MESSAGES.add(UseClaims)


class Claims:
    """A named pipe of tokens that decides whether a call is started or taken back."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._fd = open_file(path, os.O_RDWR | os.O_NONBLOCK)
        self._next = 0

    @classmethod
    def create(cls, run_dir: str) -> Claims:
        """Creates a named pipe, which the node removes at its exit at the latest."""
        path = new_results(run_dir)
        with folder(run_dir) as fd:
            os.mkfifo(os.path.basename(path), 0o600, dir_fd=fd)
        return cls(path)

    def add(self, *calls: int) -> None:
        """Adds the tokens of calls, before the program sends the calls."""
        os.write(self._fd, b"".join(map(_TOKEN.pack, calls)))

    def take(self) -> int:
        """Takes the first token. Returns the number of its call, or 0 if there is none."""
        try:
            return int(_TOKEN.unpack(os.read(self._fd, _TOKEN.size))[0])
        except BlockingIOError:
            return 0

    def claim(self, call: int) -> bool:
        """Returns whether this process may run the call, whose message has arrived."""
        token = self._next or self.take()
        self._next = token if token != call else 0  # the tokens come in the order of the calls
        return token == call

    def remove(self) -> None:
        """Removes the path. Those who have opened the pipe can still use it."""
        with suppress(OSError):  # its disk may be read-only by now
            remove_file(self.path)

    def close(self) -> None:
        os.close(self._fd)
