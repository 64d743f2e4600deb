"""Creates, locks and validates the data folder of a durable child on one node.

    durable.json     the format, the numbers of shards and copies, and the group of several copies
    lock             locked while the child runs
    records.sqlite   the record of each log, if there is only one copy
    shard-0/ ...     the logs of which this node has a copy

`durable.json` is written after `records.sqlite`, and before any log. So a folder without it has no
data. Everything else means that files were lost.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

import msgspec

from otp.copies.copy_requests import Bookmark
from otp.copies.log_user import ErrorMessages
from otp.core.errors import Stop
from otp.core.system.disks import network_file_system, refused_file_system
from otp.core.system.file_systems import REMEDY, MissingFeature, lock_file
from otp.core.system.files import PUBLIC, sync, write_file
from otp.core.tree import DurableConfig

FORMAT = 1
LAYOUT_FILE, LOCK_FILE, RECORDS_FILE = "durable.json", "lock", "records.sqlite"
SINGLE = "single"
"""Stands for the node in the record of a single copy, so the node may change its name."""
LOCK_SECONDS, LOCK_PAUSE_SECONDS = 2.0, 0.02
"""How long a process waits for a lock: those of a killed node need a moment to exit."""

RESTORE = (
    "restore the whole folder from a backup, or move it away to start without any data, "
    "and then run `otp durable --restore`"
)
REFILL = "delete the folder, and the other nodes will rebuild it"
SINGLE_MESSAGES = ErrorMessages(
    one="shard",
    many="shards",
    without_space="free some space on the disk of `dir`",
    no_quorum="the shard cannot write, perhaps because its disk is full; see the node's output",
    lost_quorum=RESTORE,
    damaged=RESTORE,
)
GROUP_MESSAGES = msgspec.structs.replace(
    SINGLE_MESSAGES,
    no_quorum=(
        "the shard has no writer: a majority of its copies, or the record store, cannot be reached"
    ),
    lost_quorum="if these disks are lost, export what is left with `otp durable --export`",
    lost_etcd=(
        "restart nothing yet: run `otp durable --backup FILE` now, then restore that file with new "
        "folders and a new `prefix` for this child alone"
    ),
    damaged="it is moved aside, and the other nodes will rebuild it",
)
RECOVER_LEASE = (
    "stop all pods, export their folders with `otp durable --export`, and import the data with new "
    "folders and a new Lease: see docs/otp/kubernetes.md"
)


class _Format(msgspec.Struct, frozen=True):
    """The part of `durable.json` that every format has."""

    format: int


class Layout(_Format, frozen=True, omit_defaults=True):
    """The content of `durable.json`. `child` is the path of the child that last opened the folder.

    `id` is random, and tells this folder from any other. Only several copies have these:

    - group: the id that the folders of all nodes share
    - node: the owner of this folder
    - nodes: the names of all, for a start while the record store is not available
    - has_records: the node has seen the records of the group, so they must never be created again
    """

    shards: int
    copies: int
    group: str = ""
    node: str = ""
    nodes: tuple[str, ...] = ()
    has_records: bool = False
    id: str = ""
    child: str = ""
    remember: float | None = None
    """Lets an export leave out expired request ids."""
    is_held: bool = False
    """Whether the folder was created under `protect`, and nobody has accepted its data yet."""
    accepted: int | None = None
    """Once the data is accepted, identifies the data that it replaces: see `SeeData.replaces`."""
    bookmark: Bookmark | None = None
    """With `kubernetes`, the latest change of the records that the node has seen."""
    hold: str = ""
    """Why no call may run, `is_held` aside: see `missing.messages.Hold`."""
    accepts_overlay: bool = False
    """Whether `--init` has accepted the folder among a container's own files."""


def log_key(number: int, shards: int) -> str:
    """Returns the key of the log of a shard. It has no path, so the child may be renamed."""
    return f"{number}-of-{shards}"


def shard_folder(config: DurableConfig, number: int) -> Path:
    """Returns the folder with the log of a shard."""
    return Path(config.dir, f"shard-{number}")


def has_logs(config: DurableConfig) -> bool:
    """Returns whether the folder has the log of any shard."""
    return any(Path(config.dir).glob("shard-[0-9]*"))


def is_empty(config: DurableConfig) -> bool:
    """Returns whether the folder is missing, or has no data. Raises OSError."""
    return not (Path(config.dir, LAYOUT_FILE).exists() or has_logs(config))


def hold_of(config: DurableConfig) -> str:
    """Returns why no call may run on the folder, or "": see `missing.messages.Hold`."""
    layout = _saved_layout(config)
    if config.protect and (layout is None or layout.is_held):
        return "protect"
    return layout.hold if layout else ""


def known_nodes(config: DurableConfig) -> tuple[str, ...]:
    """Returns the nodes of the group as last saved, which needs no record store."""
    layout = _saved_layout(config)
    return layout.nodes if layout else ()


def _saved_layout(config: DurableConfig) -> Layout | None:
    try:
        return msgspec.json.decode(Path(config.dir, LAYOUT_FILE).read_bytes(), type=Layout)
    except OSError, ValueError:
        return None


def refuse(config: DurableConfig, problem: str, remedy: str) -> NoReturn:
    """Ends the start of a process."""
    raise Stop(f"folder {config.dir}: {problem}; {remedy}") from None


@contextmanager
def refusing_os_errors(config: DurableConfig) -> Iterator[None]:
    """Ends the process with one line if the folder cannot be used."""
    try:
        yield
    except MissingFeature as error:
        refuse(config, error.strerror, REMEDY)
    except OSError as error:
        remedy = "check the permissions and the free space, or choose another `dir`"
        refuse(config, error.strerror or str(error), remedy)


def open_folder(config: DurableConfig, pause: Callable[[float], object]) -> Layout | None:
    """Creates and checks the folder, and locks it until this process exits.

    Returns None if it is new. Raises `Stop` and OSError.
    """
    folder = Path(config.dir)
    created = [path for path in (folder, *folder.parents) if not path.exists()]
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for path in created:
        sync(path.parent)
    _lock(config, pause)
    if (folder / LAYOUT_FILE).exists():
        return _checked_layout(config)
    if has_logs(config):
        refuse(config, f"it has logs, but {LAYOUT_FILE} is missing", _repair(config))
    return None


def save_layout(config: DurableConfig, layout: Layout) -> None:
    """Replaces `durable.json`, after all other new files are on the disk. Raises OSError."""
    folder = Path(config.dir)
    sync(folder)
    write_file(folder / LAYOUT_FILE, msgspec.json.encode(layout) + b"\n", mode=PUBLIC)


def check_file_system(config: DurableConfig) -> None:
    """Raises `Stop` for a file system that no consent can make fit."""
    if kind := refused_file_system(config.dir):
        remedy = "choose a `dir` on a disk"
        if "PYTEST_CURRENT_TEST" in os.environ:
            remedy += ", such as the fixture `otp_disk_path`"
        refuse(config, f"it is in RAM ({kind}), so a reboot would delete all data", remedy)
    for name, path in (("dir", config.dir), ("records_file", config.records_file)):
        if path and (kind := network_file_system(path)):
            problem = f"its `{name}` is on a network file system ({kind}), which can corrupt it"
            refuse(config, problem, "move it to a local disk or a block volume")


def _repair(config: DurableConfig) -> str:
    return RESTORE if config.copies == 1 else REFILL


def _lock(config: DurableConfig, pause: Callable[[float], object]) -> None:
    path, deadline = Path(config.dir, LOCK_FILE), time.monotonic() + LOCK_SECONDS
    lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    while True:
        try:
            return lock_file(lock, path)
        except BlockingIOError:
            if time.monotonic() >= deadline:
                remedy = (
                    f"stop it (`fuser {path}`). Several web workers must share one node: start it "
                    "with `otp run`, and use `otp.connect()` or `otp.aio.connect()` in each"
                )
                refuse(config, "another program or child is using it", remedy)
        pause(LOCK_PAUSE_SECONDS)


def _checked_layout(config: DurableConfig) -> Layout:
    text = Path(config.dir, LAYOUT_FILE).read_bytes()
    try:
        if (number := msgspec.json.decode(text, type=_Format).format) != FORMAT:
            problem = f"it has format {number}, but this version of otp reads {FORMAT}"
            refuse(config, problem, "use the version that wrote it, or a later one")
        layout = msgspec.json.decode(text, type=Layout)
    except msgspec.DecodeError as error:
        refuse(config, f"{LAYOUT_FILE} is damaged ({error})", _repair(config))
    move = "or move the data to a new `dir` with `otp durable --export` and `--import`"
    if layout.shards != config.shards:
        problem = f"its keys are divided among {layout.shards} shards, not {config.shards}"
        refuse(config, problem, f"set `shards: {layout.shards}`, {move}")
    if layout.copies != config.copies:
        problem = f"it was created with `copies: {layout.copies}`, not {config.copies}"
        refuse(config, problem, f"set `copies: {layout.copies}`, {move}")
    return layout
