"""Reads what a release depends on, but does not save. These functions block.

These inputs are the files that git tracks, `.env`, installed packages and the interpreter.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import time
from collections.abc import Collection, Iterable

import msgspec

from otp.core.protocol.release import Code, is_within
from otp.core.system import safe_paths
from otp.releases import git, packages, store
from otp.releases.comparison import Inputs, compare

READ_BYTES_MAX = 4 * 1024 * 1024
"""How much of a `.env` or a tree file is read."""

_SUFFIX = ".inputs"
_DOCUMENTS = re.compile(rb"(README|CHANGELOG|LICENSE)[^/]*$|docs/|\.[^/]*/")
_INCLUDE = re.compile(
    rb"""^[^#\n]*?\binclude["']?\s*:\s*["']?([^"'\n,]+?\.ya?ml)\b""", re.MULTILINE
)


def read(code: Code) -> Inputs:
    """Returns the inputs that a process of this release would find now."""
    found = Inputs(
        packages=packages.installed_for(code).by_name,
        python=packages.interpreter_version(code.python or sys.executable),
    )
    tops = _top_folders(code)
    found.dotenv = _dotenv(tops)
    try:
        found.tracked, found.tracked_in = _tracked(code, tops)
    except git.GitError as error:
        found.git_problem = str(error)
    return found


def changed_packages(code: Code, old: Inputs) -> list[str]:
    """Names the packages that differ from those in `old`. Unlike `read`, this does not run git."""
    now = Inputs(packages=packages.installed_for(code).by_name)
    return compare(Inputs(packages=old.packages), now, exempt=()).names


def record(code: Code) -> Inputs:
    """Returns the inputs of a release that was just saved. Raises OSError."""
    found = read(code)
    with contextlib.closing(store.Archive(code.file)) as archive:
        found.sources = {os.fsencode(path) for path in archive.index.files}
    found.times = _times(found)
    return found


def after_step(code: Code, old: Inputs) -> Inputs:
    """Returns a record that includes what a `ready: exit` step has written since `old`."""
    return msgspec.structs.replace(old, dotenv=_dotenv(_top_folders(code)), times=_times(old))


def write_first(code: Code, known: Inputs | None = None) -> None:
    """Records the inputs for a node that is going to start with this code. Raises OSError."""
    store.write(code.file + _SUFFIX, [msgspec.msgpack.encode(known or record(code))])


def read_first(code: Code) -> Inputs | None:
    """Returns what `write_first` has recorded, if anything."""
    if code.file:
        with contextlib.suppress(OSError), store.open_stored(code.file + _SUFFIX) as file:
            return msgspec.msgpack.decode(file.read(), type=Inputs)
    return None


def may_have_differed(old: Inputs, new: Inputs, exempt: Collection[bytes]) -> bool:
    """Whether a tracked file may have had other content between two equal records.

    A worker could have cached that content. A file that still has local changes does not count.
    """
    if old.git_problem:
        return not new.git_problem
    written = {path for path, _ in new.times.items() - old.times.items()}.difference(exempt)
    folders = {os.fsdecode(os.path.dirname(path)) for path in written}
    deadline = time.monotonic() + git.GIT_SECONDS_MAX
    with contextlib.suppress(git.GitError):  # in doubt, import afresh
        for checkout in {git.checkout_of(folder) for folder in folders}:
            written -= git.modified(checkout, deadline)
    return bool(written)


def tree_files(file: str) -> set[str]:
    """Returns the real paths of a tree file and of the files that it includes.

    A node has no YAML parser, so this searches the text. It misses a name with a variable, and that
    file then counts as an input.
    """
    found: set[str] = set()
    waiting = [file]
    while waiting:
        file = waiting.pop()
        content = _content(file)
        if content is None or os.path.realpath(file) in found:
            continue
        found.add(os.path.realpath(file))
        for name in _INCLUDE.findall(content.replace(b",", b"\n")):
            waiting.append(os.path.join(os.path.dirname(file), os.fsdecode(name)))
    return found


def _top_folders(code: Code) -> list[str]:
    """Returns the release folder and the folders with saved sources, the outer ones first."""
    above = (entry for entry in code.path if any(is_within(root, entry) for root in code.roots))
    folders = filter(os.path.isdir, {code.folder, *above, *code.roots})
    return sorted({os.path.realpath(folder) for folder in folders})


def _dotenv(tops: Iterable[str]) -> dict[bytes, str]:
    hashes = {}
    for top in tops:
        file = os.path.join(top, ".env")
        if (content := _content(file)) is not None:
            hashes[os.fsencode(file)] = store.digest(content)
    return hashes


def _times(found: Inputs) -> dict[bytes, int]:
    times = {}
    for path in found.tracked.keys() - found.sources - found.dotenv.keys():
        with contextlib.suppress(OSError):
            times[path] = os.lstat(path).st_mtime_ns
    return times


def _tracked(code: Code, tops: Iterable[str]) -> tuple[dict[bytes, bytes], tuple[str, ...]]:
    """Returns the entries of git's index, and the folders that they are in, as text to show."""
    deadline = time.monotonic() + git.GIT_SECONDS_MAX
    files = {}
    listed: list[tuple[str, str]] = []
    for top in tops:
        if top != code.folder and is_within(code.folder, top):
            continue  # a checkout around the release folders moves on without them
        checkout = git.checkout_of(top)
        if not checkout or any(is_within(top, outer) and checkout == own for outer, own in listed):
            continue
        listed.append((top, checkout))
        is_package = top not in code.path and os.path.exists(f"{top}/__init__.py")
        prefix = os.fsencode(os.path.join(top, ""))
        for name, entry in git.tracked(top, deadline).items():
            if is_package or not _DOCUMENTS.match(name):
                files[prefix + name] = entry
    return files, tuple(os.fsencode(top).decode(errors="backslashreplace") for top, _ in listed)


def _content(file: str) -> bytes | None:
    if not os.path.isfile(file):  # `.env` may be a virtual environment, or a pipe with secrets
        return None
    try:
        fd = safe_paths.regular(os.open(file, os.O_RDONLY | os.O_NONBLOCK), file)
        with open(fd, "rb") as stream:
            return stream.read(READ_BYTES_MAX)
    except OSError:
        return None
