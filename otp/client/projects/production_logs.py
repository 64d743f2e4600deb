"""The default log folders of `otp run` and of `production: true`, in the state folder.

A folder is named after the node, its root, its project and its tree file, so the node returns to it
after a reboot or a deploy. A file beside it names the node that used it last. That keeps a second
node out, and lets `otp logs` find the folder after a stop.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.client.nodes.run_dir import is_in_use
from otp.client.projects.project import FILE, name_for
from otp.core.errors import StartError
from otp.core.node_files import run_marker
from otp.core.node_files.log_names import SUFFIX, file_name
from otp.core.system.files import write_file
from otp.core.system.safe_paths import make_folders, open_regular
from otp.core.system.typed_paths import absolute
from otp.releases.folders import looks_like_release
from otp.spec.tree import LogOptions, NodeOptions, Supervisor
from otp.supervisor.state_file import state_folder

LOGS = "logs"
"""The folder in the state folder. With two dots, it would pass for a run directory."""
OWNER = ".json"
TWINS_MAX = 100
"""How many nodes with the same name, root and project can run at once."""


class Owner(msgspec.Struct, frozen=True):
    """The node that used a log folder last. `pid` is the process that started it."""

    name: str
    project: str
    file: str
    run_dir: str
    pid: int


def writes_files(logs: LogOptions) -> bool:
    """Whether a node with these options writes log files."""
    return logs.output != "inherit" and bool(logs.files)


def needs_default_folder(logs: LogOptions | None) -> bool:
    """Whether a node with these options writes log files, and names no folder for them."""
    return logs is not None and writes_files(logs) and not logs.dir


def wanted_by(
    tree: Supervisor,
    options: NodeOptions,
    file: str,
    environ: Mapping[str, str] | None,
    *,
    is_project: bool,
) -> str:
    """Returns the default folder for a new node, or "" if it has a `dir` or writes no files."""
    if not needs_default_folder(options.logs):
        return ""
    # A project's node without a name of its own is named after its folder. That name may change
    # with each release, and the same tree has the default name as a service. To keep its logs in
    # one place, the folder is chosen by the default name.
    written = (tree.node or NodeOptions()).name
    if is_project and written == NodeOptions().name and options.name == name_for(file):
        options = msgspec.structs.replace(options, name=written)
    return default_folder(tree.id, options, file, os.environ if environ is None else environ)


def default_folder(root: str, options: NodeOptions, file: str, environ: Mapping[str, str]) -> str:
    """Returns the log folder of a node with these variables. `file` has its tree, or is empty."""
    source = os.path.join(project_of(file, options.release), os.path.basename(file) or FILE)
    checksum = zlib.crc32(os.fsencode(source))
    stem = file_name(f"{options.name}/{root}").removesuffix(SUFFIX)
    return os.path.abspath(os.path.join(state_folder(environ), LOGS, f"{stem}@{checksum:08x}"))


def project_of(file: str, release: str | None = None) -> str:
    """Returns a path that all releases of a project have in common: their link, if there is one."""
    folder = Path(os.path.dirname(file) or absolute())
    links = [Path(absolute(release))] if release else []
    links += [path for path in (folder, *folder.parents) if path.name == "current"]
    for link in filter(os.path.islink, (*links, folder)):
        return os.path.join(os.path.realpath(link.parent), link.name)
    real = os.path.realpath(folder)
    return os.path.dirname(real) if looks_like_release(real) else real


def claim(wanted: str, run_dir: str, options: NodeOptions, file: str) -> str:
    """Creates the log folder of a new node, and returns it. Raises StartError.

    The marker in `run_dir` already names the folder `wanted`. If another node is using that one,
    this node gets the same name with a number added, and its marker is corrected.
    """
    owner = Owner(options.name, project_of(file, options.release), file, run_dir, os.getpid())

    def failure(cause: str | None) -> StartError:
        advice = "choose another one with `logs.dir` under `node:`"
        reason = f"cannot use the log folder {wanted}: {cause}; {advice}"
        return StartError(who=f"node {options.name}", reason=reason)

    is_inside = Path(os.path.realpath(wanted)).is_relative_to(os.path.realpath(owner.project))
    # Logs inside a release would be left behind by the next deploy. But a project that is a link is
    # not always a release: it may be a home folder, which rightly has the state folder.
    is_release = options.release or os.path.basename(owner.project) == "current"
    if is_inside and is_release and os.path.islink(owner.project):
        raise failure("the state folder is inside the release")
    try:
        logs = os.path.dirname(wanted)
        make_folders(os.path.dirname(logs), 0o700)
        make_folders(logs, 0o700)
        for folder in (wanted, *(f"{wanted}@{n}" for n in range(2, TWINS_MAX + 1))):
            if not _take(folder, owner):
                continue
            if not os.access(folder, os.W_OK):  # an earlier start has created it
                raise failure("it is not writable")
            if folder != wanted and (mark := run_marker.read(run_dir)):
                run_marker.write(run_dir, msgspec.structs.replace(mark, log_dir=folder))
            return folder
    except OSError as error:
        raise failure(error.strerror) from error
    raise failure(f"{TWINS_MAX} nodes with this name are running")


def _take(folder: str, owner: Owner) -> bool:
    """Gives a folder to this owner, unless another node uses it. Raises OSError."""
    import fcntl  # only here, since Windows imports this module too

    make_folders(folder, 0o700)
    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:  # another node is taking it
            return False
        except OSError:  # some network file systems have no locks
            pass
        last = _owner_of(folder)
        if last and last.run_dir != owner.run_dir and is_in_use(last.run_dir, last.pid):
            return False
        with suppress(OSError):  # a full disk must not prevent a restart; the logger reports it
            write_file(folder + OWNER, msgspec.json.encode(owner))
        return True
    finally:
        os.close(lock)


def folders_in(state: str) -> Iterator[tuple[str, Owner]]:
    """Yields the log folders in a state folder, with their owners. Raises OSError."""
    logs = os.path.join(state, LOGS)
    for name in sorted(os.listdir(logs)):
        folder = os.path.join(logs, name)
        if owner := _owner_of(folder):
            yield folder, owner


def _owner_of(folder: str) -> Owner | None:
    with (
        suppress(OSError, msgspec.DecodeError),
        open(folder + OWNER, "rb", opener=open_regular) as file,
    ):
        return msgspec.json.decode(file.read(), type=Owner)
    return None
