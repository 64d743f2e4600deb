"""Lets strace fail one kind of system call in a real node, or in its zygote."""

from __future__ import annotations

import contextlib
import re
import subprocess
import time
from pathlib import Path

from otp.testing import eventually
from tests.failures.lab import BYSTANDERS, lab
from tests.system.help import PATIENCE_SECONDS

OUTAGE_SECONDS = 2.5
"""How long all calls of a kind fail. Afterwards every third one does."""

ERRORS = {
    "open openat": ("EMFILE", "EIO"),
    "stat lstat newfstatat statx readlink readlinkat getdents64 access faccessat": ("EIO",),
    "mkdir mkdirat bind link linkat symlink symlinkat rename renameat renameat2": ("ENOSPC",),
    "unlink unlinkat rmdir chmod fchmod fchmodat": ("EROFS",),
    "fsync fdatasync syncfs getxattr": ("EIO",),
    "flock": ("ENOLCK",),
    "socket socketpair pipe2 accept4 memfd_create pidfd_open": ("ENFILE",),
    "sendto sendmsg connect": ("ENOBUFS",),
    "recvfrom recvmsg epoll_ctl": ("ENOMEM",),
    "clone clone3 vfork": ("EAGAIN",),
}
"""What Linux answers if it lacks something, or a disk fails."""
NOT_FAILED = """
    brk mmap munmap mremap mprotect madvise futex rseq set_robust_list exit exit_group getrandom
    getpid getppid gettid getuid geteuid getgid getegid getpgid getcwd uname sysinfo prlimit64 umask
    rt_sigaction rt_sigprocmask rt_sigreturn restart_syscall kill wait4 waitid clock_gettime
    clock_nanosleep epoll_wait epoll_pwait poll ppoll sched_yield sched_getaffinity prctl
    close ioctl lseek fstat listen shutdown getsockname getpeername getsockopt setsockopt
    read write fcntl dup
""".split()  # noqa: SIM905
"""Calls that Linux does not fail for lack of anything, or whose failure is a lack of memory for
Python itself. The last line also serves pipes and flags, where they cannot fail: the tests with a
real limit of descriptors and a real full disk cover them."""


@contextlib.contextmanager
def _traced(node, process, *options):
    """The zygote has no threads, and its forks are the children, whose calls must work."""
    pid = node.zygote if process == "zygote" else node.process.pid
    follow = ["-f", "--detach-on=execve"] if process == "node" else []
    file = node.folder / f"{process}.trace"
    command = ["strace", "-qq", "-A", "-o", file, *follow, *options, "-p", str(pid)]
    with subprocess.Popen(command) as tracer:
        try:
            status = Path(f"/proc/{pid}/status")
            eventually(lambda: "TracerPid:\t0" not in status.read_text(), within=PATIENCE_SECONDS)
            yield file
        finally:
            tracer.terminate()


def find_system_calls():
    """Returns (process, call, error) for each kind of call that the scenario needs."""
    with lab() as node:
        with _traced(node, "node") as one, _traced(node, "zygote") as other:
            node.wait_until_all_run(node.kill_victims())
            node.work()
        traces = {"node": one.read_text(), "zygote": other.read_text()}

    errors = {call: found for calls, found in ERRORS.items() for call in calls.split()}
    cases = []
    for process, trace in traces.items():
        calls = {*re.findall(r"^(?:\d+ +)?(\w+)\(", trace, re.MULTILINE)}
        unknown = calls - errors.keys() - {*NOT_FAILED}
        assert not unknown, f"add {unknown} to ERRORS or NOT_FAILED"
        cases += [
            (process, call, error) for call in sorted(calls) for error in errors.get(call, ())
        ]
    return cases


def fail_system_call(process, call, error):
    """Returns the outcome in words, or raises AssertionError."""
    options = "-e", f"trace={call}", "-e"
    with lab() as node:
        with _traced(node, process, *options, f"inject={call}:error={error}"):
            dead = node.kill_victims()
            time.sleep(OUTAGE_SECONDS)  # noqa: TID251 - the length of the fault
        with _traced(node, process, *options, f"inject={call}:error={error}:when=1+3") as trace:
            node.seconds = 10.0
            node.work()
        node.check_recovery(dead, BYSTANDERS)
        assert node.stop() == 0
        hits = trace.read_text().count("(INJECTED)")
        return f"survived {hits}; {len(node.failed)} steps failed" if hits else "not reached"
