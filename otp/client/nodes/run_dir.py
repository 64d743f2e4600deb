"""Run directories: the sockets of each running node, and the logs of nodes that exited.

A run directory in `runs_home()` is named NAME.PID.RANDOM. The directory of a killed node is removed
if its socket accepts no connections, unless the node is starting. `otp.core.node_files.run_marker`
removes only what the node created.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import tempfile
import time
from collections.abc import Iterable, Iterator

import msgspec

from otp.client.nodes.lost_nodes import require_none_lost
from otp.core.errors import OtpError, StartError
from otp.core.node_files import run_marker
from otp.core.node_files.run_marker import Marker
from otp.core.protocol.versions import OTP_VERSION
from otp.core.system.linux import identity, identity_scope
from otp.core.system.requirements import platform_problem
from otp.core.system.safe_paths import make_folders
from otp.core.system.typed_paths import absolute
from otp.core.text import did_you_mean
from otp.spec.tree import LogOptions, NodeOptions


def socket_in(run_dir: str, name: str) -> str:
    """Returns the path of a node's socket, `mailroom.sock` or `control.sock`."""
    return os.path.join(run_dir, name)


UNIX_PATH_BYTES_MAX = 107
"""The kernel's limit for the path of a Unix socket."""


RUNS_DIR = "OTP_RUNS_DIR"
"""The environment variable that replaces all places of run directories by one folder."""
NODE_DIR = "OTP_NODE_DIR"
"""The environment variable with a node's run directory, which all its processes inherit."""


def runs_homes() -> list[str]:
    """Returns the folders with the run directories of this user, the one for new nodes first.

    /tmp is the same for logins, cron, sudo and systemd. XDG_RUNTIME_DIR is not, and logind deletes
    it when the user logs out. It is used only if another user has occupied the name in /tmp. In a
    read-only container, only /dev/shm can be written.
    """
    if chosen := os.environ.get(RUNS_DIR):
        return [os.path.abspath(chosen)]
    uid = os.getuid()
    bases = ["/tmp", os.environ.get("XDG_RUNTIME_DIR"), f"/run/user/{uid}", "/dev/shm"]
    with contextlib.suppress(FileNotFoundError):  # no folder for temporary files can be written
        bases.insert(1, tempfile.gettempdir())
    return list(dict.fromkeys(os.path.join(base, f"otp-{uid}") for base in bases if base))


def runs_home() -> str:
    """Returns the folder for the run directories of new nodes. Raises StartError."""
    homes = runs_homes()
    for home in homes:
        with contextlib.suppress(OSError):
            os.makedirs(home, mode=0o700)
        if not _problem_with(home) and os.access(home, os.W_OK):
            return home
    problem = _problem_with(homes[0]) or "it is not writable"
    text = f"cannot use {homes[0]}: {problem}; set {RUNS_DIR} to use another folder"
    raise StartError(who="the node", reason=text)


def _problem_with(home: str) -> str:
    try:
        return run_marker.problem_with(home, forbidden=0o077)
    except OSError as error:
        return error.strerror or str(error)


def run_dirs() -> Iterator[tuple[str, str, str]]:
    """Yields path, node name and pid of each run directory of this user."""
    if platform_problem():
        return
    for home in runs_homes():
        if _problem_with(home):
            continue
        for name in os.listdir(home):
            parts, path = name.rsplit(".", 2), os.path.join(home, name)
            if len(parts) == 3 and os.path.isdir(path) and not os.path.islink(path):
                yield path, parts[0], parts[1]


STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


@contextlib.contextmanager
def signals_wait(numbers: Iterable[signal.Signals] = STOP_SIGNALS) -> Iterator[None]:
    """Delays Ctrl-C and SIGTERM, or `numbers`, for this thread until the end of the block."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@signals_wait()
def make_run_dir(
    options: NodeOptions,
    *,
    unique_name: bool = False,
    dashboard: str = "",
    file: str = "",
    is_project: bool = False,
) -> str:
    """Creates and marks the run directory of a node, or takes over the one of a killed node.

    Raises StartError if it contains files, but no marker: they belong to the user. With
    `unique_name`, also raises it if another node has the same name, or is starting with it.
    `dashboard` is the address of its dashboard, for `otp top --web`. `file` and `is_project` are
    those of the marker.

    An interrupt waits until the directory is complete. The next command then removes it.
    """
    name = f"{options.name}.{os.getpid()}.{os.urandom(3).hex()}"
    path = os.path.abspath(options.run_dir or os.path.join(runs_home(), name))
    for node in exited():
        if node.name == options.name:
            run_marker.record_replaced(node.run_dir)
    if options.run_dir is None:
        for node in exited()[EXITED_MAX:]:
            run_marker.remove(node.run_dir)
    if len(socket_in(path, "mailroom.sock").encode()) > UNIX_PATH_BYTES_MAX:
        raise StartError(who=path, reason=f"too long for sockets ({UNIX_PATH_BYTES_MAX} bytes)")
    try:
        make_folders(path, 0o700)
        if problem := run_marker.problem_with(path, forbidden=0o022):
            raise StartError(who=path, reason=problem)
        previous = run_marker.read(path)
        if previous is None and set(os.listdir(path)) - {run_marker.TEMPORARY}:
            reason = "the run directory contains other files; choose a new or an empty one"
            raise StartError(who=path, reason=reason)
        if is_running(path):
            reason = "a node is already running there; stop it, or use another run_dir"
            raise StartError(who=path, reason=reason)
        run_marker.remove_sockets(path)
        run_marker.remove_code(path)
        mark = _new_marker(options, path, previous)
        mark = msgspec.structs.replace(mark, dashboard=dashboard, file=file, is_project=is_project)
        run_marker.write(path, mark, durable=options.run_dir is not None)
    except OSError as error:
        raise StartError(who=path, reason=error.strerror) from error
    if unique_name and (other := _earlier_with_name(options.name, path)):
        run_marker.remove(path)
        raise _name_in_use(options.name, other)
    return path


def _earlier_with_name(name: str, run_dir: str) -> str:
    """Returns the run directory of another node that has this name, or an empty text.

    Of several nodes that start at the same time, only the one with the first directory may go on.
    """

    def age(path: str) -> tuple[int, str]:
        return os.stat(os.path.join(path, run_marker.MARKER)).st_mtime_ns, path

    for path, other, pid in run_dirs():
        with contextlib.suppress(FileNotFoundError):  # it is being removed
            if other != name or path == run_dir or exit_text(path):
                continue
            if (_is_starting(path, pid) and age(path) < age(run_dir)) or is_running(path):
                return path
    return ""


def _name_in_use(name: str, run_dir: str) -> OtpError:
    mark = run_marker.read(run_dir)  # its file shows whether it is another copy, such as production
    where = f"{run_dir}, from {mark.file}" if mark and mark.file else run_dir
    return OtpError(
        f"a node named {name!r} is already running ({where}): stop it, or use another --name"
    )


def _new_marker(options: NodeOptions, run_dir: str, previous: Marker | None) -> Marker:
    folder = log_folder(options.logs, run_dir)
    default = os.path.join(run_dir, run_marker.LOGS)
    own = folder == default
    if os.path.lexists(default):
        own = previous is not None and previous.own_logs
    if options.logs is not None and options.logs.dir is not None:
        own = False
    return Marker(
        options.name,
        folder,
        own,
        creator=identity(os.getpid()),
        scope=identity_scope(),
        otp_version=OTP_VERSION,
        started_in=run_marker.this_folder(),
        release=absolute(options.release) if options.release else "",
    )


def log_folder(options: LogOptions | None, run_dir: str) -> str:
    """Returns the folder of a node's log files, or an empty text if it writes none."""
    if options is None or options.output == "inherit" or not options.files:
        return ""
    return os.path.abspath(options.dir or os.path.join(run_dir, run_marker.LOGS))


CONNECT_SECONDS_MAX = 2.0
"""Timeout for a connection to a node. The kernel accepts it, even if the node is busy."""


class FoundNode(msgspec.Struct, frozen=True, order=True):
    """A node and its run directory."""

    name: str
    run_dir: str


def running() -> list[FoundNode]:
    """Returns the running nodes, sorted by name.

    Removes the directories of killed nodes, unless they contain logs. Those say what has happened.
    """
    found = []
    for path, name, pid in run_dirs():
        # Asked first: the node may get ready between this and `is_running`.
        starting = _is_starting(path, pid) or _may_start_unseen(path)
        if is_running(path):
            found.append(FoundNode(name, path))
        elif not starting and not exit_text(path):
            killed = run_marker.read(path)
            written_at = last_write(killed.log_dir) if killed and killed.log_dir else 0.0
            if written_at:
                run_marker.record_exit(path, KILLED, (), written_at)
                continue
            run_marker.remove(path)
            run_marker.remove_unmarked(path)
    return sorted(found)


START_SECONDS_MAX = 1.0
"""A node accepts connections so long after it has created its socket, at the latest."""


def _is_starting(run_dir: str, pid: str) -> bool:
    """Returns whether the process that created this directory may still start its node there."""
    created = run_marker.read(run_dir)
    if created is None:
        return pid.isdigit() and os.path.exists(f"/proc/{pid}")
    if not pid.isdigit() or identity(int(pid)) != created.creator or not created.creator:
        return False
    return _is_not_listening_yet(run_dir)


UNSEEN_SECONDS_MAX = 120.0
"""How long a directory is kept for a starting node whose creator this process cannot look up."""


def _may_start_unseen(run_dir: str) -> bool:
    """Returns whether a process that we cannot look up has created this directory just now."""
    created = run_marker.read(run_dir)
    if created is None or created.scope in ("", identity_scope()):
        return False
    try:
        age = time.time() - os.stat(os.path.join(run_dir, run_marker.MARKER)).st_mtime
    except FileNotFoundError:
        return False
    return age < UNSEEN_SECONDS_MAX and _is_not_listening_yet(run_dir)


def _is_not_listening_yet(run_dir: str) -> bool:
    try:
        socket_at = os.stat(socket_in(run_dir, "control.sock")).st_mtime
    except FileNotFoundError:
        return True
    return time.time() - socket_at < START_SECONDS_MAX


KILLED = "it was killed (SIGKILL), perhaps by `kill -9` or for lack of memory"


def last_write(folder: str) -> float:
    """Returns the time of the last write to a log in this folder, or 0."""
    try:
        with os.scandir(folder) as entries:
            return max((entry.stat().st_mtime for entry in entries), default=0.0)
    except OSError:
        return 0.0


EXITED_MAX = 5
"""How many nodes that exited by themselves are kept, with their logs."""


def exited() -> list[FoundNode]:
    """Returns the nodes that exited by themselves or were killed, the last one first."""
    found = [(run_marker.read(path), FoundNode(name, path)) for path, name, _ in run_dirs()]
    times = [(mark.exited_at, node) for mark, node in found if mark and mark.exited_at]
    return [node for _, node in sorted(times, reverse=True)]


def exit_text(run_dir: str) -> str:
    """Returns when and why the node exited by itself. Otherwise, an empty text."""
    found = run_marker.read(run_dir)
    return found.exit_text if found is not None else ""


class NoNode(OtpError):
    """This user has no running node."""


def choose(name: str | None) -> FoundNode:
    """Returns the only running node, or the one with this name. Otherwise, raises OtpError.

    If none runs, returns the last one that exited by itself.
    """
    if problem := platform_problem():
        raise OtpError(problem)
    runs = running()
    named = [run for run in runs if name in (None, run.name)]
    if not named:
        require_none_lost(runs_homes(), name)
    last = next((n for n in exited() if name in (None, n.name) and not _is_replaced(n)), None)
    if not named and last is not None:
        return last
    if not runs:
        who = " as this user (try it without sudo)" if "SUDO_USER" in os.environ else ""
        raise NoNode(
            f"no node is running{who}; start one with `otp run FILE`, or pass --run-dir if it has "
            "its own `run_dir`"
        )
    if not named:
        guess = did_you_mean(name or "", (run.name for run in runs))
        raise OtpError(f"no node {name!r} is running{guess}; running: {_names(runs)}")
    if len(named) == 1:
        return named[0]
    if name is None and len({run.name for run in runs}) == len(runs):
        raise OtpError(f"{len(runs)} nodes are running; choose one with --name: {_names(runs)}")
    places = ", ".join(run.run_dir for run in named)
    which = f"{len(named)} nodes{f' named {name!r}' if name else ''} are running"
    raise OtpError(f"{which}; choose one with --run-dir: {places}")


def require_unused_name(name: str) -> None:
    """Raises OtpError if a node with this name runs, since commands select nodes by name."""
    for run in running():
        if run.name == name:
            raise _name_in_use(name, run.run_dir)
    require_none_lost(runs_homes(), name)


def is_running(run_dir: str) -> bool:
    """Returns whether the node with this run directory accepts control connections."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(CONNECT_SECONDS_MAX)
        try:
            sock.connect(socket_in(run_dir, "control.sock"))
        except ConnectionRefusedError, FileNotFoundError:
            return False
        except OSError:
            return True  # a node that is too busy to accept
    return True


def is_in_use(run_dir: str, creator: int) -> bool:
    """Returns whether a node is running there, or the process `creator` is starting one."""
    mark = run_marker.read(run_dir)
    if mark is None or mark.exited_at:
        return False
    return _is_starting(run_dir, str(creator)) or is_running(run_dir)


def _is_replaced(node: FoundNode) -> bool:
    found = run_marker.read(node.run_dir)
    return found is not None and found.replaced


def _names(runs: Iterable[FoundNode]) -> str:
    return ", ".join(dict.fromkeys(run.name for run in runs))
