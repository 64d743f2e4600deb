"""Runs the zygote and all its children in a PID namespace (`isolation: pidns`).

If the first process of a PID namespace exits, the kernel kills all others in it. So no orphans
remain even if node and zygote are killed at the same time:

    node -> keeper (`python -m otp.zygote.isolation FD`) -> zygote (pid 1 in it) -> others

The keeper creates the namespace, then only waits. The kernel kills the keeper if the node exits,
and the zygote if the keeper exits (PR_SET_PDEATHSIG).

Only root can create a PID namespace directly. For other users, the keeper also creates a user
namespace. Processes in a PID namespace have their own pids and their own /proc, which shows no
other processes. The node reports the pids that they have outside of it.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys
from collections.abc import Callable
from typing import Final, NoReturn

from otp.core.system.linux import libc, open_pidfd, set_parent_death_signal, zygote_command

VARIABLE: Final = "OTP_ZYGOTE_PROC"
"""The environment variable of a zygote with its descriptor of the /proc outside."""
TEXT_BYTES_MAX: Final = 1_000
"""The longest error text of the test whether isolation works."""

_CLONE_NEWNS, _CLONE_NEWUSER, _CLONE_NEWPID = 0x0002_0000, 0x1000_0000, 0x2000_0000
_MS_NOSUID, _MS_NODEV, _MS_NOEXEC, _MS_REC, _MS_SLAVE = 2, 4, 8, 0x4000, 0x8_0000


def problem() -> str:
    """Tests whether isolation works. Returns the problem, or "". Forks, so no thread may run."""
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.close(read)
        _test(lambda text: os.write(write, text.encode()[:TEXT_BYTES_MAX]))
    os.close(write)
    with os.fdopen(read, "rb") as file:
        text = file.read(TEXT_BYTES_MAX).decode(errors="replace")
    os.waitpid(pid, 0)
    if not text:
        return ""
    return (
        f"isolation: pidns is not permitted here ({text}); start the node as root, allow user "
        "namespaces (sysctl user.max_user_namespaces, the container's seccomp profile), or remove "
        "`isolation`"
    )


class OuterPids:
    """Finds the pids that the zygote's children have outside of its PID namespace."""

    def __init__(self) -> None:
        self._proc = int(os.environ.pop(VARIABLE))
        os.set_inheritable(self._proc, False)

    def of(self, pid: int) -> int:
        """Returns the outer pid of a child that has not been reaped."""
        pidfd = open_pidfd(pid)
        try:
            # The /proc outside shows the pids of the namespace in which it was mounted.
            fd = os.open(f"self/fdinfo/{pidfd}", os.O_RDONLY | os.O_CLOEXEC, dir_fd=self._proc)
            with os.fdopen(fd) as file:
                return next(int(line[4:]) for line in file if line.startswith("Pid:"))
        finally:
            os.close(pidfd)

    def prepare_exec(self) -> None:
        """Keeps the descriptor open for the program that this process is about to execute."""
        os.environ[VARIABLE] = str(self._proc)
        os.set_inheritable(self._proc, True)

    def fds(self) -> list[int]:
        """The descriptors that a forked child must close."""
        return [self._proc]


# ---------------------------------------------------------------- the namespace


def _create_namespace() -> None:
    """Puts all future children of this process into a new PID namespace. Raises OSError."""
    uid, gid = os.getuid(), os.getgid()
    flags = _CLONE_NEWPID | _CLONE_NEWNS
    with contextlib.suppress(PermissionError):
        _checked("unshare", libc.unshare(flags))
        return
    _checked("unshare", libc.unshare(flags | _CLONE_NEWUSER))
    for name, text in (
        ("setgroups", "deny"),
        ("uid_map", f"{uid} {uid} 1"),
        ("gid_map", f"{gid} {gid} 1"),
    ):
        with open(f"/proc/self/{name}", "w", encoding="ascii") as file:
            file.write(text)


def _set_up_first_process() -> None:
    """Mounts the namespace's own /proc, and makes the kernel kill this process with its parent."""
    set_parent_death_signal(signal.SIGKILL)
    # Later mounts outside appear in here, but not the other way round.
    _checked("mount /", libc.mount(b"none", b"/", None, _MS_REC | _MS_SLAVE, None))
    safe = _MS_NOSUID | _MS_NODEV | _MS_NOEXEC
    _checked("mount /proc", libc.mount(b"proc", b"/proc", b"proc", safe, None))


def _checked(what: str, result: int) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def _test(report: Callable[[str], object]) -> NoReturn:
    """Creates a namespace and exits; reports an error."""
    try:
        _create_namespace()
        pid = os.fork()
        if pid == 0:
            _set_up_first_process()
        else:
            os.waitpid(pid, 0)
    except OSError as error:
        report(str(error.strerror))
    finally:
        os._exit(0)


# ---------------------------------------------------------------- the keeper


def main() -> None:
    """`python -m otp.zygote.isolation FD`; only nodes run it."""
    if len(sys.argv) != 2 or not sys.argv[1].isdigit():
        sys.exit("otp.zygote.isolation is started by a node; see the option `isolation` of a node")
    proc = os.open("/proc", os.O_RDONLY | os.O_DIRECTORY)
    _create_namespace()
    pid = os.fork()
    if pid == 0:
        _set_up_first_process()
        os.set_inheritable(proc, True)
        os.environ[VARIABLE] = str(proc)
        zygote = zygote_command(int(sys.argv[1]))
        os.execv(zygote[0], zygote)
    # Waits until the zygote exits, then exits with the same code.
    set_parent_death_signal(signal.SIGKILL)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    # Otherwise the connection to the node would stay open after the zygote has closed it.
    # `close_inherited` would need /proc/self, which goes when the child mounts its own /proc.
    os.close(int(sys.argv[1]))
    _, status = os.waitpid(pid, 0)
    os._exit(abs(os.waitstatus_to_exitcode(status)))


if __name__ == "__main__":
    main()
