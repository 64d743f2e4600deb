"""Imports one release, and forks its future workers, which the zygote adopts: see `adoption`.

The node talks to a fork server only until the imports are done, in the same way as to a new zygote.
"""

from __future__ import annotations

import contextlib
import faulthandler
import gc
import importlib
import os
import signal
import socket
import sys
from typing import NoReturn

import msgspec

from otp.core import codec
from otp.core.imports import importer
from otp.core.messages import Reason
from otp.core.network.transport import receive_fds, with_length
from otp.core.protocol.frames import (
    Control,
    ImportBegan,
    ImportFailed,
    Preload,
    WorkerExiting,
    WorkerStarted,
    ZygoteRestarted,
)
from otp.core.protocol.release import CodeError
from otp.core.system.linux import kill_quietly, libc, merge_memory
from otp.releases import import_hook
from otp.worker import process_end
from otp.zygote import child, imports
from otp.zygote.adoption import ORDER_BYTES_MAX, PID_BYTES_MAX, READY
from otp.zygote.spares import run_spare
from otp.zygote.warm_up import ZYGOTE_RUNS, warm_up


def main(control_fd: int, orders_fd: int) -> None:
    """Serves until it is killed. The descriptors lead to the node and to the zygote."""
    zygote = os.getppid()
    control = socket.socket(fileno=control_fd)
    orders = socket.socket(fileno=orders_fd)
    for sock in (control, orders):
        sock.set_inheritable(False)
    faulthandler.enable(child.STDERR)
    with control.makefile("rb") as stream:
        frame = stream.read(int.from_bytes(stream.read(4)))
    preload = msgspec.msgpack.decode(frame, type=Preload)
    try:
        _import_release(preload, control, orders)
    except CodeError as error:
        _send(control, WorkerExiting(Reason("crash", str(error)), began=False))
        sys.exit(child.EXIT_CRASH)
    warm_up(ZYGOTE_RUNS)
    gc.collect()
    gc.freeze()
    with control:
        _send(control, WorkerStarted())
    with contextlib.suppress(ConnectionError):  # the zygote has another fork server by now
        _serve(orders, zygote, preload.oom_score)
    os._exit(0)  # the exit functions of the modules could remove what workers still use


def _send(control: socket.socket, message: Control) -> None:
    control.sendall(with_length(codec.encode(message)))


def _import_release(preload: Preload, control: socket.socket, orders: socket.socket) -> None:
    """Returns in a process that can be forked. Raises CodeError."""
    command = [sys.executable, *sys.orig_argv[1:]]
    excluded = imports.Exclusions.inherited()
    child.own_environ.update(importer.restore_python_path())
    importer.imports_children = True
    if preload.merge_memory:
        merge_memory()
    assert preload.code is not None
    import_hook.install(preload.code)
    attempt = imports.Attempt(
        excluded, preload.common, lambda name: _send(control, ImportBegan(name))
    )
    can_fork = attempt.run(preload.modules)
    process_end.flush_standard_streams()  # or each worker would repeat what the modules printed
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGCHLD, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)  # a module may have changed them
    if not can_fork:
        attempt.prepare_exec()
        _send(control, ZygoteRestarted())
        for sock in (control, orders):
            sock.set_inheritable(True)
        os.execv(command[0], command)
    for report in (*attempt.reports, *attempt.failures):
        _send(control, report)
    for name in preload.unforked:
        _check_import(name, control)
    attempt.prepare_workers(preload.setup)


def _check_import(name: str, control: socket.socket) -> None:
    """Imports a module in a disposable process, so that a bad deploy stops no worker."""
    _send(control, ImportBegan(name))
    pid = os.fork()
    if pid == 0:
        try:
            os.setpgid(0, 0)
            importlib.import_module(name)
        except (Exception, SystemExit) as error:
            text = importer.import_failure(name, error).encode(errors="backslashreplace").decode()
            _send(control, ImportFailed(name, text, isinstance(error, SyntaxError)))
        finally:
            os._exit(0)
    # After a crash, the worker's own start decides, since this fork may have been the cause.
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    kill_quietly(-pid)  # processes that the import has started
    os.waitpid(pid, 0)


def _serve(orders: socket.socket, zygote: int, oom_score: int) -> None:
    """Answers each order with the pid of a spare that is a child of the zygote, or with 0."""
    pids, pids_in = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    own_fds = (orders.fileno(), pids, pids_in)
    orders.send(READY)
    while True:
        order, fds = receive_fds(orders, ORDER_BYTES_MAX)
        if not order:
            return
        for payload in msgspec.msgpack.decode(order):
            child.preload(payload)
            process_end.flush_standard_streams()
        with socket.socket(fileno=fds[0]) as sock:
            sock.setblocking(True)  # a module may have set a default timeout
            # The process in the middle only forks and exits. Unlike `os.fork`, the C function does
            # not run the hooks of `os.register_at_fork`, so they run once for each worker.
            middle = libc.fork()
            if middle == 0:
                try:
                    if pid := os.fork():
                        os.write(pids_in, b"%d" % pid)
                    else:
                        _become_spare(sock, zygote, own_fds, oom_score)
                finally:
                    os._exit(0)
        # Now only the spare has its socket, so the zygote can see whether it has read its job.
        if middle > 0:
            os.waitpid(middle, 0)
        try:
            answer = os.read(pids, PID_BYTES_MAX)
        except BlockingIOError:
            answer = b"0"
        orders.send(answer)


def _become_spare(
    sock: socket.socket, zygote: int, server_fds: tuple[int, ...], oom_score: int
) -> NoReturn:
    # Until its adoption, it keeps the fork server's mark. With its own, the zygote would take it
    # for an orphan without an owner, and kill it.
    if not sock.recv(1):
        os._exit(0)
    child.run_forked(
        lambda: run_spare(sock),
        parent=zygote,
        parents_fds=server_fds,
        open_files=0,
        oom_score=oom_score,
    )
