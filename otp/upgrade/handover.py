"""The record that a node passes to the version of otp that replaces it in the same process.

This is a stored format: see docs/stability.md. It names only what the kernel keeps across `execve`,
and what no file knows. The new version builds everything else from the tree's file, as at any
start. Fields may be added, with defaults. Any other change needs a new `FORMAT`.

The format also covers the requests `Upgrade` and `AwaitUpgrade`, the entry of
`otp.client.starting.upgradable`, the frame of `release_zygote`, the addresses of children, and the
marks by which `owner_of` knows the orphans of a program.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from otp.core.network.transport import with_length
from otp.core.protocol.frames import NodeConfig
from otp.core.system.frozen import python_command
from otp.core.system.linux import create_memory_file
from otp.core.system.notify import VARIABLE

FORMAT = 1
RELEASE_SECONDS_MAX = 30.0
"""How long the new version waits for the zygote to read its order."""

RUNNING = "running"
"""The child runs although it has no `autostart`."""
STOPPED = "stopped"
"""A request has stopped the child."""
RETRY = "retry"
"""The child was waiting for its next attempt, which follows the upgrade."""


class Version(msgspec.Struct, frozen=True):
    """How to execute one version of otp. Only that version decodes `config`.

    The number of a descriptor is appended to the commands `node` and `zygote`.
    """

    node: tuple[str, ...]
    zygote: tuple[str, ...]
    environ: dict[bytes, bytes]
    cwd: bytes
    config: bytes

    @classmethod
    def here(cls, config: NodeConfig, environ: Mapping[str, str]) -> Version:
        """Returns the version that this process runs, in its current folder."""
        return cls(
            tuple(python_command("otp.node.resume")),
            tuple(python_command("otp.zygote.zygote")),
            {os.fsencode(name): os.fsencode(value) for name, value in environ.items()},
            os.readlink(b"/proc/self/cwd"),  # unlike `getcwd`, it works in a deleted folder
            msgspec.msgpack.encode(config),
        )


class KeptProgram(msgspec.Struct, frozen=True):
    """A program that keeps running. `status` is its wait status, if it has exited meanwhile.

    `output` has the descriptors of its pipes, and `notify` that of its socket for sd_notify.
    """

    pid: int
    started: float
    output: tuple[int, ...] = ()
    notify: int | None = None
    status: int | None = None


class Handover(msgspec.Struct, frozen=True, kw_only=True):
    """All that the next version learns from the previous one."""

    format: int = FORMAT
    zygote_pid: int
    zygote: int
    """The descriptor of the connection to the zygote."""
    control: int
    mailroom: int
    """The descriptors of the node's two listening sockets."""
    programs: dict[str, KeptProgram]
    """By the address of the child."""
    sockets: dict[str, int]
    """The descriptor for each `socket` of the tree."""
    states: dict[str, str]
    """By address: RUNNING, STOPPED, RETRY, or else the last exit of a child that is idle."""
    minute: int
    """The last minute whose scheduled jobs were started."""
    current: Version
    previous: Version | None = None
    """The way back, if there is one."""
    timeout: float
    problem: str = ""
    """Why the upgrade has failed, if this handover is the way back."""
    child: str = ""
    """The path of the child that has caused the problem, if any."""
    recycling: list[str] = []
    """The addresses with RETRY whose last exit was a planned one."""
    enlarged: list[int] = []
    """The descriptors of the pipes that are larger than usual until the upgrade ends."""
    exited_at: dict[str, float] = {}
    """By address: when a program has exited, on the monotonic clock."""
    killed_for: dict[str, str] = {}
    """By address: the probe or limit for which the node has ended a program, in words."""

    def descriptors(self) -> list[int]:
        """Returns the descriptors that must survive `execve`."""
        found = [self.zygote, self.control, self.mailroom, *self.sockets.values()]
        for program in self.programs.values():
            found += program.output
            if program.notify is not None:
                found.append(program.notify)
        return found


def execute(handover: Handover) -> None:
    """Executes `current`, or else `previous`. Returns only if neither can be executed."""
    try:
        _execute(handover)
    except OSError as error:
        go_back(handover, f"cannot execute {handover.current.node[0]}: {error.strerror}")


def go_back(handover: Handover, problem: str) -> None:
    """Executes `previous` while the zygote is still waiting. Returns only if that fails."""
    if handover.previous is not None:
        with suppress(OSError):
            _execute(replace(handover, current=handover.previous, previous=None, problem=problem))


def _execute(handover: Handover) -> None:
    file = create_memory_file("otp-handover")
    with os.fdopen(file, "wb") as stream:
        stream.write(msgspec.msgpack.encode(handover))
        stream.flush()
        for fd in (file, *handover.descriptors()):
            os.set_inheritable(fd, True)

        version = handover.current
        with suppress(OSError):  # the folder was deleted
            os.chdir(version.cwd)
        os.execve(version.node[0], [*version.node, str(file)], version.environ)


def receive(file: int) -> Handover:
    """Reads the handover from the descriptor that `execute` has appended to the command."""
    with os.fdopen(file, "rb") as stream:
        stream.seek(0)
        handover = msgspec.msgpack.decode(stream.read(), type=Handover)
    for fd in handover.descriptors():
        os.set_inheritable(fd, False)
    return handover


def release_zygote(connection: socket.socket, version: Version) -> None:
    """Tells the waiting zygote to execute this version, too."""
    environ = dict(version.environ)
    environ.pop(os.fsencode(VARIABLE), None)  # only the node talks to systemd
    order = msgspec.msgpack.encode((version.zygote, environ, version.cwd))

    connection.settimeout(RELEASE_SECONDS_MAX)
    with suppress(OSError):  # the zygote was killed; the node notices that, and starts another
        connection.sendall(with_length(order))
    connection.setblocking(True)
