"""The program's side of both pools: a queue, a socket for each worker, and one thread.

Workers share no lock and no queue, so none can die holding one. `dispatch` decides who gets which
call. This module does the I/O for it, replaces the workers that exit, and ends them all.

One lock guards the state. Calls are pickled, results unpickled and callbacks run without it. A
destructor or a signal handler can still call a method in the middle of another one. That method
then leaves its work to the thread.
"""

import marshal
import multiprocessing
import os
import selectors
import socket
import sys
import threading
import weakref
from collections import deque
from concurrent.futures.process import BrokenProcessPool
from contextlib import suppress
from itertools import islice
from time import monotonic, sleep
lazy from collections.abc import Callable, Collection, Sequence
lazy from typing import Any

from otp.core.errors import TaskFailed
from otp.core.reason import Reason
from otp.pools import calls, errors, held_locks, launcher, wire
from otp.pools.calls import CANCELLED, Failure
from otp.pools.dispatch import STALL_SECONDS, Backlog, Call, Dispatcher
from otp.pools.launcher import Launcher, Plan
from otp.pools.link import KILLED, NEVER, Link
from otp.pools.wire import ERROR, LAST, VALUE

if hasattr(os, "fork"):
    from otp.pools import forks

LOOK_SECONDS = 0.05
"""How often the thread checks time limits, and a process that has no pidfd."""
EXIT_LOOK_SECONDS = 0.001
"""The first such pause for a process whose socket has ended. The later ones grow."""
ALERT_SECONDS = 1.0
"""The thread goes on looking for so long after a call, so that the next need not wake it."""
SUSPENDED_SECONDS_MIN = 1.0
"""If the thread wakes so much too late, the program was suspended, as by Ctrl-Z."""
STARTS_MAX = 2
"""The waiting calls fail after so many workers in a row have exited during their start."""
KILL_DELAY_SECONDS = 1.0
"""How long an idle worker may take to exit, if the pool is killed or a lock is lost."""
EXIT_SECONDS_MAX = 5.0
"""How long a worker may take to exit after `sys.exit`. Its call fails only then."""
INITIALIZER_SECONDS_MAX = 5.0
"""How long an executor's shutdown waits for the initializer of a crashed worker's successor."""
STUCK_SUCCESSOR = (
    "otp: the shutdown has killed the successor of a crashed worker, which was still in its "
    "initializer; if that takes a device from a queue, choose it by OTP_REPLICA instead\n"
)

_engines: weakref.WeakSet[Engine] = weakref.WeakSet()
_inherited: list[object] = []
"""In a fork, the state of the parent's engines. Freeing it would run the user's destructors."""


class Engine:
    """Runs calls in the workers of a `Plan`. Any thread may use the public methods."""

    def __init__(
        self,
        plan: Plan,
        remote_traceback: Callable[..., BaseException],
        task_failed: type[TaskFailed],
    ) -> None:
        self.plan = plan
        self._remote_traceback = remote_traceback
        """The class with which the standard pool shows the traceback of a worker."""
        self._task_failed = task_failed
        self.is_closed = False
        self.is_killed = False
        self._cancels = False
        self.on_end: Callable[[], object] | None = None
        """Runs in the thread, when the last worker of a closed engine has exited."""
        self.processes: dict[int, Any] = {}
        """The workers by pid. A dead one stays until its successor starts."""
        self.lock = threading.RLock()
        self._reset()
        _engines.add(self)

    def _reset(self) -> None:
        """Leaves the engine without workers. The next call starts new ones."""
        self.thread: threading.Thread | None = None
        self.latest: dict[int, Any] = {}
        """The same processes as in `processes`, by the number of their place."""
        self._dispatcher = Dispatcher()
        self._links: dict[Backlog, Link] = {}
        self._finished: deque[tuple[Call, int, Any]] = deque()
        """Calls to deliver, each with the kind and body of its answer."""
        self._postponed: deque[Callable[[], object]] = deque()
        """Requests that a destructor or a signal handler has made while it held the lock."""
        self._launcher: Launcher | None = None
        self._wanted = 0
        """How many workers there should be."""
        self._may_start = True
        """False from a failed start until the next call."""
        self._failed_starts = 0
        self._crashed_places: set[int] = set()
        self._locks = held_locks.HeldLocks()
        self._bell: tuple[socket.socket, socket.socket] | None = None
        self._is_woken = False
        self._pause = NEVER
        """How long the thread waits for its next event."""
        self._busy_at = 0.0

    # ---------------------------------------------------------------- in any thread

    def start(self) -> None:
        """Starts all workers now. Raises StartError, or the error of pickling `initargs`."""
        with self.lock:
            self._wanted = self.plan.size
            self._start_thread()

    def pack(self, call: Call) -> None:
        """Pickles a call now, so that the program may change its arguments afterwards."""
        calls.pack(call, copies=True, main_by_value=self.plan.main_by_value)

    def add(self, new: Sequence[Call]) -> None:
        """Queues calls. Raises RuntimeError after `close`, and what `start` raises."""
        is_nested = self._holds_lock()
        with self.lock:
            if self.is_closed:  # programs know these words of the standard pool
                raise RuntimeError("cannot schedule new futures after shutdown")
            if is_nested:
                self._postpone(lambda: self._add_postponed(new))
                return
            dispatcher = self._dispatcher
            is_alone = len(new) == 1 and not dispatcher.queue
            dispatcher.add(new)

            if len(self._links) < self.plan.size:
                try:
                    self._start_for_calls()
                except BaseException:
                    for call in new:
                        dispatcher.remove(call)
                    raise
            if not self._is_woken:
                self._announce(new, is_alone=is_alone)

        # Each large call holds a copy of its arguments. If the thread gets its turn now, the next
        # copy can reuse that memory, which is several times faster than fresh pages.
        if not is_alone and new and type(new[0].data) is list:
            sleep(0)

    def _postpone(self, action: Callable[[], object]) -> None:
        self._postponed.append(action)
        self._wake()

    def _add_postponed(self, new: Sequence[Call]) -> None:
        self._dispatcher.add(new)
        self._cancels |= self.is_killed
        self._wanted = max(self._wanted, 1)
        self._may_start = True

    def _announce(self, new: Sequence[Call], *, is_alone: bool) -> None:
        idle = [link for backlog, link in self._links.items() if not backlog.calls]
        if is_alone and idle and len(idle) == len(self._links) and new[0].data is not None:
            self._send_alone(idle[0])
        elif idle:  # else the next answer wakes the thread
            self._wake()

    def _start_for_calls(self) -> None:
        """Starts missing workers in the caller, who then learns why that is impossible."""
        plan = self.plan
        self._may_start = True
        if plan.setup.is_executor and not plan.forks:  # on demand, as in the standard executor
            busy = sum(bool(backlog.calls) for backlog in self._links)
            self._wanted = max(self._wanted, min(plan.size, busy + len(self._dispatcher.queue)))
        else:
            self._wanted = plan.size

        if self.thread is None:
            self._start_thread()
        elif len(self._links) < self._wanted:
            self._wake()
            while not plan.forks and len(self._links) < self._wanted:
                self._start_worker()

    def _start_thread(self) -> None:
        try:
            self._launcher = Launcher(self.plan)
            while len(self._links) < self._wanted:
                self._start_worker()
            self._bell = launcher.socket_pair()
            thread = threading.Thread(target=self._run, name="otp pool", daemon=True)
            thread.start()
        except BaseException:
            self._release()
            self._reset()
            raise
        self.thread = thread

    def _start_worker(self) -> None:
        assert self._launcher is not None
        link = self._launcher.start(is_first=self.thread is None)
        number = link.place.number
        link.born_after = self._dispatcher.added
        link.follows_crash = number in self._crashed_places
        self._links[link.backlog] = link

        if number in self.latest:
            for pid, process in list(self.processes.items()):
                if process is self.latest[number]:
                    del self.processes[pid]
        self.latest[number] = self.processes[link.process.pid] = link.process

    def _send_alone(self, link: Link) -> None:
        """Saves a lone call the way through the thread, which sends all others in batches."""
        try:
            self._feed(link)
        except BaseException:  # Ctrl-C may have cut the stream anywhere
            link.kill(Reason("killed", "the program was interrupted while it sent this call"))
            self._wake()
            raise
        is_unwatched = self._pause == NEVER and self._needs_looks(link)
        if link.unsent or self._dispatcher.queue or is_unwatched:
            self._wake()

    def _wake(self) -> None:
        bell = self._bell
        if bell is not None:
            try:
                self._is_woken = True
            finally:  # with the flag set and no byte, no later call would wake the thread
                with suppress(OSError):  # it is full, or the thread has just ended
                    bell[0].send(b"!", wire.NO_SIGPIPE)

    def is_running(self, call: Call) -> bool:
        with self.lock:
            return self._dispatcher.claim_running(call)

    def cancel(self, call: Call) -> bool:
        """Returns True, once, if the call will never begin. Its `done` is then not called."""
        if self._holds_lock():
            self._postpone(lambda: self._cancel_postponed(call))
            return False
        with self.lock:
            return self._cancel(call)

    def _cancel(self, call: Call) -> bool:
        if call.is_cancelled:
            return False
        if call.holder is not None and not call.has_begun:
            self._take_back(self._links[call.holder])
            self._wake()
        is_cancelled = self._dispatcher.cancel(call)
        if self.is_closed:
            self._wake()
        return is_cancelled

    def _cancel_postponed(self, call: Call) -> None:
        if self._cancel(call):
            self._finished.append((call, VALUE, CANCELLED))

    def kill(self, call: Call) -> None:
        """Fails a call that has begun, and kills its worker. No other call is hit."""
        if self._holds_lock():
            self._postpone(lambda: self._kill(call))
            return
        with self.lock:
            self._kill(call)

    def _kill(self, call: Call) -> None:
        if call.holder is not None:
            link = self._links[call.holder]
            self._take_back(link)
            if link.backlog.runs(call):
                link.kill()
        for _ in self._dispatcher.drain(lambda waiting: waiting is call):
            self._fail(call, calls.crash(call, KILLED, self._task_failed))
        self._wake()

    def close(self, *, cancel: bool = False, kill: bool = False) -> None:
        """Accepts no more calls. `cancel` drops those that have not begun, and `kill` all."""
        self._cancels |= cancel or kill
        self.is_killed |= kill
        self.is_closed = True
        if (cancel or kill) and not self._holds_lock():
            with self.lock:
                dropped = self._drop_calls()
            for call in dropped:
                _call_back(call, CANCELLED)
        self._wake()

    def _holds_lock(self) -> bool:
        return bool(self.lock._is_owned())  # type: ignore[attr-defined]

    def _drop_calls(self) -> list[Call]:
        """Carries out a `close`, and returns the calls to cancel."""
        self._cancels = False
        for link in self._links.values():
            self._take_back(link)
            is_busy = link.backlog.calls or link.unsent or not link.is_ready
            if self.is_killed and is_busy:
                link.kill()

        dropped = self._dispatcher.drain(lambda call: not call.has_begun)
        for call in dropped:
            call.is_cancelled = True
        if self.is_killed:
            for call in self._dispatcher.drain(lambda _: True):
                self._fail(call, calls.crash(call, KILLED, self._task_failed))
        return dropped

    def can_wait(self) -> bool:
        """False in a callback, and in a signal handler that has interrupted a `submit`."""
        return threading.current_thread() is not self.thread and not self._holds_lock()

    def join(self, timeout: float | None = None) -> None:
        """After `close`, waits until all workers have exited."""
        if not self.can_wait():
            return
        with self.lock:  # another thread may be starting the workers
            thread = self.thread
        while thread is not None and thread.is_alive():
            # On Windows, Ctrl-C interrupts no endless wait.
            thread.join(LOOK_SECONDS if timeout is None and sys.platform == "win32" else timeout)
            if timeout is not None:
                return

    def expects_result(self, generators: Collection[object]) -> bool:
        """Whether a call other than these futures can run now: see `open_streams`."""
        unfinished = self._unfinished()
        count = sum(call.key in generators for call in unfinished)
        return count < min(len(unfinished), self.plan.size)

    def _unfinished(self) -> list[Call]:
        with self.lock:
            sent = [call for backlog in self._links for call in backlog.calls]
            return sent + [call for call in self._dispatcher.queue if not call.is_cancelled]

    def _take_back(self, link: Link) -> None:
        if not link.backlog.calls:
            return
        try:
            self._dispatcher.take_back(link.backlog, link.place.take_tickets())
        except BaseException:  # after Ctrl-C, nobody knows which of its calls it will skip
            link.kill(Reason("killed", "the program was interrupted while it cancelled a call"))
            self._wake()
            raise

    def _room(self, link: Link) -> int:
        return 0 if link.unsent else self._dispatcher.room(link.backlog, len(self._links))

    def _feed(self, link: Link) -> None:
        """Sends a worker the pickled calls that it has room for, in one write."""
        dispatcher = self._dispatcher
        backlog = link.backlog
        add_ticket = link.place.tickets.release
        room = self._room(link)
        now = monotonic()
        small = []
        large: list[Any] = []
        while room and dispatcher.queue and not large:
            if dispatcher.queue[0].data is None:  # the queue has changed during `_pack`
                self._pause = 0
                break
            call = dispatcher.pop()
            dispatcher.sent(backlog, call, now)
            add_ticket()
            room -= 1
            if isinstance(call.data, list):
                large = call.data
            else:
                small.append(call.data)

        if small:
            link.unsent.append(b"".join(small))  # type: ignore[arg-type]
        link.unsent += large
        link.flush()

    def _fail(self, call: Call, failure: Failure) -> None:
        call.has_begun = True
        self._finished.append((call, ERROR, failure))

    def _needs_looks(self, link: Link) -> bool:
        """Whether no event would tell the thread what becomes of this worker's call."""
        return link.pidfd is None or self.plan.setup.call_timeout is not None

    # ---------------------------------------------------------------- in the pool's thread

    def _run(self) -> None:
        try:
            with self.lock:
                assert self._bell is not None and self._launcher is not None
                self._selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
                self._selector.register(self._bell[1], selectors.EVENT_READ)
                logs = self._launcher.logs
            if logs is not None:
                self._selector.register(logs.socket, selectors.EVENT_READ, logs)

            events: list[tuple[selectors.SelectorKey, int]] = []
            while True:
                with self.lock:
                    is_over = self._step(events)
                if logs is not None:
                    logs.read()  # a call's records come before its result
                self._deliver(self._finished)
                if is_over:
                    break
                events = self._wait()
        except BaseException as error:  # whatever it is, the waiting calls must hear of it
            self._break_down(error)
        else:
            self._release()
        if self.is_closed and self.on_end is not None:
            self.on_end()

    def _wait(self) -> list[tuple[selectors.SelectorKey, int]]:
        if self._pause == NEVER:
            return self._selector.select()
        due = monotonic() + self._pause
        events = self._selector.select(self._pause)

        now = monotonic()
        if now - due > SUSPENDED_SECONDS_MIN:  # the workers were stopped too
            with self.lock:
                for backlog in self._links:
                    backlog.since = min(now, backlog.since + now - due)
        return events

    def _step(self, events: list[tuple[selectors.SelectorKey, int]]) -> bool:
        """Handles the events, and all that is due. Returns whether the engine has ended."""
        now = monotonic()
        for key, mask in events:
            link = key.data
            if link is None:
                assert self._bell is not None
                self._bell[1].recv(wire.READ_BYTES)
                self._is_woken = False
            elif type(link) is not Link:
                continue
            elif key.fileobj is not link.socket:
                link.has_exited = True
                link.is_calm = False
            elif mask & selectors.EVENT_READ:
                self._receive(link, now)

        while self._postponed:
            self._postponed.popleft()()
        if self._cancels:
            self._finished += [(call, VALUE, CANCELLED) for call in self._drop_calls()]
        self._pause = self._locks.check(now) if self._locks.held_since else NEVER

        # Exits and take-backs come first, since they fill the queue.
        queue = self._dispatcher.queue
        for link in [
            link for link in self._links.values() if link.backlog.calls or not link.is_calm
        ]:
            self._check(link, now)
        if len(self._links) < self._wanted and self._may_start:
            self._replace()
        if queue:
            self._feed_all()

        is_idle = not (queue or self._postponed or any(one.calls for one in self._links))
        is_done = self.is_closed and is_idle
        for link in self._links.values():
            if is_done or link.backlog.calls or not link.is_calm or link.backlog.left <= 0:
                self._tend(link, now, is_done=is_done)
        if now < self._busy_at + ALERT_SECONDS:
            self._pause = min(self._pause, LOOK_SECONDS)
        return is_done and not self._links

    def _feed_all(self) -> None:
        """Serves idle workers first. Repeats if a call has failed, and so left its room unused."""
        while self._dispatcher.queue:
            failed = len(self._finished)
            for link in sorted(self._links.values(), key=_load):
                if room := self._room(link):
                    self._pack(room)
                    self._feed(link)
            if len(self._finished) == failed:
                return

    def _pack(self, count: int) -> None:
        """Pickles the next calls. That runs the user's code, which may wait for a `submit`."""
        unpacked = [call for call in islice(self._dispatcher.queue, count) if call.data is None]
        if not unpacked:
            return
        failures: dict[Call, Failure] = {}
        self.lock.release()
        try:
            for call in unpacked:
                if call.is_cancelled:
                    continue
                try:
                    calls.pack(call, copies=False, main_by_value=self.plan.main_by_value)
                except BaseException as error:
                    failures[call] = Failure(error)
                if type(call.data) is list:  # a worker gets one large call at a time
                    break
        finally:
            self.lock.acquire()

        for call, failure in failures.items():
            if self._dispatcher.withdraw(call):
                self._fail(call, failure)

    def _receive(self, link: Link, now: float) -> bool:
        """Reads once. Returns whether there may be more."""
        try:
            frames = link.read()
        except BlockingIOError:
            return False
        except EOFError, OSError:
            if not link.is_deaf:
                link.is_deaf = True
                link.deaf_at = now
                self._expect_exit(link, now)
            return False

        backlog = link.backlog
        backlog.since = now
        for kind, number, body in frames:
            if kind in (VALUE, ERROR, LAST):
                self._finished.append((self._dispatcher.answered(backlog, number), kind, body))
            elif kind == wire.SKIPPED:
                self._dispatcher.skipped(backlog)
            elif kind == wire.PART:
                backlog.calls[0].values += marshal.loads(body)
            elif kind == wire.READY:
                link.is_ready = True
                backlog.is_open = link.stopped_at == NEVER
                self._failed_starts = 0
                self._crashed_places.discard(link.place.number)
            elif kind == wire.NOT_READY:
                link.start_error = body
                self._expect_exit(link, now)
            else:
                assert kind == wire.EXITING
                if body and link.reason is None:
                    link.reason = Reason("crash", body.decode())
                self._expect_exit(link, now)
        return True

    def _expect_exit(self, link: Link, now: float) -> None:
        """Limits an exit that nobody has asked for, since a call may be waiting for it."""
        if link.stopped_at == NEVER:
            link.has_crashed = True
            link.kill_at = now + EXIT_SECONDS_MAX
        link.retire()

    def _check(self, link: Link, now: float) -> None:
        """Notices a worker's exit, a long call, and a timeout."""
        if link.has_exited or (link.pidfd is None and (link.is_deaf or now >= link.look_at)):
            link.look_at = now + LOOK_SECONDS
            code = link.exit_code()
            if code is not None:
                self._bury(link, code, now)
                return

        backlog = link.backlog
        if link.unsent and link.flush() and len(backlog.calls) == 1:
            backlog.since = now  # the time limit does not count the transfer of a large call
        if backlog.is_stalled(now):
            self._take_back(link)

        limit = self.plan.setup.call_timeout
        if (
            limit is not None
            and backlog.is_open
            and backlog.is_overdue(now, link.progress(), limit)
        ):
            # After the take-back no other call begins, and the answer may just have arrived.
            self._take_back(link)
            self._receive(link, now)
            if backlog.is_overdue(now, link.progress(), limit):
                link.time_out(now)

    def _tend(self, link: Link, now: float, *, is_done: bool) -> None:
        """Ends a worker that is no longer needed, and decides when to look at it again."""
        backlog = link.backlog
        if link.stopped_at == NEVER and not backlog.calls and (is_done or backlog.left <= 0):
            link.stop()
        if link.stopped_at != NEVER:
            self._hurry(link, now)

        is_watched = self._needs_looks(link) and (backlog.calls or not link.is_ready)
        if is_watched:
            self._busy_at = now
        if link.is_deaf and link.pidfd is None:
            pause = min(max(EXIT_LOOK_SECONDS, now - link.deaf_at), LOOK_SECONDS)
            self._pause = min(self._pause, pause)
        elif len(backlog.calls) > 1:
            self._pause = min(self._pause, STALL_SECONDS)
        elif link.stopped_at != NEVER:
            self._pause = min(self._pause, LOOK_SECONDS)

        events = selectors.EVENT_READ
        if link.is_deaf:
            events = 0
        elif link.unsent:
            events |= selectors.EVENT_WRITE
        if events != link.events:
            self._watch(link, events)
        link.is_calm = link.is_ready and backlog.is_open and not link.unsent

    def _hurry(self, link: Link, now: float) -> None:
        """Kills a worker that does not exit. As in the standard pools, most have no limit."""
        waited = now - link.stopped_at
        is_stuck_successor = link.follows_crash and not link.is_ready and not link.has_crashed
        if now >= link.kill_at:
            link.escalate(now)
        elif (self.is_killed or self._locks.is_stuck) and waited > KILL_DELAY_SECONDS:
            link.kill()
        elif (
            is_stuck_successor and self.plan.setup.is_executor and waited > INITIALIZER_SECONDS_MAX
        ):
            held_locks.say(STUCK_SUCCESSOR)
            link.kill()

    def _watch(self, link: Link, events: int) -> None:
        if link.events:
            self._selector.unregister(link.socket)
        if events:
            self._selector.register(link.socket, events, link)
        link.events = events
        if link.pidfd is not None and link.pidfd not in self._selector.get_map():
            self._selector.register(link.pidfd, selectors.EVENT_READ, link)

    def _bury(self, link: Link, code: int, now: float) -> None:
        """Settles the calls of a worker that has exited, and frees its place."""
        assert self._launcher is not None
        while self._receive(link, now):
            pass
        self._watch(link, 0)
        if link.pidfd is not None:
            self._selector.unregister(link.pidfd)
        link.close()
        multiprocessing.process._children.discard(link.process)  # type: ignore[attr-defined]

        reason = link.exit_reason(code)
        is_killed = self.is_killed or reason is KILLED
        tickets = link.place.take_tickets()
        for loss in self._dispatcher.exited(
            link.backlog, tickets, link.item(), is_killed=is_killed
        ):
            failure = calls.record_loss(loss, link.place, reason, self._task_failed)
            if loss.is_final:
                self._fail(loss.call, failure)
        del self._links[link.backlog]
        self._launcher.free.append(link.place)

        if link.has_crashed or code or link.stopped_at == NEVER:
            self._crashed_places.add(link.place.number)
            self._locks.worker_crashed(now)
            self._pause = 0
        if link.is_ready:
            self._may_start = True
        elif not self.is_killed:
            self._start_failed(link, reason)
        if self._dispatcher.queue and not self._links:  # nobody else would serve it
            self._may_start = True

    def _start_failed(self, link: Link, reason: Reason) -> None:
        if link.start_error is not None:
            cause = errors.unpack(link.start_error, self._remote_traceback)
            self._give_up(link.born_after, f"a worker did not start: {cause!r}", cause)
            return

        self._failed_starts += 1
        if self._failed_starts < STARTS_MAX:  # one exit may be a kill from outside
            return
        if any(other.is_ready for other in self._links.values()):
            self._may_start = False
        else:
            text = f"a worker exited during its start ({reason}); stderr may say why"
            self._give_up(link.born_after, text, None)

    def _give_up(self, serial: int, text: str, cause: BaseException | None) -> None:
        """Fails the waiting calls up to this one. Any later call makes the pool try again."""
        for call in self._dispatcher.drain(lambda call: call.serial <= serial):
            self._fail(call, _broken(text, cause))
        self._may_start = bool(self._dispatcher.queue)

    def _replace(self) -> None:
        if self.is_killed or (self.is_closed and not self._dispatcher.queue):
            return
        try:
            while len(self._links) < self._wanted:
                self._start_worker()
        except Exception as error:
            self._may_start = False
            if not self._links:  # else the others serve the queue
                self._give_up(self._dispatcher.added, f"a worker did not start: {error!r}", error)

    def _deliver(self, finished: deque[tuple[Call, int, Any]]) -> None:
        while finished:
            call, kind, body = finished.popleft()
            if body is not CANCELLED:
                try:
                    body = calls.result(call, kind, body, self._remote_traceback)
                except Exception as error:  # such as a lack of memory
                    body = calls.result(call, ERROR, Failure(error), self._remote_traceback)
            _call_back(call, body)

    def _break_down(self, error: BaseException) -> None:
        """Fails all calls after an error in the thread. The next call starts anew."""
        with self.lock:
            finished = self._finished
            text = f"the pool's thread has failed with {error!r}; the next call starts new workers"
            for call in self._unfinished():
                call.holder = None
                self._fail(call, _broken(text, error))
            try:
                self._release()
            finally:
                self._reset()
        self._deliver(finished)

    def _release(self) -> None:
        """Kills the workers that are left, and closes all that the engine has opened."""
        for link in self._links.values():
            link.kill()
        for link in self._links.values():
            with suppress(ValueError):  # the program has closed the `Process`
                link.process.join(EXIT_SECONDS_MAX)
            link.close()
        if self._links:
            self.processes.clear()
        if self._launcher is not None:
            self._launcher.close()
            self._launcher = None
        bell, self._bell = self._bell, None
        for end in bell or ():
            end.close()

    def after_fork(self, *, is_worker: bool) -> None:
        """Leaves the workers to the parent. Its calls fail here, if anybody can wait for them."""
        self.lock = threading.RLock()
        _inherited.append(vars(self).copy())
        multiprocessing.process._children.difference_update(self.latest.values())  # type: ignore[attr-defined]
        unfinished = [] if is_worker else self._unfinished() + [one[0] for one in self._finished]
        self.processes.clear()
        self._reset()

        for call in unfinished if self.plan.setup.is_executor else ():
            call.holder = None
            call.has_begun = True
            call.key.forget_waiters()
            text = "this call was submitted before the fork, so only the parent gets its result"
            _call_back(call, calls.result(call, ERROR, _broken(text, None), self._remote_traceback))


def _load(link: Link) -> int:
    return len(link.backlog.calls)


def _broken(text: str, cause: BaseException | None) -> Failure:
    error = BrokenProcessPool(text)
    error.__cause__ = cause
    return Failure(error)


def _call_back(call: Call, result: Any) -> None:
    try:
        call.done(call.key, result)
    except BaseException as error:  # a callback of the user must fail no other call
        print_error(error)


def print_error(error: BaseException) -> None:
    try:
        sys.excepthook(type(error), error, error.__traceback__)
    except BaseException:  # the program's own hook is broken
        sys.__excepthook__(type(error), error, error.__traceback__)


def _after_fork() -> None:
    is_worker = getattr(forks.is_forking, "now", False)
    for engine in list(_engines):
        engine.after_fork(is_worker=is_worker)


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_after_fork)
