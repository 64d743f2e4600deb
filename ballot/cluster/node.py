"""Configures and starts one node, and joins it to its cluster.

`ballot node --config node.yaml` runs it on a machine of its own. `ballot cluster` writes such a
file for each of its nodes.

The record store lists all nodes. A node adds itself before it starts, and then connects to all
others. Two machines with one name would take each other's connections, so the second one must not
join. A file on the disk of each machine has a random id of the node: with the same id, it is the
same machine that starts again. With another id, the name is free only if no node answers at the
listed address.
"""

from __future__ import annotations

import errno
import os
import secrets
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any, Final, Literal, NoReturn

import msgspec
from msgspec.structs import replace

import otp
from ballot.authorization import read_token
from ballot.cluster.growth import why_not_to_join
from ballot.cluster.records import EtcdOptions, open_election_records
from ballot.cluster.saved_copies import (
    delete_copies,
    has_copies,
    is_same_folder,
    is_saved,
    load_copies,
    save_copies,
)
from ballot.cluster.topology import COPIES, TopologyError, parse_node
from ballot.installation import Installation
from ballot.requests import COORDINATION
from ballot.timeouts import scaled
from otp.copies.copy_requests import ClusterNodes
from otp.copies.records import CoordinationError, Records
from otp.core.network import tcp
from otp.core.system.disks import is_on_disk
from otp.core.system.file_systems import lock_file
from otp.core.system.files import make_folder, write_file
from otp.core.text import parse_duration
from otp.telemetry.certificates import expiry_text

CONFIG: Final = "BALLOT_CONFIG"
"""The environment variable with the path of the node's file, for all commands."""
SERVER_FILE: Final = "node.yaml"
"""The file of the node in the folder of `ballot serve`."""
FREE_BYTES_MIN: Final = 16 << 20
"""With less space, a server creates no election, and may take no ballots."""
SERVER_LOCK_TEXT: Final = b"The folder of a server (`ballot serve`).\n"
"""The content of the lock file in that folder, by which other commands find the server."""
EARLIER_MEMORY_DIR: Final = Path("/dev/shm/ballot")
"""Where 0.9.0 and earlier stored copies by default. A node takes over its own from there."""
TREE_FILE: Final = "supervisors.yaml"
EVERYWHERE: Final = ("0.0.0.0", "[::]")
"""Hosts on which a node can listen, but to which others cannot connect."""
ANSWER_SECONDS_MAX: Final = scaled(2.0)
"""How long a running node may take to accept a connection."""
RETRY_SECONDS: Final = 1.0
"""Interval in which a node that starts looks for the record store."""
REPORT_SECONDS: Final = 60.0
"""Interval in which it reports that it still waits."""
EXPIRY_WARNING_SECONDS: Final = 30 * 86_400.0
SLEEP_AFTER: Final = "21d"
SLEEP_IDLE: Final = "10m"


class SiteOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The site that `ballot web` runs next to a node."""

    port: int = 7480
    """The port on which the site listens. It always listens on 127.0.0.1 only."""
    public_name: str = ""
    """The host name that visitors use, such as `mi.example.org`, if a reverse proxy makes the site
    public."""
    sites: dict[str, str] = {}
    """The public URL of each community's site, such as `{MI: "https://mi.example.org"}`. The sites
    use these URLs to compare their counts, and in personal links."""
    local: dict[str, str] = {}
    """Alternative URLs at which this machine reaches a community's site, such as
    `{MI: "http://127.0.0.1:7480"}`. They never appear in links."""
    name: str = ""
    """The name of the organisation, as shown on pages and in emails."""
    list_votes: bool = False
    """Whether the site lists its votes for every visitor. By default, visitors need the link to a
    vote to find it."""
    live: bool = False
    """Update the number of ballots as soon as each one arrives. Use this only for demonstrations,
    because it reveals when each person votes."""
    language: str = ""
    """The language for members whose link does not specify one, and for emails to officers, such as
    `pl`. The default is English."""


class NodeFile(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration file of `ballot node`. Relative paths are relative to the file."""

    name: str
    """The node's unique name, in the form DATACENTRE-ZONE-NUMBER, such as `MI-A-1`. The data centre
    has 2 to 8 capital letters or digits and starts with a letter, the zone is one capital letter,
    and the number is from 1 to 99."""
    listen: str
    """The address on which the node accepts connections from other nodes, as `HOST:PORT`."""
    address: str | None = None
    """The address at which other nodes reach this one, as `HOST:PORT`. The default is `listen`.
    Required if the node listens on `0.0.0.0` or `[::]`."""
    tls: otp.TlsFiles | None = None
    """The node's certificate. Required for connections between machines, unless `insecure` is
    set."""
    insecure: bool = False
    """Allow connections between machines without `tls`. Anyone on the network can then read and
    forge messages, so use this only on a network that you trust."""
    authkey_file: str | None = None
    """A file with a secret that all nodes share. Nodes on one machine can use it instead of
    `tls`."""
    token_file: str
    """A file with the officers' token, which authorises commands such as `ballot create`. The token
    must be the same on all nodes. `openssl rand -hex 24` generates one."""
    etcd: EtcdOptions | None = None
    """The record store for a cluster of several machines. Set either this or `records_file`."""
    records_file: str | None = None
    """An SQLite file to use as the record store, if all nodes are on one machine."""
    copies: int = COPIES
    """The number of copies of each election: 5 in a cluster, or 1 on a single server. A single copy
    requires `records_file`, and a `memory_dir` on a disk."""
    disk_dir: str = "/var/lib/ballot"
    """The folder for data that must survive a reboot: the copies of elections, the journal and the
    node's id."""
    memory_dir: str = ""
    """Keep the copies of elections in this folder instead of `disk_dir`. In RAM, such as
    `/dev/shm/ballot`, no ballot waits for a disk, but a power cut can lose confirmed ballots. If
    you change this, the node moves its copies at its next start."""
    socket_dir: str = "/run/ballot"
    """The folder for the Unix sockets through which `ballot` and `otp` commands reach the node."""
    key_dir: str | None = None
    """The folder in which a single server keeps the working keys of secret votes. It must be on a
    disk, and outside `disk_dir`. `ballot serve` sets it to `~/.local/state/ballot/keys`."""
    network_timeout: float | str = "1s"
    """Another node is considered lost if no packet arrives from its machine for this long."""
    metrics: str | None = None
    """The address on which the node serves metrics for Prometheus, as `HOST:PORT`."""
    log: Literal["none", "text", "json"] = "text"
    """The format in which the node prints the output and the reports of its processes."""
    sleep_after: float | str = SLEEP_AFTER
    """How long after its creation a final or void election may go to sleep. A sleeping election has
    no processes, and wakes when it is needed."""
    sleep_idle: float | str = SLEEP_IDLE
    """How long such an election must go without a request before it sleeps. Must be more than 0.
    Polling by sites and by `ballot status` does not count as a request."""
    web: SiteOptions = SiteOptions()
    """The settings of the site that `ballot web` runs next to this node."""

    @property
    def public_address(self) -> str:
        """The address at which other nodes reach this one."""
        return self.address or self.listen

    @property
    def copies_on_disk(self) -> Path:
        """The folder in which the node's copies run by default, and others are saved."""
        return Path(self.disk_dir, f"copies-{self.name}")

    @property
    def copies_dir(self) -> Path:
        """The folder in which the node's copies run."""
        return Path(self.memory_dir, self.name) if self.memory_dir else self.copies_on_disk

    @property
    def installation(self) -> Installation:
        """The kind of installation, which decides what the pages of this node's site claim."""
        return Installation(
            alone=self.copies == 1,
            one_computer=self.copies == 1 or self.records_file is not None,
            name=self.web.name,
            lists_votes=self.web.list_votes,
            local=tuple(self.web.local.items()),
            key_dir=self.key_dir or "",
        )

    def options(self) -> dict[str, Any]:
        """The `otp.NodeOptions`, without other nodes."""
        return {
            "name": self.name,
            "listen": self.listen,
            "peers": {self.name: self.public_address},
            "tls": self.tls,
            "insecure": self.insecure,
            "authkey_file": self.authkey_file,
            "network_timeout": self.network_timeout,
            "metrics": self.metrics,
            "run_dir": f"{self.socket_dir}/{self.name}",
            "merge_memory": True,
        }


class ClusterError(Exception):
    """A node or a cluster cannot start on this machine; the message says what to do."""


def load_node(path: Path) -> NodeFile:
    """Reads the file of a node. Raises otp.SpecError with line and column of each mistake."""
    return otp.load_config(path, NodeFile, check=_problems)


def seconds_of(duration: float | str) -> float:
    """Converts a duration such as 90, "10m" or "21d" to seconds. Raises ValueError."""
    return parse_duration(duration if isinstance(duration, str) else f"{duration:f}")


def sleep_problems(after: float | str, idle: float | str) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yields the mistakes in `sleep_after` and `sleep_idle`, each with its field."""
    for field, duration in (("sleep_after", after), ("sleep_idle", idle)):
        try:
            if seconds_of(duration) == 0 and field == "sleep_idle":
                yield (field,), "must be more than 0, such as 10m: an election needs time to answer"
        except ValueError as error:
            yield (field,), str(error)


def site_addresses(node: NodeFile) -> list[str]:
    """Returns the addresses for links: of the site of a node's community, and of a second one."""
    own, web = parse_node(node.name).data_centre, node.web
    default = f"https://{web.public_name}" if web.public_name else f"http://127.0.0.1:{web.port}"
    return link_sites(own, {own: default, **web.sites})


def link_sites(community: str, sites: Mapping[str, str]) -> list[str]:
    """Returns the address of a community's site, and that of another one, if any."""
    others = sorted(sites.keys() - {community}, key=lambda name: (name < community, name))
    return [sites[name] for name in (community, *others[:1])]


def _problems(file: NodeFile) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yields the fields with mistakes, and what is wrong."""
    try:
        parse_node(file.name)
    except TopologyError as error:
        yield ("name",), str(error)
    if (file.etcd is None) == (file.records_file is None):
        text = "choose one record store: `etcd`, or `records_file` for nodes on one machine"
        yield ("records_file",), text
    if file.copies not in (1, COPIES):
        yield ("copies",), f"must be {COPIES}, or 1 for a single server"
    if file.copies == 1 and file.etcd is not None:
        yield ("copies",), "nodes that use `etcd` keep five copies: set `copies: 5`"
    if file.public_address.rpartition(":")[0] in EVERYWHERE:
        yield ("listen",), "other nodes cannot connect to this host: add `address:`"
    yield from sleep_problems(file.sleep_after, file.sleep_idle)
    try:
        otp.check(otp.Supervisor("node", node=otp.NodeOptions(**file.options())))
    except otp.SpecError as error:
        for problem in error.problems:
            where = tuple(str(problem.path).split("."))[2:]  # of "node.node.tls.cert"
            if where[:1] == ("peers",):  # the entry of this node itself
                where = ("address",) if file.address else ("listen",)
            yield where, problem.message


# ------------------------------------------------------------ how a node joins


def join(
    records: Records, name: str, address: str, id: str, *, answers: Callable[[str], bool]
) -> ClusterNodes:
    """Adds a node to the list of nodes, or changes its address. Returns the list.

    The node may have writers again, if it was drained.

    `id` is the one on the disk of this machine, and `answers` tells whether a node runs at an
    address. Raises ClusterError if another machine uses the name or the address, and then changes
    nothing. Raises CoordinationError if the record store is not available.
    """
    current = records.changes(0).members
    while True:
        known = current or ClusterNodes(0, {})
        joined = replace(
            known,
            addresses={**known.addresses, name: address},
            ids={**known.ids, name: id},
            drained=tuple(node for node in known.drained if node != name),
        )
        if joined == known:
            return known
        listed = known.addresses.get(name)
        if listed and known.ids.get(name, id) != id and answers(listed):
            raise ClusterError(
                f"the name {name} is in use: another machine answers at {listed}; choose another "
                "`name`, or stop that node if this machine is replacing it"
            )
        others = [node for node, at in known.addresses.items() if at == address and node != name]
        if others and answers(address):
            raise ClusterError(
                f"the address {address} is in use by {others[0]}; each node needs its own `address`"
            )
        _, current = records.change_members(current, replace(joined, version=known.version + 1))


def node_id(folder: Path, name: str) -> str:
    """Returns the id of a node on this machine. Creates it at the first start."""
    path = _id_file(folder, name)
    if not path.exists():
        write_file(path, secrets.token_hex(8))
    return path.read_text()


def _id_file(folder: Path, name: str) -> Path:
    return folder / f"{name}.id"


def node_answers(address: str, tls: otp.TlsFiles | None) -> bool:
    """Returns whether a node runs at an address. A port that is only forwarded does not count."""
    import ssl

    host, _, port = address.rpartition(":")
    try:
        with tcp.connect(host.strip("[]"), int(port), ANSWER_SECONDS_MAX) as sock:
            if tls is None:
                return bool(sock.recv(1))  # a node sends a challenge
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False  # certificates name nodes, not hosts
            context.load_verify_locations(tls.ca)
            context.load_cert_chain(tls.cert, tls.key)
            with context.wrap_socket(sock):
                return True
    except OSError:
        return False


# ------------------------------------------------------------ how a node starts


def tree_file() -> Path:
    """Path of supervisors.yaml: in the package, or at the top of a checkout."""
    package = Path(__file__).parent.parent
    checkout = package.parent / TREE_FILE
    return checkout if checkout.exists() else package / TREE_FILE


def node_tree(file: NodeFile, id: str = "") -> otp.Supervisor:
    """Returns the processes of a node. Raises otp.SpecError. `id` is that of `node_id`."""
    environ = {
        **os.environ,
        "BALLOT_RUN": file.disk_dir,
        "BALLOT_DATA": str(file.copies_dir),
        "BALLOT_TOKEN": file.token_file,
        "BALLOT_ID": id,
        "BALLOT_COPIES": str(file.copies),
        "BALLOT_RECORDS": file.records_file or "etcd",
        "BALLOT_CERTIFICATE_EXPIRES_AT": str(certificate_expires_at(file)),
        "BALLOT_SLEEP_AFTER": f"{seconds_of(file.sleep_after):f}",
        "BALLOT_SLEEP_IDLE": f"{seconds_of(file.sleep_idle):f}",
    }
    tree = otp.load(tree_file(), tree="node", environ=environ)
    if file.etcd is None:
        return tree
    store = {"store": file.etcd}
    children = [replace(c, args=store) if c.id == COORDINATION else c for c in tree.children]
    return replace(tree, children=children)


def certificate_expires_at(file: NodeFile) -> float:
    """Returns when the certificate of a node expires, in seconds since 1970; 0 without one."""
    return 0 if file.tls is None else otp.certificate_expires_at(file.tls)


def expiry_warning(node: str, expires_at: float, now: float) -> str:
    """Returns what people should know, or an empty text. `expires_at` is 0 without a certificate.

    Both times are in seconds since 1970.
    """
    if not expires_at or expires_at - now > EXPIRY_WARNING_SECONDS:
        return ""
    return expiry_text(f"the certificate of {node} or its authority", expires_at, now)


def check_owner(folder: Path) -> None:
    """Raises ClusterError if another user could delete what is in this folder.

    Another user may create the folder first, also as a symbolic link, since its name is known.
    """
    try:
        status = folder.lstat()
    except FileNotFoundError:
        return

    path = quote(str(folder))
    if not stat.S_ISDIR(status.st_mode):
        problem = "it is a file or a symbolic link; choose another one"
    elif status.st_uid not in (os.getuid(), 0):
        problem = (
            f"it belongs to another user (uid {status.st_uid}); run ballot as that user, or, if "
            f"you trust its contents, run `sudo chown -R {os.getuid()} {path}`"
        )
    elif status.st_mode & 0o022 and not status.st_mode & stat.S_ISVTX:
        problem = (
            f"its mode {stat.S_IMODE(status.st_mode):04o} lets other users change it; "
            f"run `chmod 700 {path}`, or choose a new folder inside it"
        )
    else:
        return
    raise ClusterError(f"{folder} must be a directory that you own and control, but {problem}")


def is_disk_full(folder: str | Path) -> bool:
    """Returns whether a folder's disk has too little space for ballots. Raises OSError."""
    return shutil.disk_usage(folder).free < FREE_BYTES_MIN


def is_server_read_only(folder: Path) -> bool:
    """Returns whether this is a single server's folder on a read-only disk. Writes nothing."""
    try:
        # After an I/O error, ext4 can refuse this although its mount flags still say "rw".
        os.close(os.open(folder / SERVER_FILE, os.O_WRONLY))
    except OSError as error:
        return error.errno == errno.EROFS
    return False


def disk_advice(folder: Path, *, is_read_only: bool) -> str:
    """Returns a line to append to an error if a single server's disk is read-only or full."""
    disk = f"\nthe disk that holds {folder} is"
    if is_read_only:
        return f"{disk} read-only: run `ballot backup`, then look for the cause with `dmesg`"
    with suppress(OSError):
        if (folder / SERVER_FILE).exists() and is_disk_full(folder):
            return f"{disk} full: voting will continue once you free some space"
    return ""


def check_files(file: NodeFile) -> None:
    """Checks the files that a node needs at its start. Raises ClusterError and otp.StartError."""
    otp.check_files(otp.NodeOptions(**file.options()))
    try:
        token = read_token(Path(file.token_file))
    except OSError as error:
        raise ClusterError(f"{file.token_file}: {error.strerror}") from error
    if not token:
        raise ClusterError(f"{file.token_file} is empty; `openssl rand -hex 24` generates a token")
    if file.copies == 1 and not file.memory_dir:
        raise ClusterError("`copies: 1` needs a `memory_dir`; choose a folder on a disk")
    if file.copies == 1 and not is_on_disk(file.memory_dir):
        raise ClusterError(
            f"{file.memory_dir} is in RAM, so a reboot would delete the only copy of each "
            "election; choose a `memory_dir` on a disk"
        )


def run_node(file: NodeFile, more: otp.Supervisor | None = None) -> NoReturn:
    """Makes this process the node. Waits until the record store is available.

    The children of `more` start after its own ones, and it also has the `preload` of `more`.

    Raises ClusterError, CoordinationError, OSError, otp.SpecError and otp.StartError.
    """
    check_files(file)
    node_tree(file)  # reports mistakes before the node waits for the record store
    for folder in (file.copies_dir.parent, Path(file.disk_dir)):
        check_owner(folder)
        make_folder(folder)
    _lock(file)
    take_over_copies(file)
    id = node_id(Path(file.disk_dir), file.name)
    nodes = join_when_possible(file, id)
    tree = node_tree(file, id)
    options = {**file.options(), "peers": nodes.addresses}
    if more is not None:
        options["preload"] = [name for t in (tree, more) if t.node for name in t.node.preload]
        tree = replace(tree, children=[*tree.children, *more.children])
    otp.become(tree, log=file.log, **options)


def _lock(file: NodeFile) -> int:
    """Locks the disk of a node until this process ends, also if it executes another program.

    So the copies are never saved while the node runs: later, they would be older than what the node
    has promised. Raises ClusterError.
    """
    path = Path(file.disk_dir, f"{file.name}.lock")
    lock = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        lock_file(lock, path)
    except BlockingIOError:
        os.close(lock)
        raise ClusterError(f"{file.name} is running, or is being saved: stop it first") from None
    os.set_inheritable(lock, True)
    return lock


def save_node(file: NodeFile) -> None:
    """Saves the copies of a stopped node on its disk, since the machine may lose its memory.

    Raises ClusterError if the node runs, and OSError.
    """
    lock = _lock(file)
    try:
        if file.copies > 1 and (current := _current_folder(file)) != file.copies_on_disk:
            _save(current, file)
    finally:
        os.close(lock)


def take_over_copies(file: NodeFile) -> None:
    """Moves the copies of a stopped node to its `copies_dir`, and deletes all older ones.

    Every move leads through the folder on the disk: see `saved_copies`. Raises ClusterError.
    """
    target, disk = file.copies_dir, file.copies_on_disk
    try:
        current = _current_folder(file)
        if current not in (target, disk):
            _save(current, file)
        for folder in _other_folders(file):
            delete_copies(folder)
        make_folder(target)
        if file.copies > 1 and _last_folder(file) != target:  # a single server never moves
            write_file(_place_file(file), _place_head(file) + os.fsencode(target))
        if target == disk:
            return
        if has_copies(disk):
            load_copies(disk, target)
        else:
            delete_copies(disk)
    except OSError as error:
        raise ClusterError(
            f"cannot move the copies of {file.name} to {target}: {error.strerror}; nothing is "
            "lost: check the free space and the permissions, then start the node again"
        ) from error


def _save(current: Path, file: NodeFile) -> None:
    if has_copies(current):
        delete_copies(file.copies_on_disk)  # it has none
        save_copies(current, file.copies_on_disk)


def _current_folder(file: NodeFile) -> Path:
    """Returns the folder with the node's latest copies. Raises ClusterError if two may be."""
    if has_copies(file.copies_on_disk):
        return file.copies_on_disk
    found = [folder for folder in (file.copies_dir, *_other_folders(file)) if has_copies(folder)]
    if len(found) > 1:  # an earlier version has run with another `memory_dir` meanwhile
        raise ClusterError(
            f"{file.name} has copies in both {found[0]} and {found[1]}; delete the folder that it "
            "did not use in its last run, unless another node uses it, then start the node again"
        )
    return found[0] if found else file.copies_dir


def _other_folders(file: NodeFile) -> list[Path]:
    """Returns the folders in which the node may have left copies, apart from its two own ones."""
    found = [file.copies_dir, file.copies_on_disk]
    for folder in (_last_folder(file), _earlier_folder(file)):
        with suppress(ClusterError):  # anybody can create a folder in /dev/shm
            if folder and os.path.isdir(folder):
                check_owner(folder.parent)
                check_owner(folder)
                if not any(is_same_folder(folder, known) for known in found):
                    found.append(folder)
    return found[2:]


def _earlier_folder(file: NodeFile) -> Path | None:
    """Returns the default folder of earlier versions, if one may have run this node there.

    Otherwise it can belong to a running node with the same name, whose lock is in its own disk.
    """
    ram, disk = EARLIER_MEMORY_DIR / file.name, file.copies_on_disk
    if file.memory_dir or not os.access(ram, os.R_OK | os.X_OK):
        return None
    if not _place_file(file).exists():  # an upgrade, or a new node
        is_own = _id_file(Path(file.disk_dir), file.name).exists()
    elif (last := _last_folder(file)) == disk:  # a rollback takes that folder, and may save it
        is_own = not disk.exists() or is_saved(ram, disk)
    else:  # only so that `_current_folder` refuses to choose
        is_own = last is not None and has_copies(last) and has_copies(ram) and not has_copies(disk)
    return ram if is_own else None


def _place_file(file: NodeFile) -> Path:
    """Returns the file that names the `copies_dir` of the node's last run."""
    return Path(file.disk_dir, f"{file.name}.place")


def _place_head(file: NodeFile) -> bytes:
    """Returns that file's first line. By it, a copy of `disk_dir` leaves the original alone."""
    return os.fsencode(Path(file.disk_dir).resolve()) + b"\n"


def _last_folder(file: NodeFile) -> Path | None:
    with suppress(FileNotFoundError):
        text, head = _place_file(file).read_bytes(), _place_head(file)
        if text.startswith(head):
            return Path(os.fsdecode(text.removeprefix(head)))
    return None


def join_when_possible(file: NodeFile, id: str) -> ClusterNodes:
    """Adds the node to the list of nodes. Waits for the record store, and reports that."""
    records = open_election_records(file.etcd or file.records_file or "")
    answers = partial(node_answers, tls=file.tls)
    reported_at, folders = float("-inf"), (file.copies_dir, Path(file.disk_dir))
    while True:
        try:
            if file.copies > 1 and (why := why_not_to_join(records, file.name, *folders)):
                raise ClusterError(why)
            nodes = join(records, file.name, file.public_address, id, answers=answers)
        except CoordinationError as error:
            if time.monotonic() - reported_at >= REPORT_SECONDS:
                reported_at = time.monotonic()
                reason = " ".join(str(error).split())
                print(f"{file.name} is waiting for the {reason}", file=sys.stderr)
            time.sleep(RETRY_SECONDS)
        else:
            records.close()  # no fork may inherit a connection of SQLite
            return nodes
