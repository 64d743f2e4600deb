"""Takes from this Python what another operating system lacks. It runs as `sitecustomize`.

So it also applies to the processes that a command starts.
"""

import ctypes
import enum
import importlib
import multiprocessing.popen_fork
import os
import select
import selectors
import shutil
import signal
import socket
import subprocess
import sys
import time
import types

ONLY_LINUX = {
    os: "O_PATH EFD_ MFD_ eventfd memfd_ pidfd_ pipe2 posix_fa setres sched_ setxattr",
    select: "EPOLL epoll POLLRDHUP",
    signal: "SIGRT SIGPWR SIGSTKFLT pidfd_",
    socket: "AF_NETLINK MSG_CMSG SO_PASSCRED SO_PEERCRED SOCK_CLO SOCK_NON TCP_KEEPIDLE TCP_USER",
    time: "CLOCK_BOOTTIME",
}
"""How the missing names of each module begin."""
ONLY_POSIX = {
    os: "O_CLOEXEC O_DIRECTORY O_NO fork geteuid getuid nice register_at_fork sysconf",
    select: "POLL poll",
    signal: "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGQUIT SIGSTOP SIGUSR alarm pthread_",
    socket: "CMSG_ MSG_DONTWAIT SCM_",
}
POSIX_MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty")
REAL_MODULES = "asyncio ctypes.util multiprocessing.connection psutil urllib.request uuid zoneinfo"
"""These would choose code for the other system, which does not run here."""


def remove(names):
    for module, starts in names.items():
        for name in dir(module):
            if name.startswith(tuple(starts.split())):
                delattr(module, name)
    left = {name: int(getattr(signal, name, 0)) for name in signal.Signals.__members__}
    signal.Signals = enum.IntEnum("Signals", {name: n for name, n in left.items() if n})


def hide_proc(event, arguments):
    if event in ("open", "os.listdir") and str(arguments[0]).startswith("/proc"):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])


class NamedLibrary(ctypes.CDLL):
    def __init__(self, name, *args, **options):
        super().__init__(os.fspath(name), *args, **options)  # TypeError for None, as on Windows


def without_owner(stat):
    """Windows reports the user and the group 0 for every file."""

    def read(*args, **options):
        _, (fields, more) = stat(*args, **options).__reduce__()
        return os.stat_result((*fields[:4], 0, 0, *fields[6:]), more)

    return read


def spawn_by_default(methods):
    contexts = multiprocessing.context._concrete_contexts
    for method in contexts.keys() - set(methods):
        del contexts[method]
    default = multiprocessing.context._default_context
    default._default_context = contexts["spawn"]
    multiprocessing.get_all_start_methods = default.get_all_start_methods = methods.copy


def keep_what_windows_does_otherwise():
    """These parts of the standard library work there, without the names that they use here."""
    subprocess.signal = multiprocessing.popen_fork.signal = types.SimpleNamespace(**vars(signal))
    shutil._use_fd_functions = False
    shutil._rmtree_impl = shutil._rmtree_unsafe  # from Python 3.13


def pretend(system):
    for name in REAL_MODULES.split():
        importlib.import_module(name)
    remove(ONLY_LINUX)
    os.process_cpu_count = os.cpu_count  # as `os` itself does without `sched_getaffinity`
    selectors.DefaultSelector = selectors.SelectSelector
    sys.addaudithook(hide_proc)
    sys.platform = "darwin"
    spawn_by_default(["spawn"] if system == "windows" else ["spawn", "fork", "forkserver"])
    if system == "windows":
        keep_what_windows_does_otherwise()
        sys.platform = "other"  # for "win32", libraries would import modules that Linux lacks
        remove(ONLY_POSIX)
        sys.modules.update(dict.fromkeys(POSIX_MODULES))
        ctypes.CDLL = NamedLibrary
        for name in ("stat", "lstat", "fstat"):
            setattr(os, name, without_owner(getattr(os, name)))


if __name__ == "sitecustomize":
    pretend(os.environ["PRETENDED_SYSTEM"])
