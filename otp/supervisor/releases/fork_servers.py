"""Starts, restarts and ends the fork server of a release; `otp.zygote.fork_server` is its code.

A fork server is only a cache of saved sources. While there is none, the starts of its release wait
in the zygote. They fail only if no new fork server can import the release, and the next start then
tries again.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable

import msgspec

from otp.core import phrases
from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.containment import Contained, contained_calls
from otp.core.loop.reactor import Reactor, Timer
from otp.core.messages import Reason
from otp.core.protocol.frames import (
    FromForkServer,
    ImportBegan,
    ImportFailed,
    PreloadFailed,
    ZygoteRestarted,
)
from otp.core.system import interpreter_check
from otp.core.tree import WireChild
from otp.releases.table import Release
from otp.supervisor.children import RestartLog
from otp.supervisor.spawner import ChildProcess, Spawner, preload_text

IMPORT_SECONDS_MAX = 120.0
"""How long a fork server may take to import its release, unless `import_limit` extends it."""
KILLS_MAX = 10
"""After so many fork servers in a row were killed during their imports, waiting starts fail."""
RESTARTS_MAX = 10
"""A fork server that exits more often within `RESTARTS_SECONDS` restarts only on demand."""
RESTARTS_SECONDS = 60.0
_FROM_OUTSIDE = (signal.SIGKILL, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)

_decode = msgspec.msgpack.Decoder(FromForkServer).decode


class ForkServer:
    """Keeps a process running that has imported one release, so that workers can fork from it."""

    def __init__(
        self,
        release: Release,
        reactor: Reactor,
        spawner: Spawner,
        *,
        cwd: str,
        environ: dict[bytes, bytes],
    ) -> None:
        self._release = release
        self._reactor = contained_callbacks(reactor, self._recover)
        self._spawner = spawner
        self._cwd = cwd
        self._environ = environ
        self._process: ChildProcess | None = None
        self._waiting: list[Callable[[str], None]] = []
        self._timer: Timer | None = None
        self._module = ""  # the one that is being imported
        self._kills = 0
        self._restarts = RestartLog(RESTARTS_MAX, RESTARTS_SECONDS)
        self.failed_imports: list[ImportFailed] = []
        """As in the zygote, these are left to the workers that need them."""

    def start(self) -> None:
        """Starts a process, unless there is one."""
        if self._process is not None:
            return
        release = self._release
        command = interpreter_check.command(release.code.python, "otp.zygote.fork_server")
        spec = WireChild(release.name, kind="fork_server", command=command, cwd=self._cwd)
        process, _ = self._spawner.spawn(
            spec,
            f"zygote/{release.name}",
            contained_calls(self, self._recover),
            reserved=True,
            fork_server=release.name,
            environ=self._environ,
        )
        process.on_message = Contained(lambda frame: self._receive(process, frame), self._recover)
        self._process = process
        seconds = IMPORT_SECONDS_MAX + release.import_extension
        self._timer = self._reactor.after(seconds, lambda: self._timed_out(process, seconds))
        self._send_preload(process)

    def when_ready(self, then: Callable[[str], None]) -> None:
        """Calls `then` after the imports, with the problem or an empty text."""
        if self._process is not None and self._process.has_started:
            then("")
        else:
            self._waiting.append(then)
            self.start()

    def stop(self) -> None:
        """Kills the process. Its workers do not depend on it."""
        if self._process is not None:
            self._spawner.kill(self._process)
        self.abandon("its fork server was stopped")

    def _recover(self, problem: str) -> None:
        """Ends the process and all that wait for it. The next start begins afresh."""
        if self._process is not None:
            self._spawner.kill(self._process)
        for worker in self._waiting_starts():
            self._spawner.give_up_on(worker, problem)
        self.abandon(problem)

    def abandon(self, problem: str) -> None:
        """Forgets the process, whose exit then has no effect."""
        self._process = None
        self._answer(problem)

    def _answer(self, problem: str) -> None:
        self._cancel_timer()
        self._kills = 0
        waiting = self._waiting
        self._waiting = []
        for then in waiting:
            # If it raises, it is called again with that problem, so that nobody waits for ever.
            Contained(then, recover=then)(problem)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _send_preload(self, process: ChildProcess) -> None:
        release = self._release
        self._module = ""
        self.failed_imports = []
        preload = msgspec.structs.replace(
            self._spawner.preload,
            modules=tuple(name for name in release.imports if name not in release.unforked),
            unforked=release.unforked if self._waiting else (),  # only an update needs the check
            path=(),
            common=release.preload,
            setup=release.setup,
            code=release.code,
        )
        self._spawner.send(process, preload)

    def _receive(self, process: ChildProcess, frame: bytes) -> bool:
        if process is not self._process:
            return True
        if frame.startswith(interpreter_check.REFUSAL):
            text = frame.removeprefix(interpreter_check.REFUSAL).decode(errors="replace")
            process.exit_message = Reason("crash", text)
            return True
        match _decode(frame):
            case ZygoteRestarted():
                self._send_preload(process)
            case ImportBegan(module):
                self._module = module
            case ImportFailed() as failed:
                self.failed_imports.append(failed)
            case PreloadFailed() as report:
                self._spawner.report(process, preload_text(report))
            case _:
                return False
        return True

    @property
    def _activity(self) -> str:
        return f"importing {self._module!r}" if self._module else "starting its Python"

    def _timed_out(self, process: ChildProcess, seconds: float) -> None:
        text = (
            f"{self._activity} did not finish within {seconds:g} s; move slow work from "
            "the top of the module into `__init__`, or give the worker a longer `start_timeout`"
        )
        self._spawner.kill_for(process, Reason("killed", text))

    # ------------------------------------------------------------ called by the spawner

    def process_started(self, process: ChildProcess) -> None:
        """The imports are done."""
        if process is self._process and process.kill_reason is None:
            self._answer("")

    def process_ignored(self, process: ChildProcess) -> None:
        """Only workers raise `Ignore`."""

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        """Starts another process, unless the release itself is the cause."""
        if process is not self._process:
            return
        self._process = None
        self._cancel_timer()
        if process.has_started and process.kill_reason is None:
            self._spawner.report(process, f"the fork server exited ({reason}); its workers run on")
            if self._restarts.add(self._reactor.now()) or self._waiting_starts():
                self.start()
        elif _was_killed(process) and self._kills < KILLS_MAX:
            self._kills += 1
            self.start()
        else:
            self._fail(process, reason)

    def _waiting_starts(self) -> list[ChildProcess]:
        return [
            process
            for process in self._spawner.processes.values()
            if process.fork_server == self._release.name
            and process.spec.kind != "fork_server"
            and not process.os_pid
        ]

    def _fail(self, process: ChildProcess, reason: Reason) -> None:
        problem = reason.text
        if process.wait_status is not None and not (process.kill_reason or process.exit_message):
            how = reason.text or ("killed" if process.wait_status else f"{phrases.EXIT_CODE} 0")
            problem = f"{self._activity} ended the process ({how}); try it by hand to see why"
        if not self._waiting:
            self._spawner.report(process, problem)
        failure = Reason("crash", f"release {self._release.name}: {problem}")
        for worker in self._waiting_starts():
            worker.no_resources = process.no_resources
            self._spawner.kill_for(worker, failure)
        self._answer(problem)


def _was_killed(process: ChildProcess) -> bool:
    """Whether a person or the kernel has ended the process, rather than the node or a crash."""
    status = process.wait_status or 0
    is_signal = os.WIFSIGNALED(status) and os.WTERMSIG(status) in _FROM_OUTSIDE
    return is_signal and process.kill_reason is None
