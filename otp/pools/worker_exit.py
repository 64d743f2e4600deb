"""Ends a worker: runs what its own code has registered, and leaves alone what it has inherited."""

import atexit
import gc
import io
import os
import signal
import sys
import traceback
import warnings
from multiprocessing import util
lazy from types import FrameType
lazy from typing import NoReturn

from otp.pools import orphans
from otp.pools.place import IS_CHILDLESS, Place

STACK_SIGNALS = (signal.SIGRTMAX - 4, signal.SIGRTMAX - 3) if orphans.IS_LINUX else ()
"""Each shows the stack and ends the worker. The second works even while it is stuck in C."""
STREAM_ERRORS = (AttributeError, OSError, RuntimeError, ValueError)
"""A standard stream is None or closed, its reader has left, or a signal has interrupted it."""


def prepare(place: Place, *, has_inherited: bool) -> None:
    """Call this first, since `atexit` runs the earliest function last."""
    if has_inherited:
        gc.freeze()  # hides the files of the program, or of the fork server, from `_close_files`
    atexit.register(_finish, os.getpid(), place, closes_files=has_inherited)


def _finish(pid: int, place: Place, *, closes_files: bool) -> None:
    if os.getpid() != pid:
        return
    util._exit_function()  # type: ignore[attr-defined]
    if closes_files:  # a fork ends with `os._exit`
        _close_files()
    place.numbers()[IS_CHILDLESS] = not orphans.has_had_children()


def _close_files() -> None:
    """Writes the buffers of open files. A text comes first, then a class such as GzipFile."""

    def distance(file: io.IOBase) -> int:
        if isinstance(file, io.TextIOBase):
            return 0
        return 2 if type(file).__module__ == "_io" else 1

    # `isinstance` could run code of any object.
    base = io.IOBase.__base__ or io.IOBase
    files = [one for one in gc.get_objects() if issubclass(type(one), base)]
    for file in sorted(files, key=distance):
        try:
            if file.closed:
                continue
            if type(file).__module__ == "_io":  # it may be, or wrap, a standard stream
                file.flush()
            else:
                file.close()
        except ValueError:  # it is detached, or the file below it is closed
            continue
        except Exception as error:  # the disk is full, or it is a class of the user
            traceback.print_exception(error)


def flush_output() -> None:
    """Writes what a call has printed, which a later kill would lose."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except STREAM_ERRORS:
            continue


def end_fork(error: BaseException | None = None) -> NoReturn:
    """Ends a process that the user's function has forked, and that has returned from it."""
    code = 0
    if isinstance(error, SystemExit):
        code = error.code if isinstance(error.code, int) else int(error.code is not None)
    elif error is not None:
        traceback.print_exception(error)
        code = 1
    flush_output()
    os._exit(code)


def show_stack_at_timeout() -> None:
    """Lets the program ask where a call is stuck, before it kills this worker."""
    if not STACK_SIGNALS:
        return
    import faulthandler

    in_python, in_c = STACK_SIGNALS
    signal.signal(in_python, _show_stack_and_die)
    faulthandler.unregister(in_c)  # a worker of another pool may have forked this one
    signal.signal(in_c, signal.SIG_DFL)
    faulthandler.register(in_c, 2, all_threads=False, chain=True)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STACK_SIGNALS)


def _show_stack_and_die(_: int, innermost: FrameType | None) -> None:
    try:
        warnings.simplefilter("ignore")  # see `errors.traceback_text`
        frames = []
        for frame, line in traceback.walk_stack(innermost):
            if frame.f_globals.get("__package__") == __package__:
                break  # a fork also has the frames of its program
            frames.append((frame, line))
        stack = "".join(traceback.StackSummary.extract(reversed(frames)).format())
        text = f"otp: a call took longer than `call_timeout`, in process {os.getpid()}:\n{stack}"
        os.write(2, text.encode(errors="replace"))
        flush_output()
    finally:
        os.kill(os.getpid(), signal.SIGKILL)
