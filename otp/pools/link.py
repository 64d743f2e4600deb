"""The program's side of one worker: its process, its socket, and the way it will end."""

import os
import socket
from collections import deque
from contextlib import suppress
from time import monotonic
lazy from typing import Any

from otp.core import phrases
from otp.core.reason import Reason
from otp.pools import orphans, wire
from otp.pools.dispatch import Backlog
from otp.pools.place import IS_CHILDLESS, ITEM, TICKS, Place
from otp.pools.worker_exit import STACK_SIGNALS

STACK_SECONDS = 0.5
"""How long a worker gets for each of its ways to show the stack of a call that has timed out."""
EXIT_CODE_SECONDS_MAX = 2.0
"""A fork server reports an exit a moment after it."""
UNKNOWN_EXIT_CODE = 255
"""For a worker whose template has died, or whose exit the program has reaped or ignores."""
NEVER = float("inf")

KILLED = Reason("killed")
TIMED_OUT = Reason("killed", f"a call took longer than `{phrases.CALL_TIMEOUT}`")


class Link:
    """Only a thread that holds the engine's lock may use it. It never blocks on the socket."""

    def __init__(
        self, place: Place, process: Any, sock: socket.socket, lifeline: Any, backlog: Backlog
    ) -> None:
        self.place = place
        self.process = process
        self.socket = sock
        self.backlog = backlog
        self.read = wire.Reader(sock).read
        self.unsent: deque[Any] = deque()
        self.pidfd = _open_pidfd(process.pid)
        self._popen = process._popen  # the program may close the `Process`
        self._lifeline = lifeline
        self._numbers = place.numbers()

        self.born_after = 0
        """The serial of the newest call at its start. If the start fails, later calls try again."""
        self.follows_crash = False
        self.is_ready = False
        self.start_error: wire.Body | None = None
        self.stopped_at = NEVER
        """When it was asked to exit, was killed, or began to exit by itself (monotonic)."""
        self.reason: Reason | None = None
        """Why it exits, if more is known than its exit code."""
        self.has_crashed = False
        """True once it is known that its exit is not an orderly one."""
        self.kill_at = NEVER
        self._stack_signals: list[int] = []

        self.is_deaf = False
        """True after the end of its socket."""
        self.deaf_at = NEVER
        self.has_exited = False
        """True once its pidfd says so."""
        self.look_at = monotonic()
        """Without a pidfd: when to ask next whether it has exited."""
        self.events = 0
        """Those for which the engine's selector watches its socket."""
        self.is_calm = False
        """True while nothing but a call, or an event of the selector, can concern it."""

    def item(self) -> int:
        return self._numbers[ITEM]

    def progress(self) -> tuple[int, int]:
        return self._numbers[ITEM], self._numbers[TICKS]

    def flush(self) -> bool:
        """Writes as much as the socket takes. Returns whether that was anything."""
        unsent = self.unsent
        has_written = False
        try:
            while unsent:
                size = self.socket.send(unsent[0], wire.NO_SIGPIPE)
                has_written = True
                if size < len(unsent[0]):
                    unsent[0] = memoryview(unsent[0])[size:]
                    break
                unsent.popleft()
        except BlockingIOError:
            pass
        except OSError:  # it has died, and its tickets tell what it has not begun
            unsent.clear()
        if unsent:
            self.is_calm = False
        return has_written

    def retire(self) -> None:
        """Notes that it must get no more calls."""
        self.backlog.is_open = False
        self.is_calm = False
        self.stopped_at = min(self.stopped_at, monotonic())

    def stop(self) -> None:
        """Asks it to exit in order."""
        self.retire()
        self.unsent.append(wire.HEAD.pack(wire.STOP, 0, 0))
        self.flush()

    def kill(self, reason: Reason = KILLED) -> None:
        self.retire()
        self.reason = self.reason or reason
        self.has_crashed = True
        self.kill_at = NEVER
        with suppress(OSError):  # it has become another user; its lifeline still ends it
            self._popen.kill()
        self._lifeline.close()

    def time_out(self, now: float) -> None:
        """Begins to kill it for `call_timeout`. It first gets the chance to show its stack."""
        self.retire()
        self.reason = TIMED_OUT
        self.has_crashed = True
        self._stack_signals = list(STACK_SIGNALS)
        self.escalate(now)

    def escalate(self, now: float) -> None:
        """Takes the step that is due at `kill_at`."""
        if not self._stack_signals:
            self.kill()
            return
        self.kill_at = now + STACK_SECONDS
        with suppress(OSError):
            os.kill(self._popen.pid, self._stack_signals.pop(0))

    def exit_code(self) -> int | None:
        """Returns None while it runs. The end of its socket proves nothing: a fork may hold it."""
        popen = self._popen
        if popen.poll() is None and (self.has_exited or _is_gone(popen.pid)):
            popen.wait(EXIT_CODE_SECONDS_MAX)
            if popen.returncode is None:  # or `multiprocessing` would signal a pid that is free
                popen.returncode = UNKNOWN_EXIT_CODE
        code: int | None = popen.returncode
        return code

    def exit_reason(self, code: int) -> Reason:
        if self.reason is not None:
            return self.reason
        if code < 0:
            return Reason("crash", f"killed by signal {-code}")
        return Reason("crash", f"{phrases.EXIT_CODE} {code}")

    def close(self) -> None:
        """Call this after its exit. It kills what the worker has started."""
        self.socket.close()
        self._lifeline.close()
        if self.pidfd is not None:
            os.close(self.pidfd)
            self.pidfd = None
        if not self._numbers[IS_CHILDLESS]:
            orphans.kill_marked([self.place.mark])


def _open_pidfd(pid: int) -> int | None:
    """Without one, the engine looks at the process from time to time."""
    try:
        return os.pidfd_open(pid)  # noqa: TID251 - `linux.open_pidfd` would import ctypes
    except AttributeError, OSError:
        return None


def _is_gone(pid: int) -> bool:
    if os.name != "posix":  # on Windows, every signal kills
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    except PermissionError:
        return False
    return False
