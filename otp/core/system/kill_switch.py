"""Makes the kernel kill the processes of singletons when their node's lease holder exits.

Before any user code runs, such a process creates a tripwire: a socket pair whose two ends are set
to send SIGKILL to its process group (O_ASYNC, F_SETOWN and F_SETSIG in fcntl(2)). It sends both
ends to the lease holder, and keeps neither. When the lease holder exits, the kernel closes one end
first, and the other end then sends the signal. No process has to run for that, and no program can
prevent it by closing descriptors. The signal has the rights of the user who set it up, so it still
arrives after the process has dropped root.

One pipe for all processes would be weaker. Somebody would have to keep each read end open even
after node and zygote were killed. And before Linux 5.6, closing any reader signals all the others.

Subprocesses that leave the process group are killed by the zygote, like all orphans. In case the
zygote is stopped, the lease holder's exit sends it SIGCONT.

This module has the parts of the node, the zygote and the child. `otp.cluster.enforcer` has that of
the lease holder.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import socket
import struct
from typing import NamedTuple

from otp.core.system.descriptors import is_readable
from otp.core.system.linux import is_exiting, open_pidfd

TRIPWIRE = b"t"
"""A message to the lease holder, with both ends of a tripwire."""
ZYGOTE = b"z"
"""Likewise, with a socket to the zygote and, in a PID namespace, with the zygote's pidfd."""
ALL_REAPED = b"r"
"""The zygote's last message on that socket."""
RESERVED_FDS = 64
"""Descriptors of the lease holder that tripwires leave free."""


def tripwires_max() -> int:
    """Returns how many tripwires fit into the limit of open files, which is that of the node."""
    return (os.sysconf("SC_OPEN_MAX") - RESERVED_FDS) // 2


# ---------------------------------------------------------------- in the node


class KillSwitch:
    """The socket on which tripwires reach one lease holder. Raises OSError.

    Pass `holder_fd` to the new process, then call `holder_started`.
    """

    def __init__(self) -> None:
        self._sender, self._receiver = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.holder_fd = self._receiver.fileno()
        self._holder = 0

    def holder_started(self, pid: int) -> None:
        """Closes the node's copy of `holder_fd`, which would keep unread tripwires open."""
        self._receiver.close()
        self._holder = pid

    @property
    def is_armed(self) -> bool:
        """Whether guarded processes can run. It is False before the first of them is killed."""
        if not self._holder:
            return False
        # An exiting process may close a tripwire before this socket.
        return not is_exiting(self._holder) and not is_readable(self._sender.fileno())

    def fd_for_child(self) -> int:
        """Returns the descriptor for `guard_group`. Raises OSError if the lease has ended."""
        if not self.is_armed:
            raise OSError(errno.EPIPE, "the node has no lease")
        return self._sender.fileno()

    def close(self) -> None:
        """Ends the session. A lease holder that still runs then kills the guarded processes."""
        self._holder = 0
        with contextlib.suppress(OSError):  # it is closed already
            self._sender.shutdown(socket.SHUT_RDWR)
        self._sender.close()
        self._receiver.close()


class Guard(NamedTuple):
    """The kill switch of a singleton's process, and its `OTP_FENCE`."""

    switch: KillSwitch
    fence: int


# ---------------------------------------------------------------- in the child


def guard_group(switch: int, group: int) -> None:
    """Makes the kernel kill a process group when the lease holder exits. Raises OSError."""
    first, second = create_tripwire(group)
    with first, second:
        try:
            _send(switch, TRIPWIRE, [first.fileno(), second.fileno()])
        except OSError:
            disarm(first.fileno())  # the caller must survive to report the error
            disarm(second.fileno())
            raise


def create_tripwire(group: int) -> tuple[socket.socket, socket.socket]:
    """Returns two sockets. Closing the last copy of either one kills the process group."""
    ends = socket.socketpair()
    for end in ends:
        _signal_at_hangup(end, owner=-group, number=signal.SIGKILL)
    return ends


def disarm(end: int) -> None:
    """Keeps one end of a tripwire from sending its signal."""
    import fcntl

    fcntl.fcntl(end, fcntl.F_SETFL, 0)


def _signal_at_hangup(end: socket.socket, *, owner: int, number: int) -> None:
    import fcntl  # only here, since each loaded library slows down every fork

    # The kernel remembers the owner itself, not its number, so a reused pid gets no signal.
    fcntl.fcntl(end, fcntl.F_SETOWN, owner)
    fcntl.fcntl(end, fcntl.F_SETSIG, number)
    fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)


def _send(switch: int, message: bytes, fds: list[int], flags: int = 0) -> None:
    # A module may have set a default timeout, which would make the shared socket non-blocking.
    timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)
    try:
        with socket.socket(fileno=os.dup(switch)) as sender:
            rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))
            sender.sendmsg([message], [rights], flags | socket.MSG_NOSIGNAL)
    finally:
        socket.setdefaulttimeout(timeout)


# ---------------------------------------------------------------- in the zygote


class HolderConnection:
    """The zygote's socket to the lease holder, whose exit continues a stopped zygote."""

    def __init__(self) -> None:
        self._switch_inode = 0
        self._sock: socket.socket | None = None

    def connect(self, switch: int) -> None:
        """Connects to the lease holder behind `switch`, unless that is done. Raises OSError."""
        inode = os.fstat(switch).st_ino
        if inode == self._switch_inode:
            return
        ours, theirs = socket.socketpair()
        with ours, theirs, contextlib.ExitStack() as opened:
            _signal_at_hangup(ours, owner=os.getpid(), number=signal.SIGCONT)
            fds = [theirs.fileno()]
            if os.getpid() == 1:
                fds.append(open_pidfd(1))
                opened.callback(os.close, fds[-1])
            _send(switch, ZYGOTE, fds, socket.MSG_DONTWAIT)
            if self._sock is not None:
                self._sock.close()
            self._sock = socket.socket(fileno=ours.detach())
        self._switch_inode = inode

    def confirm_all_reaped(self) -> None:
        """Lets the lease holder release the lease early."""
        if self._sock is not None:
            with contextlib.suppress(OSError):  # it has exited, so the lease expires
                self._sock.send(ALL_REAPED, socket.MSG_NOSIGNAL)

    def fds(self) -> list[int]:
        """The descriptors that a forked child must close."""
        return [] if self._sock is None else [self._sock.fileno()]
