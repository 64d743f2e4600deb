"""Detects code that comes from another release folder than the one being deployed.

The link moves only after the trial, so a script that names it starts the old release. A copied
virtual environment also keeps the paths of its original. Everything here blocks.

The check reads the working directory, executable, script and virtual environment of each new
process and its descendants from `/proc`. A path in another release is accepted if the tree names
it, or if the new release links to it. A process that the node may not inspect gets a note.
So does the working directory of a Python worker, whose code comes from the saved sources.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import msgspec

from otp.core.protocol.release import Code, is_within, moved
from otp.core.system.linux import subtree
from otp.core.tree import WireChild
from otp.releases import packages
from otp.releases.folders import are_releases

RECREATE = "give each release a new virtual environment, instead of a copy"

_INTERPRETER = re.compile(
    r"(python|pypy|(ba|da|a|k|z)?sh|node(js)?|deno|bun|ruby|perl|php|lua|java|Rscript)[\d.]*t?"
)
_COMMIT = re.compile(r"[0-9a-f]{7,64}")


class ReleaseFolders:
    """Tells the folder `own` from those of other releases, of which some are `known`."""

    def __init__(self, own: str, known: Iterable[str], link: str) -> None:
        self.own = own
        self.link = link
        self._known = {*known}

    def counterpart(self, path: str) -> str:
        """For a real path in another release, returns the same place in this one. Otherwise ""."""
        for folder in map(str, (Path(path), *Path(path).parents)):
            if is_within(self.own, folder):  # a folder above a release also has shared files
                break
            if self._is_release(folder):
                counterpart = moved(path, folder, self.own)
                is_shared = os.path.realpath(counterpart) == path or any(
                    is_within(path, target) and not is_within(folder, target)
                    for target in self._link_targets
                )
                return "" if is_shared else counterpart
        return ""

    def _is_release(self, folder: str) -> bool:
        if folder in self._known:
            return True
        # A node does not know the releases from before its start.
        if os.path.dirname(folder) != os.path.dirname(self.own):
            return False
        return are_releases(folder, self.own) or bool(_COMMIT.fullmatch(os.path.basename(folder)))

    @cached_property
    def _link_targets(self) -> list[str]:
        with suppress(OSError), os.scandir(self.own) as entries:
            return [os.path.realpath(entry) for entry in entries if entry.is_symlink()]
        return []


class Findings(msgspec.Struct):
    """The first `problem`, and the children whose processes could not be inspected."""

    problem: str = ""
    unchecked: list[str] = []
    working_elsewhere: dict[str, str] = {}
    """The Python workers whose working directory is in another release, with that directory."""


# ---------------------------------------------------------------- imports of workers


def check_imports(code: Code, folders: ReleaseFolders) -> Findings:
    """Checks that workers would import no saved sources from another release."""
    order = [*code.path, *code.roots]
    for root in code.roots:
        if not (counterpart := folders.counterpart(root)):
            continue
        if any(_module_file(root, name) for name in code.project.modules):
            entry = root
            own_entry = counterpart
        elif os.path.exists(counterpart):  # a single module or package
            entry = os.path.dirname(root)
            own_entry = os.path.dirname(counterpart)
        else:
            continue  # a library that exists only there
        earlier = order[: order.index(entry)] if entry in order else order
        if own_entry not in earlier:
            return Findings(f"{code.name} would import {root} instead of {counterpart}; {RECREATE}")
    return Findings()


def _module_file(folder: str, name: str) -> str:
    base = os.path.join(folder, *name.split("."))
    files = (f"{base}.py", f"{base}/__init__.py", f"{base}/__main__.py")
    return next(filter(os.path.isfile, files), "")


# ---------------------------------------------------------------- running processes


class NewChild(msgspec.Struct, frozen=True):
    """A child on trial. `pids` are those of its process and of its orphans."""

    path: str
    spec: WireChild
    pids: Sequence[int]


class _Process(msgspec.Struct, frozen=True):
    cwd: str
    executable: str
    command: list[str]
    env: dict[str, str]

    @property
    def is_fork(self) -> bool:
        """A fork has the command of its fork server, which says nothing about its code."""
        return any("otp.zygote." in word for word in self.command)


def check_processes(children: Iterable[NewChild], folders: ReleaseFolders) -> Findings:
    """Checks that neither these children nor their descendants run from another release."""
    findings = Findings()
    for child in children:
        worker_folders = set()  # the subprocesses of a worker inherit its working directory
        for pid in (pid for top in child.pids for pid in subtree(top)):
            try:
                process = _read_process(pid)
            except FileNotFoundError, ProcessLookupError:
                continue  # it has exited
            except OSError:
                if child.path not in findings.unchecked:
                    findings.unchecked.append(child.path)
                continue
            if child.spec.kind != "program" and (pid == child.pids[0] or process.is_fork):
                worker_folders.add(process.cwd)
            checks_cwd = process.cwd not in worker_folders
            problems = _problems(
                process, child.spec, folders, checks_cwd=checks_cwd, is_main=pid == child.pids[0]
            )
            if problem := next(problems, ""):
                return Findings(f"{child.path} {problem}")
        for folder in sorted(worker_folders - _intended_paths(child.spec)):
            if folders.counterpart(folder):
                findings.working_elsewhere[child.path] = folder
    return findings


def _read_process(pid: int) -> _Process:
    def words(name: str) -> list[str]:
        return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes()).split("\0")

    return _Process(
        cwd=os.readlink(f"/proc/{pid}/cwd"),
        executable=os.readlink(f"/proc/{pid}/exe"),
        command=words("cmdline"),
        env=dict(word.split("=", 1) for word in words("environ") if "=" in word),
    )


def _intended_paths(spec: WireChild) -> set[str]:
    """The node may have been started inside a release, and the tree may name one on purpose."""
    start = spec.cwd or os.readlink("/proc/self/cwd")
    return {os.path.normpath(os.path.join(start, word)) for word in (".", *spec.command)}


def _problems(
    process: _Process, spec: WireChild, folders: ReleaseFolders, *, checks_cwd: bool, is_main: bool
) -> Iterator[str]:
    intended = _intended_paths(spec)
    is_fork = process.is_fork
    script = "" if is_fork else _script(process)
    paths = [process.cwd] if checks_cwd else []
    # A tool in an environment that only the other release has is shared.
    if script and (not _is_in_venv(script) or _is_in_venv(folders.counterpart(script))):
        paths.append(script)
    if not (is_fork or _is_in_venv(process.executable)):
        paths.append(process.executable)
    for path in paths:
        if path not in intended and (counterpart := folders.counterpart(path)):
            advice = "use relative paths in its scripts and settings"
            # A worker of php-fpm enters the folder of the script that a request names.
            if path == process.cwd and not is_main:
                advice += ", and in those of any web server that passes requests to it"
            why = f"{folders.link} moves only after the trial"
            yield f"runs from {path} instead of {counterpart}; {advice}, since {why}"
    python = "" if is_fork else _venv_python(process)
    if python:
        yield from _venv_problems(process, python, script, folders, is_intended=python in intended)


def _script(process: _Process) -> str:
    """Returns the file that an interpreter runs. Other arguments may be mere logs or data."""
    name, *arguments = process.command
    if not _INTERPRETER.fullmatch(os.path.basename(name)):
        return ""
    for index, word in enumerate(arguments):
        if re.fullmatch(r"-[a-zA-Z]{0,3}c|-|--eval", word):
            break  # the code is no file
        if word == "-m":
            file = _module_file(process.cwd, "".join(arguments[index + 1 : index + 2]))
            return file and os.path.realpath(file)
        if os.path.isfile(file := os.path.join(process.cwd, word)):
            return os.path.realpath(file)
    return ""


def _is_in_venv(program: str) -> bool:
    return bool(program) and os.path.exists(Path(program).parent.parent / "pyvenv.cfg")


def _venv_python(process: _Process) -> str:
    """Returns the interpreter in its virtual environment, without following its own link."""
    program = process.command[0]
    name = os.path.basename(program)
    if not name.startswith("python"):
        return ""
    if program == name:
        program = shutil.which(name, path=process.env.get("PATH", "")) or ""
    folder = os.path.realpath(os.path.join(process.cwd, os.path.dirname(program)))
    python = os.path.join(folder, name)
    return python if program and _is_in_venv(python) else ""


def _venv_problems(
    process: _Process, python: str, script: str, folders: ReleaseFolders, *, is_intended: bool
) -> Iterator[str]:
    """Another release's environment does no harm, unless it supplies other code."""
    venv = str(Path(python).parent.parent)
    own_venv = folders.counterpart(venv)
    if not is_within(venv, folders.own) and (is_intended or not os.path.isdir(own_venv)):
        return  # all releases share it, and this program may not import the project at all
    installed = _installed(venv)
    if own_venv and installed.contents != _installed(own_venv).contents:
        advice = f"{RECREATE}, and do not name {folders.link} in scripts"
        yield f"uses the packages of {venv} instead of {own_venv}; {advice}"
    # These folders may precede an editable install in the search path, as with `--app-dir=src`.
    arguments = (word.rpartition("=")[2] for word in process.command)
    entries = (".", os.path.dirname(script), *process.env.get("PYTHONPATH", "").split(":"))
    earlier = {os.path.realpath(os.path.join(process.cwd, at)) for at in (*entries, *arguments)}
    editable = (*installed.folders, *map(os.path.dirname, installed.mapped.values()))
    for folder in map(os.path.realpath, editable):
        counterpart = folders.counterpart(folder)
        if os.path.isdir(counterpart) and counterpart not in earlier:
            yield f"imports from {folder} instead of {counterpart}; {RECREATE}"


def _installed(venv: str) -> packages.Installed:
    return packages.read_installed(map(str, Path(venv).glob("lib/python*/site-packages")))
