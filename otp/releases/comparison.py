"""Compares two records of a release's inputs, which `otp.releases.inputs` reads. Pure.

Deploys, undos, rollbacks and the status all use `compare`.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec


class Inputs(msgspec.Struct):
    """The inputs of a release at one moment. Tracked paths are bytes: they may not be UTF-8."""

    tracked: dict[bytes, bytes] = {}
    """The entries of git's index. The files themselves may be databases that change all day."""
    git_problem: str = ""
    """Why `tracked` is unknown."""
    times: dict[bytes, int] = {}
    """When each tracked file was last written. Only `inputs.record` fills this and `sources`."""
    sources: set[bytes] = set()
    dotenv: dict[bytes, str] = {}
    packages: dict[str, str] = {}
    python: str = ""
    tracked_in: tuple[str, ...] = ()
    """The folders below which `tracked` was listed."""


class Difference(msgspec.Struct, frozen=True):
    """The inputs that have changed. `skipped` is a note if some could not be compared."""

    files: list[str] = []
    packages: list[str] = []
    has_other_python: bool = False
    compared: tuple[str, ...] = ()
    skipped: str = ""
    tracked_in: tuple[str, ...] = ()

    @property
    def names(self) -> list[str]:
        """All changed inputs, as they are shown to the user."""
        names = [*self.files, *(f"package {name}" for name in self.packages)]
        if self.has_other_python:
            names.append("the Python interpreter")
        return names


def compare(old: Inputs, new: Inputs, exempt: Collection[bytes]) -> Difference:
    """Compares recorded inputs with later ones, except for the tracked files in `exempt`."""
    compared = ["Python sources", "installed packages"]
    files = {path for path, _ in old.dotenv.items() ^ new.dotenv.items()}
    if new.dotenv:
        compared.append(".env")
    problem = new.git_problem
    if old.git_problem and not problem:
        problem = f"when the release was saved, {old.git_problem}"
    if not problem:
        changed = {path for path, _ in old.tracked.items() ^ new.tracked.items()}
        files |= changed.difference(exempt, old.sources, new.dotenv)
        if new.tracked:
            compared.append("files that git tracks")
    return Difference(
        files=sorted(path.decode(errors="backslashreplace") for path in files),
        packages=sorted({name for name, _ in old.packages.items() ^ new.packages.items()}),
        has_other_python=old.python != new.python,
        compared=tuple(compared),
        skipped=problem and f"the files that git tracks were not compared: {problem}",
        tracked_in=new.tracked_in if new.tracked and not problem else (),
    )


def is_saved(module: str, inputs: Inputs, search_path: Collection[str]) -> bool:
    """Whether the release has its own copy of a module, as opposed to an installed one."""
    path = b"/" + module.replace(".", "/").encode()
    endings = (path + b".py", path + b"/__init__.py")
    folders = (source.rpartition(path)[0] for source in inputs.sources if source.endswith(endings))
    # Inside a package, the file is another module: `tests.shop` is not `shop`.
    return any(
        folder + b"/__init__.py" not in inputs.sources
        or folder.decode(errors="surrogateescape") in search_path
        for folder in folders
    )
