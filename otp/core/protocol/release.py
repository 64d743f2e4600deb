"""Messages that describe a release (a version of the user's code) and its data checks.

The sources themselves stay in the run directory. See `otp.releases`.
"""

from __future__ import annotations

import msgspec

NO_LINK = (
    "to deploy a folder, start the node with a symbolic link as its `release`, such as "
    "`node: {release: current}`"
)
NOT_COMPARED = "the files on disk were not compared with the running code"
UNSAVED = "+disk"
"""Follows the release's name for a worker that has imported changed files: see `Code.rereads`."""


class CodeError(Exception):
    """Code cannot be saved or loaded. The text has the cause and the next step."""


class Project(msgspec.Struct, frozen=True):
    """The places that all releases of a node come from, with their links unresolved.

    `path` is the module search path, and `modules` are those that the tree names. `link` and
    `python` are the node's options `release` and `python`.
    """

    path: tuple[str, ...]
    modules: tuple[str, ...] = ()
    link: str = ""
    python: str = ""


class Code(msgspec.Struct, frozen=True):
    """One version of a project. Two versions are the same if their `hash` is."""

    name: str
    hash: str
    project: Project
    path: tuple[str, ...] = ()
    """The search path without links. With `python`, that interpreter's own path follows it."""
    links: dict[str, str] = {}
    """The real folder of the project's link, and of each link in its search path."""
    folder: str = ""
    """The release folder, if the project has a link."""
    python: str = ""
    file: str = ""
    """The file with the sources. Without one, imports read the disk, and `problem` says why."""
    problem: str = ""
    rereads: bool = False
    """Whether a worker in a new interpreter reads the disk, until the node's first deploy."""
    roots: tuple[str, ...] = ()
    """The folders and single modules that were saved."""
    stamp: str = ""
    """A hash of file sizes and times. While it stays the same, nobody needs to read the files."""
    content: str = ""
    """A short hash that does not depend on the project's folder, so that nodes can compare it."""

    def placed(self, path: str) -> str:
        """Returns where a path leads in this release, wherever its links point by now."""
        for link in sorted(self.links, key=len, reverse=True):
            if is_within(path, link):
                return moved(path, link, self.links[link])
        return path


def is_within(path: str, folder: str) -> bool:
    """Whether a path is this folder or lies below it, by their names alone."""
    return bool(folder) and f"{path}/".startswith(f"{folder}/")


def moved(path: str, old: str, new: str) -> str:
    """Replaces the folder `old` at the start of a path. Other paths stay as they are."""
    return new + path[len(old) :] if is_within(path, old) else path


# ---------------------------------------------------------------- data check
# The requests to the process that checks a release against durable data, and its answer.

MODULE = "otp.durable.checks.gate"


class DataCheck(msgspec.Struct, frozen=True, tag=True):
    """Asks whether the class of a new release can read a durable child's saved data.

    `payload` is that of the new shards. `senders` are all durable children that are running.

    Without `reads_data`, the class is only compared with that of the running `shards`. Unless it
    `is_dry_run`, the shards learn that the class has passed, or that the user `overrides` this.
    """

    run_dir: str
    verdict_file: str
    child: str
    payload: bytes
    shards: list[str]
    senders: list[str]
    reads_data: bool
    overrides: bool
    is_dry_run: bool


class CallsCheck(msgspec.Struct, frozen=True, tag=True):
    """Checks saved calls to ordinary actors.

    `senders` are the durable children, each with `previous_release.SUPPORTED`.

    `receivers` has the addresses that take calls, each with an index into `payloads`, or with None
    if the update removes it.
    """

    run_dir: str
    verdict_file: str
    senders: dict[str, bool]
    receivers: dict[str, int | None]
    payloads: list[bytes]


class Verdict(msgspec.Struct, frozen=True):
    """The result of a `DataCheck` or `CallsCheck`. It has passed if `problem` is empty."""

    version_rises: bool = False
    problem: str = ""
    warnings: list[str] = []
