"""Records in a marker file which node uses a run directory, and what it created there.

The user may choose a run directory that has other files too. So a node and its programs clean up
only a marked directory, and remove only the files that they know as their own.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from collections.abc import Iterable

import msgspec

from otp.core.node_files.log_names import remove_logs
from otp.core.system import safe_paths
from otp.core.system.files import replacing

MARKER = "otp-node"
TEMPORARY = "otp-node.new"
"""Renamed to MARKER when it is complete."""
_RESULTS = re.compile(r"otp-results-([0-9]+)-[0-9a-f]{16}")
"""The name of a file with results that an `otp.Executor` has not read yet. It has the pid of the
program."""
_RELAY_LOCK = re.compile(r"on-demand-[0-9a-f]{8}\.lock")
_ONCE = re.compile(r"otp-once-[a-z0-9-]+")
LOGS = "logs"
"""The log folder in the run directory, if the user configures no other one."""
CODE = "otp-code"
"""The folder in the run directory with saved sources and their bytecode."""


class Marker(msgspec.Struct, frozen=True):
    """The contents of a marker file, which claims a run directory for the node `name`.

    `log_dir` is the folder of its log files, or empty. If `own_logs` is true, the node created the
    folder LOGS and removes its files there at its exit.

    If the node exited by itself, directory and logs remain. Then `exited_at` is set (seconds since
    the epoch), `exit_reason` says why, and `reports` are its last reports, encoded.
    """

    name: str
    log_dir: str = ""
    own_logs: bool = False
    exited_at: float = 0.0
    exit_reason: str = ""
    reports: tuple[msgspec.Raw, ...] = ()
    creator: str = ""
    """Identifies the process that created the directory: see `linux.identity`."""
    dashboard: str = ""
    """The address of the dashboard, with its token."""
    replaced: bool = False
    """Whether a later node had the same name. Then commands no longer mention this one."""
    file: str = ""
    """The file that `otp run` has read the tree from."""
    is_project: bool = False
    """Whether `otp run` has found that file by itself: see `otp.client.projects.project`."""
    scope: str = ""
    """The scope in which `creator` is valid: see `linux.identity_scope`."""
    otp_version: str = ""
    """The version that the node runs. All releases must keep this field, to refuse each other."""
    started_in: bytes = b""
    """The folder in which the node was started. Its name need not be UTF-8."""
    release: str = ""
    """The node's release link."""

    @property
    def exit_text(self) -> str:
        """When and why the node exited. Empty while it runs."""
        if not self.exited_at:
            return ""
        at, now = time.localtime(self.exited_at), time.localtime()
        clock = time.strftime("%H:%M" if at[:3] == now[:3] else "%Y-%m-%d %H:%M", at)
        return f"node {self.name} exited at {clock}: {self.exit_reason}"


_decode = msgspec.msgpack.Decoder(Marker).decode


def read(run_dir: str) -> Marker | None:
    """Returns the marker of a run directory, or None if no node has marked it."""
    try:
        # Another user could put a link or a FIFO there, which would block.
        flags = os.O_RDONLY | safe_paths.NO_FOLLOW | safe_paths.NO_BLOCK
        fd = os.open(os.path.join(run_dir, MARKER), flags)
        with open(fd, "rb") as file:
            content = file.read()
            if not content.strip(b"\0") and stat.S_ISREG(os.fstat(fd).st_mode):
                return Marker(name="")  # a power cut came before its content was on the disk
            return _decode(content)
    except OSError, msgspec.DecodeError:
        return None


def write(run_dir: str, marker: Marker, *, durable: bool = False) -> None:
    """Marks a run directory, or replaces its marker. Raises OSError.

    `durable` waits for the disk: for a directory that a node will take over after a reboot.
    """
    with (
        safe_paths.folder(run_dir) as folder,
        replacing(MARKER, temporary=TEMPORARY, dir_fd=folder, durable=durable) as file,
    ):
        file.write(msgspec.msgpack.encode(marker))


def lock(run_dir: str, until: contextlib.ExitStack) -> None:
    """Locks the directory until the stack is closed. Then systemd-tmpfiles does not clean it up."""
    import fcntl  # only here, since Windows imports this module too

    with contextlib.suppress(OSError):  # some network file systems have no locks
        fd = os.open(run_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        until.callback(os.close, fd)
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)


def record_exit(run_dir: str, reason: str, reports: Iterable[bytes], at: float = 0.0) -> None:
    """Records why and when (now) the node exited by itself, and removes its sockets.

    Its logs remain.
    """
    marker = read(run_dir)
    if marker is None:
        return
    marker = msgspec.structs.replace(
        marker,
        exited_at=at or time.time(),
        exit_reason=reason,
        reports=tuple(msgspec.Raw(report) for report in reports),
    )
    remove_code(run_dir)
    with contextlib.suppress(OSError):  # the disk is full
        write(run_dir, marker)
        remove_sockets(run_dir)


def record_version(run_dir: str, version: str) -> None:
    """Records the version that the node runs from now on."""
    marker = read(run_dir)
    if marker is not None and marker.otp_version != version:
        with contextlib.suppress(OSError):  # a full disk is no reason to fail
            write(run_dir, msgspec.structs.replace(marker, otp_version=version))


def record_folders(run_dir: str, release: str) -> None:
    """Records the folders of this process's node. After an upgrade, the marker may lack them."""
    marker = read(run_dir)
    if marker is None:
        return
    started_in = marker.started_in or this_folder()
    if (started_in, release) != (marker.started_in, marker.release):
        with contextlib.suppress(OSError):  # a full disk is no reason to fail
            write(run_dir, msgspec.structs.replace(marker, started_in=started_in, release=release))


def this_folder() -> bytes:
    """Returns the value of `started_in` for a node of this process."""
    try:
        return os.getcwdb()
    except FileNotFoundError:  # this folder was deleted
        return b""


def record_replaced(run_dir: str) -> None:
    """Records that another node has the name of this one, which has exited."""
    if (marker := read(run_dir)) is not None and not marker.replaced:
        with contextlib.suppress(OSError):
            write(run_dir, msgspec.structs.replace(marker, replaced=True))


def problem_with(directory: str, *, forbidden: int) -> str:
    """Returns why other users could replace files in this directory, or an empty text.

    `forbidden` are bits of the mode. A symbolic link is not followed: another user may have
    created it.
    """
    status = os.lstat(directory)
    if not stat.S_ISDIR(status.st_mode):
        return "it must be a directory, not a link or a file"
    if status.st_uid != os.getuid():
        return f"it belongs to user {status.st_uid}, not to you"
    if status.st_mode & forbidden:
        mode = f"{stat.S_IMODE(status.st_mode):04o}"
        return f"its mode {mode} is open to other users: run `chmod 700 {directory}`"
    return ""


def remove_sockets(run_dir: str) -> None:
    """Removes the sockets of the node that used this directory. Raises OSError."""
    for entry in os.scandir(run_dir):
        is_socket = stat.S_ISSOCK(entry.stat(follow_symlinks=False).st_mode)
        if is_socket and _is_own_socket(entry.name):
            safe_paths.remove_file(entry.path)


def remove_code(run_dir: str) -> None:
    """Removes the releases of the node that used this directory."""
    with contextlib.suppress(OSError), safe_paths.folder(run_dir) as parent:
        folder = os.open(CODE, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        try:
            for name in os.listdir(folder):
                os.unlink(name, dir_fd=folder)
        finally:
            os.close(folder)
        os.rmdir(CODE, dir_fd=parent)


def _is_own_socket(name: str) -> bool:
    prefix, _, serial = name.partition("-")
    return name in ("control.sock", "mailroom.sock") or (prefix == "notify" and serial.isdecimal())


def remove(run_dir: str) -> None:
    """Removes what a node created in its run directory, and the directory if it is empty then.

    If it contains other files, the marker stays, so that the next node accepts the directory.
    """
    marker = read(run_dir)
    if marker is None:
        return
    with contextlib.suppress(OSError):  # another process is removing it, too
        _remove_temporary(run_dir)
        remove_code(run_dir)
        remove_sockets(run_dir)
        if marker.own_logs:
            remove_logs(os.path.join(run_dir, LOGS))
        if os.listdir(run_dir) == [MARKER]:
            safe_paths.remove_file(os.path.join(run_dir, MARKER))
            os.rmdir(run_dir)
        elif marker.own_logs:
            write(run_dir, msgspec.structs.replace(marker, own_logs=False))


def remove_unmarked(run_dir: str) -> None:
    """Removes the directory of a program that was killed before it had marked the directory."""
    with contextlib.suppress(OSError):  # it contains other files, which stay
        _remove_temporary(run_dir)
        os.rmdir(run_dir)


def new_results(run_dir: str) -> str:
    """Returns a path for results of this program. Removes those of programs that were killed."""
    for name in os.listdir(run_dir):
        found = _RESULTS.fullmatch(name)
        if found is not None and not os.path.exists(f"/proc/{found[1]}"):
            with contextlib.suppress(OSError):
                safe_paths.remove_file(os.path.join(run_dir, name))
    return os.path.join(run_dir, f"otp-results-{os.getpid()}-{os.urandom(8).hex()}")


def is_first(run_dir: str, step: str) -> bool:
    """Returns True to only one process of a node for each step, and to none if the disk fails."""
    path = os.path.join(run_dir, f"otp-once-{step}")
    try:
        os.close(safe_paths.open_file(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
    except OSError:
        return False
    return True


def relay_lock(run_dir: str, number: int) -> str:
    """Returns the path of a file that relays of `otp on-demand` share. `number` has 32 bits."""
    return os.path.join(run_dir, f"on-demand-{number:08x}.lock")


def _remove_temporary(run_dir: str) -> None:
    """Removes what processes have left: an incomplete marker, an executor's results, locks."""
    for name in os.listdir(run_dir):
        if name == TEMPORARY or any(one.fullmatch(name) for one in (_RESULTS, _RELAY_LOCK, _ONCE)):
            with contextlib.suppress(FileNotFoundError):
                safe_paths.remove_file(os.path.join(run_dir, name))
