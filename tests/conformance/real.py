"""A world of OS processes: the production `Shell` and `Spawner`, a real zygote, forked workers.

The runner stands where a node would: it owns the event loop, feeds requests to the supervisors, and
hears of each start and each reaping in the moment it happens. Attempt numbers and events are kept
here, by path, since they outlive everything. It is also the mailroom of its workers.
"""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace, TracebackType
from typing import Any, Self

from otp.core import codec
from otp.core.codec import decode_envelope, encode
from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.network.transport import FrameSocket
from otp.core.protocol import receipts
from otp.core.protocol.frames import INFO, MSGPACK, REPLY, Envelope
from otp.core.reports import Report
from otp.core.requests import CountChildren, WhichChildren
from otp.spec import encode as encode_spec
from otp.supervisor import events as s
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess, Spawner
from tests.conformance import words
from tests.conformance.actor import FAILS, Actor, Ask, Leave
from tests.conformance.scenario import Group, Node, Observation, Step, request_of, spec_of
from tests.conformance.watched import Nobody, WatchedSupervisors

REST_SECONDS_MAX = 30.0
"""How long a tree may take to come to rest; the slowest children take 5 s to be killed."""
PRELOADED = ("otp.worker.gen_server", "tests.conformance.actor")

_decode_ask = codec.Decoder(Ask)


def payload(behaviour: dict[str, Any]) -> bytes:
    """What a real worker needs to behave like this."""
    return encode_spec.payload(Actor, behaviour)


class Stuck(Exception):
    """The tree did not come to rest, or something happened that no scenario asks for."""


class Processes:
    """Acts out scenarios, one after the other, on one zygote. Use it as a context manager."""

    def __init__(self) -> None:
        self._reactor = Reactor()
        self._folder = tempfile.TemporaryDirectory(prefix="otp")
        self._warm = False
        self._fault = ""
        self._spawner = Spawner(
            self._reactor,
            SimpleNamespace(
                zygote_ready=self._is_warm,
                zygote_exited=lambda lost: self._failed("the zygote exited"),
                report_problem=self._failed,
                guard=lambda: None,
                # Each scenario has new supervisors.
                watch=lambda process: self._supervisors.watch(process),  # noqa: PLW0108
                output_pipes=lambda process: (),
                forked=lambda: self._supervisors.start_late(),  # noqa: PLW0108
                stopping=lambda process: self.process_serves(process, False),
            ),
            node="here",
            creation="c",
            run_dir=self._folder.name,
            heartbeat=REST_SECONDS_MAX,
        )
        self._clear()

    def _clear(self) -> None:
        self._supervisors = WatchedSupervisors(self, self._reactor, self._spawner)
        self._attempts: Counter[str] = Counter()
        self._incs: dict[str, int] = {}
        self._processes: dict[str, str] = {}
        self._latest: dict[str, ChildProcess] = {}
        self._units: dict[str, RunningSupervisor] = {}
        self._mail: dict[int, FrameSocket] = {}
        self._doomed: set[int] = set()
        self._events: list[list[Any]] = []
        self._root: RunningSupervisor | None = None
        self._root_result = ""
        self._gate = ""
        self._open_gate: Callable[[], None] | None = None

    def __enter__(self) -> Self:
        self._spawner.start_zygote(PRELOADED, tuple(sys.path))
        self._until(lambda: self._warm, "the zygote is ready")
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        with contextlib.suppress(Stuck):  # what still runs then ends with the zygote
            self._abandon()
        self._spawner.stop_zygote()
        self._spawner.zygote.wait()
        self._reactor.close()
        self._folder.cleanup()

    @property
    def zygote_pid(self) -> int:
        """Who forks all processes of this world."""
        return self._spawner.zygote.pid

    def _is_warm(self) -> None:
        self._warm = True

    def _failed(self, text: str) -> None:
        self._fault = self._fault or text

    # ------------------------------------------------------------ a scenario

    def begin(self, tree: Node) -> Observation:
        """Start the tree and wait until it is at rest."""
        self._abandon()
        spec = spec_of({**tree, "id": "root"}, payload)
        assert isinstance(spec, Group)
        outcome = self.outcome_of(spec, "root")
        if outcome == "ok":
            self._root = self._supervisors.start(spec)
        else:
            self.start_failed("root", outcome)
            self._root_result = "ok:undefined" if outcome == "ignore" else "error:start_failed"
        return self._at_rest(lambda: self._root_result)

    def do(self, step: Step) -> Observation:
        """Do one step and wait until the tree is at rest."""
        return self._at_rest(self._act(step))

    def _abandon(self) -> None:
        """End what the scenario before this left running, and start from nothing."""
        self._fault = ""
        self._supervisors.zygote_exited([], restart=False)
        for running in self._spawner.processes.values():
            running.owner = Nobody()
            self._spawner.kill(running)
        self._until(lambda: not self._spawner.processes, "the processes of the last scenario end")
        for mail in self._mail.values():
            self._hang_up(mail)
        self._clear()

    def _until(self, holds: Callable[[], bool], what: str) -> None:
        late = self._reactor.after(REST_SECONDS_MAX, lambda: self._failed(f"waited for: {what}"))
        try:
            while not holds():
                self._reactor.run_once()
                if self._fault:
                    raise Stuck(f"{self._fault}; events so far: {self._events}")
        finally:
            late.cancel()

    def _at_rest(self, result: Callable[[], Any]) -> Observation:
        self._until(self._rests, "the tree is at rest")
        if self._open_gate is not None:
            raise Stuck(f"nobody opens the gate at {self._gate}")
        events, self._events = self._events, []
        state = {path: self._state(unit) for path, unit in list(self._units.items())}
        return Observation(result(), events, state)

    def _rests(self) -> bool:
        if self._open_gate is not None:
            return True
        settled = all(r.has_started and r.serial not in self._doomed for r in self._running())
        machines = all(unit._machine.idle for unit in self._units.values())
        rests = settled and machines and self._supervisors.idle
        if rests and self._root_result:
            owned = {r.serial for unit in self._units.values() for r in unit._processes.values()}
            if strays := self._spawner.processes.keys() - owned:
                self._failed(f"alive without a supervisor: {strays}")
        return rests and bool(self._root_result)

    def _all_else_rests(self) -> bool:
        """Nothing starts or stops but what waits at the gate."""
        others = [r for r in self._running() if r.path != self._gate or r.has_started]
        calm = all(
            r.has_started and not r.stopping and r.serial not in self._doomed for r in others
        )
        return calm and self._supervisors.quiet

    def _running(self) -> list[ChildProcess]:
        return list(self._spawner.processes.values())

    def _state(self, unit: RunningSupervisor) -> dict[str, Any]:
        children = self._ask(unit, WhichChildren())
        counts = self._ask(unit, CountChildren())
        return {"children": children(), "counts": counts()}

    # ------------------------------------------------------------ steps

    def _act(self, step: Step) -> Callable[[], Any]:
        match step["op"]:
            case "sleep":
                passed: list[bool] = []
                began = self._reactor.now()
                self._reactor.after(step["ms"] / 1000, lambda: passed.append(True))
                self._until(lambda: bool(passed), f"{step['ms']} ms pass")
                self._supervisors.clock.paused_seconds += self._reactor.now() - began
                return lambda: "ok"
            case "exit":
                return self._act_exit(step)
            case "exit_many":
                return self._act_exit_many(step)
            case "stop":
                return self._act_stop(step)
        unit = self._units.get(step["sup"])
        if unit is None:
            return lambda: "noproc"
        return self._ask(unit, request_of(step, self._processes, payload))

    def _act_exit(self, step: Step) -> Callable[[], Any]:
        running = self._alive(step["path"])
        if running is None:
            return lambda: "noproc"
        if "gate" not in step:
            self._end(running, step["reason"])
            return lambda: "ok"
        self._gate = step["gate"]
        self._end(running, step["reason"])
        self._until(lambda: self._open_gate is not None, f"a start blocks at {self._gate}")
        results = [self._act_at_gate(call) for call in step["calls"]]
        self._until(self._all_else_rests, "all rests that does not wait for the gate")
        release, self._open_gate = self._open_gate, None
        assert release is not None
        release()
        return lambda: [result() for result in results]

    def _act_at_gate(self, step: Step) -> Callable[[], Any]:
        result = self._act(step)
        if step["op"] == "exit" and result() == "ok":
            # Its death takes its place among the calls, so it is reaped before the next is sent.
            self._until_reaped(step["path"])
        return result

    def _act_exit_many(self, step: Step) -> Callable[[], Any]:
        if step["sup"] not in self._units:
            return lambda: "noproc"
        self._supervisors.held = []
        for path in step["paths"]:
            if (running := self._alive(path)) is not None:
                self._end(running, step["reason"])
                self._until_reaped(path)
        self._supervisors.release()
        return lambda: "ok"

    def _act_stop(self, step: Step) -> Callable[[], Any]:
        unit = self._units.get(step["path"])
        if unit is None:
            return lambda: "noproc"
        self._supervisors.feed(unit, s.StopSupervisor(words.reason_of(step["reason"])))
        return lambda: "ok"

    def _ask(self, unit: RunningSupervisor, request: Any) -> Callable[[], Any]:
        answers: list[Any] = []
        self._supervisors.request(unit.pid, request, answers.append)
        dynamic = unit.spec.strategy == "simple_one_for_one"
        return lambda: words.reply(answers[0], self._incs, dynamic=dynamic)

    def _alive(self, path: str) -> ChildProcess | None:
        running = self._latest.get(path)
        return running if running and running.serial in self._spawner.processes else None

    def _until_reaped(self, path: str) -> None:
        self._until(lambda: self._alive(path) is None, f"{path} is reaped")

    def _end(self, running: ChildProcess, reason: str) -> None:
        self._doomed.add(running.serial)
        if reason == "kill":
            os.kill(running.os_pid, 9)  # from outside: nobody of ours has a hand in it
            return
        body = codec.dump(Leave(reason))[1]
        self._send(running, Envelope(INFO, running.path, "", 0, 0, 0, MSGPACK, "", body))

    # ------------------------------------------------------------ the mailroom of the workers

    def _send(self, running: ChildProcess, envelope: Envelope) -> None:
        mail = self._mail[running.serial]
        mail.send(encode(envelope))
        assert mail.flush(), "a worker does not read its mail"

    def _read_mail(self, running: ChildProcess) -> None:
        mail = self._mail[running.serial]
        try:
            frames = mail.receive()
        except EOFError:
            self._hang_up(mail)
            return
        for envelope in map(decode_envelope, frames):
            self._answer(running, envelope)

    def _answer(self, running: ChildProcess, envelope: Envelope) -> None:
        if receipts.is_request(envelope):  # a stopping server asks for its last casts
            self._reply(running, envelope)
            return
        ask = _decode_ask(envelope.codec, envelope.body)
        if ask.what == "gate":
            self.block(running.path, lambda: self._reply(running, envelope))
            return
        if ask.what == "doomed":
            self._doomed.add(running.serial)
        self._reply(running, envelope)

    def _reply(self, running: ChildProcess, to: Envelope) -> None:
        body = encode(self._incs[running.pid])
        answer = Envelope(REPLY, running.pid, to.to, to.ref, 0, 0, MSGPACK, "", body)
        self._send(running, answer)

    def _hang_up(self, mail: FrameSocket) -> None:
        if mail.fileno() >= 0:
            self._reactor.forget(mail)
            mail.close()

    # ------------------------------------------------------------ what the shell tells us

    def outcome_of(self, spec: Group, path: str) -> str:
        """One more attempt to start a supervisor; how it ends."""
        self._attempts[path] += 1
        return str(words.nth(spec.behaviour, "init", self._attempts[path], "ok"))

    def block(self, path: str, release: Callable[[], None]) -> None:
        """A start waits at the gate."""
        if path != self._gate:
            self._failed(f"no step waits for the gate at {path}")
        self._open_gate = release

    def start_failed(self, path: str, how: str) -> None:
        """An attempt left no process."""
        self._events.append(["start_failed", path, self._attempts[path], how])

    def worker_started(self, running: ChildProcess) -> None:
        self._latest[running.path] = running
        self._processes[running.path] = running.pid
        self._events.append(["start", running.path, self._incs[running.pid]])

    def worker_ignored(self, running: ChildProcess) -> None:
        self.start_failed(running.path, "ignore")

    def worker_exited(self, running: ChildProcess, reason: Reason) -> None:
        self._doomed.discard(running.serial)
        if running.has_started:
            inc = self._incs[running.pid]
            self._events.append(["exit", running.path, inc, words.said(reason)])
        elif not running.ignored:
            self.start_failed(running.path, "error" if reason.text == FAILS else "crash")
        if mail := self._mail.pop(running.serial, None):
            self._hang_up(mail)

    def report(self, report: Report) -> None:
        """A scenario has no logs."""

    def process_serves(self, running: ChildProcess, serves: bool) -> None:
        """A scenario has no pools."""

    def process_exited(self, running: ChildProcess, reason: Reason) -> None:
        """`worker_exited` comes first, also while exits are held."""

    def supervisor_started(self, unit: RunningSupervisor) -> None:
        inc = self._attempts[unit.path]
        self._units[unit.path] = unit
        self._incs[unit.pid] = inc
        self._processes[unit.path] = unit.pid
        self._events.append(["start", unit.path, inc])

    def supervisor_exited(self, unit: RunningSupervisor, reason: Reason) -> None:
        del self._units[unit.path]
        self._events.append(["exit", unit.path, self._incs[unit.pid], words.said(reason)])

    def root_started(self, unit: RunningSupervisor) -> None:
        self._root_result = "ok"

    def root_exited(self, unit: RunningSupervisor, reason: Reason, error: str) -> None:
        if error.startswith("bad_spec:"):
            self._events.clear()  # what such a root did was not observed
            self._root_result = f"error:{error}"
        elif error:
            self._root_result = f"error:start_failed:{error}"

    def process_spawned(self, running: ChildProcess, mail: socket.socket | None) -> None:
        if mail is None:
            self._failed(f"{running.path} could not be spawned")
            return
        self._attempts[running.path] += 1
        self._incs[running.pid] = self._attempts[running.path]
        self._mail[running.serial] = FrameSocket(mail)
        self._reactor.read(self._mail[running.serial], lambda: self._read_mail(running))
