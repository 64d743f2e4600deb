"""A real node whose processes are simulated, so that a seed decides when each message arrives.

The zygote, the logger and each child have a channel of their own. Messages keep their order only
within one, so a line or the answer of a probe may come after the exit, or after the next start.
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import socket
from collections import deque
from unittest import mock

import msgspec

from otp.core.network.transport import FrameSocket
from otp.core.protocol import frames
from otp.core.protocol.frames import NodeConfig
from otp.core.reports import ChildStarted
from otp.core.system import notify
from otp.core.tree import HealthConfig, LogConfig, WireChild, WireProbe, WireSupervisor
from otp.node.node import NodeProcess
from otp.supervisor.spawner import FirstZygote

STEPS = 600
FIRST_PID = 2**22  # above the kernel's limit
_to_zygote = msgspec.msgpack.Decoder(
    frames.Preload | frames.Spawn | frames.SendSignal | frames.Ping
)
_to_worker = msgspec.msgpack.Decoder(frames.ToWorker)
_to_logger = msgspec.msgpack.Decoder(frames.ToLogger)


def _child(id, kind, ready=None, liveness=None, heartbeat=0.0):
    ready = ready and WireProbe(ready, "up", command=("true",), timeout=4.0, interval=0.5)
    liveness = liveness and WireProbe(liveness, command=("true",), timeout=3.0, interval=1.0)
    health = HealthConfig(ready=ready, liveness=liveness, heartbeat=heartbeat)
    return WireChild(id, kind, command=("true",) if kind == "program" else (), health=health)


CHILDREN = (
    _child("line", "program", ready="log", liveness="exec"),
    _child("notify", "program", ready="notify"),
    _child("exec", "program", ready="exec"),
    _child("call", "server", ready="call", liveness="call", heartbeat=5.0),
)


class Channel:
    """Holds back messages until the seed lets the next one through. None closes the socket."""

    def __init__(self, sock):
        self.frames = FrameSocket(sock, fds=True)
        self.held = deque()

    def deliver(self):
        if (message := self.held.popleft()) is None:
            self.frames.close()
        elif self.frames.fileno() >= 0:
            self.frames.send(msgspec.msgpack.encode(message))
            with contextlib.suppress(EOFError):
                self.frames.flush()

    def receive(self):
        with contextlib.suppress(EOFError):
            self.frames.drained = self.frames.fileno() < 0
            while not self.frames.drained:
                yield from self.frames.receive()


class Process:
    def __init__(self, spawn, fds):
        self.spawn = spawn
        self.control = Channel(socket.socket(fileno=fds[0]))
        for fd in fds[1:]:
            os.close(fd)
        self.has_signalled = False  # that it is ready


class World:
    def __init__(self, seed, folder):
        self.luck = random.Random(seed)
        self.time = 0.0
        self.alive = {}
        self.is_calm = False
        self._all = {}
        self._logged = {}  # the serials whose output the logger reads, and whether it has matched

        ours, theirs = socket.socketpair()
        self._zygote = Channel(theirs)
        root = WireSupervisor("root", CHILDREN, max_restarts=10**6, give_up=1.0, parallel=True)
        config = NodeConfig("n", folder, root, b"", heartbeat=1e9, log="none", logs=LogConfig())
        # The pid is only watched. No heartbeat is ever due, so the node never signals it.
        self.node = NodeProcess(config, None, first_zygote=FirstZygote(os.getpid(), ours))
        self.node._reactor.now = lambda: self.time
        self.node._control.publish = self._reported
        self.node._start_zygote()
        self._zygote.held.append(frames.ZygoteReady())

    def _reported(self, report):
        if isinstance(report, ChildStarted) and report.path in ("root/line", "root/notify"):
            assert self._all[report.pid - FIRST_PID].has_signalled, f"too early: {report}"

    def _round(self):
        self.node._reactor.after(0, lambda: None)
        self.node._reactor.run_once()
        for message in map(_to_zygote.decode, self._zygote.receive()):
            if isinstance(message, frames.Spawn):
                self._fork(message)
            elif isinstance(message, frames.SendSignal) and message.signal != signal.SIGCONT:
                self.exit(message.serial, message.signal)
        for process in [*self.alive.values()]:
            self._read(process)

    def _fork(self, spawn):
        process = Process(spawn, [self._zygote.frames.fds.popleft() for _ in range(spawn.fds)])
        self.alive[spawn.serial] = self._all[spawn.serial] = process
        self._zygote.held.append(frames.Forked(spawn.serial, FIRST_PID + spawn.serial))
        is_executed = spawn.role in ("program", "probe")
        process.control.held.append(None if is_executed else frames.WorkerStarted())

    def _read(self, process):
        answer = process.control.held.append
        for frame in process.control.receive():
            if process.spawn.role == "mailroom":
                continue
            match (_to_logger if process.spawn.role == "logger" else _to_worker).decode(frame):
                case frames.Ping(serial):
                    answer(frames.Pong(serial))
                case frames.ProbeRequest(ref):
                    answer(frames.ProbeReply(ref, ""))
                case frames.CaptureOutput(serial, _, pattern) if pattern:
                    self._logged[serial] = False
                case frames.OutputClosed(serial):
                    self._match_lines()  # the logger reads the rest first
                    self._logged.pop(serial, None)
                    answer(frames.OutputRead(serial))
        while process.control.frames.fds:
            os.close(process.control.frames.fds.pop())
        if process.spawn.role == "logger":
            self._match_lines()

    def _match_lines(self):
        logger = next(one for one in self.alive.values() if one.spawn.role == "logger")
        for serial, has_matched in self._logged.items():
            if self._all[serial].has_signalled and not has_matched:
                self._logged[serial] = True
                logger.control.held.append(frames.LineMatched(serial, "up"))

    def exit(self, serial, status):
        """What it has written is in its socket before the zygote can report the exit."""
        if (process := self.alive.pop(serial, None)) is not None:
            process.control.held.append(None)
            while process.control.held:
                process.control.deliver()
            self._zygote.held.append(frames.Reaped(serial, status))

    def _act(self, process):
        spawn = process.spawn
        if spawn.role == "probe":
            self.exit(spawn.serial, 0 if self.is_calm else self.luck.choice([0, 0, 256]))
        elif spawn.role in ("program", "worker"):
            if not process.has_signalled and (self.is_calm or self.luck.random() < 0.7):
                process.has_signalled = True
                for _ in range(self.luck.choice([1, 5])):  # the node reads one in each round
                    notify.notify_ready(spawn.notify)
            if not self.is_calm and self.luck.random() < 0.5:
                self.exit(spawn.serial, 256)

    def _channels(self):
        return [self._zygote, *(process.control for process in self.alive.values())]

    def storm(self):
        """Each channel has its own pace, so that one of them lags far behind."""
        self.is_calm = False
        pace = {role: self.luck.choice([0.03, 0.3, 1]) for role in ("zygote", "logger", "other")}
        for _ in range(STEPS):
            roles = ["zygote", *(process.spawn.role for process in self.alive.values())]
            for role, channel in zip(roles, self._channels(), strict=True):
                while channel.held and self.luck.random() < pace.get(role, pace["other"]):
                    channel.deliver()
            self._round()
            if self.alive:
                self._act(self.luck.choice([*self.alive.values()]))
            self.time += self.luck.choice([0, 0, 0, 0.05, 0.5])

    def calm(self, seconds):
        self.is_calm = True
        for _ in range(int(seconds * 10)):
            for channel in self._channels():
                while channel.held:
                    channel.deliver()
            self._round()
            for process in [*self.alive.values()]:
                self._act(process)
            self.time += 0.1

    def close(self):
        for serial in [*self.alive]:
            self.exit(serial, signal.SIGKILL)
        self._zygote.frames.close()
        spawner = self.node._spawner
        spawner.stop_zygote()
        spawner._zygote_lost()
        spawner.notify_sockets.close()
        self.node._logger.close()
        self.node._reactor.close()
        os.close(self.node._state_writer._done)
        os.close(self.node._state_writer._signal_done)


def run(seed, folder):
    """After a storm, each child runs once, and nothing of its earlier processes is left."""
    with (
        mock.patch("otp.supervisor.spawner.raise_open_files"),  # these would change this process
        mock.patch("otp.supervisor.spawner.protect_from_oom"),
        mock.patch("otp.supervisor.spawner.Preload", lambda **_: frames.Ping(0)),
        mock.patch("otp.telemetry.stream._open"),
        mock.patch.object(notify, "PUBLIC_FOLDER", folder),
        mock.patch("random.random", random.Random(seed).random),
        contextlib.closing(World(seed, folder)) as world,
    ):
        world.calm(3)
        world.storm()
        world.calm(10)

        processes = world.node._spawner.processes.values()
        children = {one.address: one for one in processes if one.spec.kind != "probe"}
        assert children.keys() == {"logger", "mailroom", *(child.id for child in CHILDREN)}
        assert all(one.has_started and one.serial in world.alive for one in children.values())
        assert len(world.node._logger._captured) == len(CHILDREN) + 1

        before = len(world._all)
        world.calm(5)
        assert len(world._all) - before <= 5, "a probe of an earlier process still runs"
