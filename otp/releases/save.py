"""Saves the code that is on disk as a release.

These functions block, but keep no state and run none of the project's code. So any thread or
process may call them.

If a file changes during the scan, the scan starts again.
"""

from __future__ import annotations

import contextlib
import errno
import os
import time
from collections.abc import Iterable

from msgspec.structs import replace

from otp.core.protocol.release import Code, CodeError, Project, is_within, moved
from otp.core.system.file_systems import escaped, not_utf8
from otp.releases import inputs, packages, store
from otp.releases.permissions import Barrier, barriers
from otp.releases.scan import Scan, plugins_in

SCANS_MAX = 5
"""Attempts to read a project's files while none of them changes."""
RESCAN_SECONDS = 0.05
NAME_DIGITS = 8
THEN_RESTART = ", then restart the node"
"""Ends the `problem` of a release whose sources could not be saved."""


def project_of(
    path: Iterable[str], modules: Iterable[str], link: str = "", python: str = ""
) -> Project:
    """Returns a project whose paths into the current release lead through the link.

    Otherwise a node that was started inside a release folder would stay with that folder.
    """
    target = os.path.realpath(link) if link else ""
    entries = [link] if link else []
    for given in path:
        try:
            entry = os.path.abspath(given)
        except FileNotFoundError:  # the current folder was deleted
            continue
        entries.append(entry if packages.is_library(entry) else moved(entry, target, link))
    return Project(
        tuple(dict.fromkeys(entries)),
        tuple(dict.fromkeys(filter(None, modules))),
        link,
        moved(python, target, link),
    )


def locate(project: Project, folder: str = "") -> Code:
    """Resolves the paths of a release, and saves nothing. Raises CodeError.

    `folder` is where the project's link will lead; the default is where it leads now.
    """
    link = project.link
    if folder and not link:
        raise CodeError(f"cannot deploy {folder}: set `release` under `node:` to use folders")
    if os.path.isfile(folder):
        raise CodeError(f"{folder} is a file; specify the folder of the release")
    if link and not os.path.isdir(folder or link):
        raise CodeError(
            f"there is no release folder {folder or link}; create it, or check the path"
        )
    folder = os.path.realpath(folder or link) if link else ""
    if escaped(folder) != folder:
        raise CodeError(not_utf8(folder))
    links = {link: folder} if link else {}
    python = moved(project.python, link, folder)  # its own link leads out of its environment
    if python and not (os.path.isfile(python) and os.access(python, os.X_OK)):
        raise CodeError(f"there is no interpreter {python}; create the virtual environment first")
    path = []
    for entry in dict.fromkeys((*links, *project.path)):
        is_library = packages.is_library(entry)
        if is_library and python:
            continue
        placed = moved(entry, link, folder)
        real = os.path.realpath(placed)
        path.append(real)
        if real != placed and os.path.isabs(entry) and not is_within(entry, link):
            links[entry] = real
    return _named(Code("", "", project, tuple(dict.fromkeys(path)), links, folder, python), "")


def save(project: Project, run_dir: str, folder: str = "") -> Code:
    """Stores the project's sources in the run directory. Raises CodeError."""
    code, scan, installed = _read(locate(project, folder))
    file = store.file_for(run_dir, code.hash)
    try:
        store.write_release(file, _index(scan, installed), list(scan.sources.values()))
    except OSError as error:
        raise _cannot_save(error, run_dir) from None
    return replace(code, file=file)


def _cannot_save(error: OSError, run_dir: str) -> CodeError:
    is_full = error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
    advice = "free some space there" if is_full else f"check {error.filename or run_dir}"
    return CodeError(f"cannot save the sources in {run_dir}: {error.strerror}; {advice}")


def save_first(project: Project, run_dir: str) -> Code:
    """Saves the release of a new node. If that fails, the node runs the files on disk.

    Raises CodeError only if the release folder or the interpreter is missing.
    """
    # Before an upgrade, the running node may need the very file that is saved here.
    is_in_use = os.path.isdir(os.path.dirname(store.file_for(run_dir, "any")))
    try:
        code = save(project, run_dir)
        try:
            inputs.write_first(code)
        except OSError as error:
            if not is_in_use:
                with contextlib.suppress(OSError):
                    store.discard(code)
            raise _cannot_save(error, run_dir) from None
        return replace(code, rereads=not project.link)
    except CodeError as error:
        # Removing the cause is not enough: a deploy would have no sources to go back to.
        code = replace(locate(project), problem=f"{error}{THEN_RESTART}")
    return code if project.link or project.python else replace(code, path=project.path, links={})


def name_on_disk(code: Code) -> str:
    """Returns the name that the project would get now. Raises CodeError and OSError.

    Unless something has changed since `code` was saved, this reads no source.
    """
    now = locate(code.project)
    if code.stamp and code.stamp == _stamp(now, Scan(code.roots), _installed(now)):
        return code.name
    return _read(now)[0].name


def differs(code: Code) -> bool:
    """Whether a deploy or a reboot would get other code. False if no sources were saved."""
    return bool(code.file) and name_on_disk(code) != code.name


def _read(code: Code) -> tuple[Code, Scan, packages.Installed]:
    """Reads a located release, again if a file changes meanwhile, as during `git pull`."""
    names = {name.partition(".")[0] for name in code.project.modules} - {"otp"}
    for _ in range(SCANS_MAX):
        installed = _installed(code)
        entries = dict.fromkeys((*code.path, *installed.folders))
        folders = [entry for entry in entries if not packages.is_library(entry)]
        try:
            scan = Scan(one for one in folders if one == code.folder or _has_module(one, code))
            if names or scan.roots:
                sites = [packages.site_of(code.python)] if code.python else []
                plugins = plugins_in((*entries, *sites))
                scan.add_imported(folders, installed.mapped, names | plugins)
            if not scan.is_settled:  # whoever wrote that file may not have finished
                time.sleep(RESCAN_SECONDS)
            if Scan(scan.roots).stamp != scan.stamp:
                continue
        except OSError as error:
            where = error.filename or "the project's files"
            raise CodeError(f"cannot read {where}: {error.strerror}; fix that first") from None
        digests = sorted((path, store.digest(source)) for path, source in scan.sources.items())
        stamp = _stamp(code, scan, installed) if scan.is_settled else ""
        named = _named(code, repr((digests, installed.versions)))
        content = _content_hash(digests, scan.roots, installed)
        named = replace(named, roots=tuple(scan.roots), stamp=stamp, content=content)
        return named, scan, installed
    raise CodeError(
        f"the files in {', '.join(scan.roots)} keep changing; wait until they are complete"
    )


def _content_hash(
    digests: list[tuple[str, str]], roots: list[str], installed: packages.Installed
) -> str:
    """Hashes the packages, and each source with its path below the outermost root."""
    outermost_first = sorted(roots, key=len)
    files = []
    for path, digest in digests:
        root = next((root for root in outermost_first if is_within(path, root)), "")
        files.append((path.removeprefix(root) or os.path.basename(path), digest))
    return store.digest(repr((sorted(files), sorted(installed.contents))).encode())[:NAME_DIGITS]


def _has_module(folder: str, code: Code) -> bool:
    """Whether one of the tree's modules is here. A folder of the same name is not enough."""
    return any(
        os.path.isfile(os.path.join(folder, *name.split(".")) + ending)
        for name in code.project.modules
        if name.partition(".")[0] != "otp"
        for ending in (".py", "/__init__.py")
    )


def _installed(code: Code) -> packages.Installed:
    found = packages.installed_for(code)
    # Without `python`, the path already has these folders.
    folders = found.folders if code.python else []
    found.folders = [os.path.realpath(code.placed(folder)) for folder in folders]
    found.mapped = {name: os.path.realpath(code.placed(at)) for name, at in found.mapped.items()}
    return found


def _stamp(located: Code, scan: Scan, installed: packages.Installed) -> str:
    return store.digest(repr((located.hash, scan.stamp, installed)).encode())


def _named(code: Code, contents: str) -> Code:
    hash = store.digest(repr((code.path, code.python, contents)).encode())
    has_link = code.folder != code.project.link
    prefix = f"{os.path.basename(code.folder)}@" if has_link else ""
    return replace(code, name=prefix + hash[:NAME_DIGITS], hash=hash)


def _index(scan: Scan, installed: packages.Installed) -> store.Index:
    is_root = os.geteuid() == 0  # nobody else can start workers of other users
    known: dict[str, tuple[Barrier, ...]] = {}
    files = {}
    start = 0
    for path, source in scan.sources.items():
        files[path] = store.Entry(start, len(source), barriers(path, known) if is_root else ())
        start += len(source)
    return store.Index(files, frozenset(filter(str.isprintable, scan.skipped)), installed.mapped)
