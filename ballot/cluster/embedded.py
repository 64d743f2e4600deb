"""All nodes on one machine: `ballot cluster`.

A cluster keeps its elections in one folder on a disk: authkey, record store, journals and copies.
With `--data-dir`, the copies are in RAM while it runs, and return to that folder at a clean stop.

A temporary run has a new folder on disk, and one in RAM for the copies. It holds a lock in both.
The next run deletes folders without a lock: their run was killed.
"""

from __future__ import annotations

import fcntl
import glob
import os
import secrets
import shutil
import socket
import sys
import tempfile
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from shlex import quote
from typing import BinaryIO, Literal, NamedTuple
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

import otp
from ballot.authorization import TOKEN_NAME, create_token, read_token
from ballot.cluster.node import (
    SERVER_FILE,
    SERVER_LOCK_TEXT,
    SLEEP_AFTER,
    SLEEP_IDLE,
    ClusterError,
    NodeFile,
    SiteOptions,
    check_owner,
    disk_advice,
    is_server_read_only,
    load_node,
    sleep_problems,
    tree_file,
)
from ballot.cluster.records import EtcdOptions
from ballot.cluster.saved_copies import delete_copies, is_same_folder, load_copies, save_copies
from ballot.cluster.sites import Sites
from ballot.cluster.topology import DATA_CENTRES, EMBEDDED_MIN, embedded_members, parse_node
from ballot.requests import HOST
from otp.core.system.disks import RAM_FILE_SYSTEMS, file_system_of
from otp.core.system.file_systems import MissingFeature, lock_file
from otp.core.system.files import PUBLIC, make_folder, replacing, write_file

BASE_PORT = 7400
"""Port of the host; the nodes have the following ports, in the order of their names."""
PORTS_APART, CLUSTERS_MAX = 50, 12
"""Where a cluster that may choose looks for free ports: the largest one needs 37."""


def addresses(nodes: list[str], base_port: int) -> dict[str, str]:
    """Addresses on which the host and the nodes listen."""
    names = [HOST, *sorted(nodes)]
    return {name: f"127.0.0.1:{base_port + i}" for i, name in enumerate(names)}


def site_addresses(nodes: list[str], base_port: int) -> dict[str, str]:
    """Addresses of the web sites by community: after those of the nodes."""
    first = base_port + 1 + len(nodes)
    return {name: f"127.0.0.1:{first + i}" for i, name in enumerate(DATA_CENTRES)}


def public_urls(pattern: str) -> dict[str, str]:
    """Returns the public address of each community's site. Raises ClusterError.

    The pattern is such as `https://{community}.example.org`.
    """
    urls = {name: pattern.replace("{community}", name.lower()) for name in DATA_CENTRES}
    hosts = set()
    for url in urls.values():
        with suppress(ValueError):
            parts = urlsplit(url)
            if parts.scheme in ("http", "https") and not parts.path.strip("/") + parts.query:
                hosts.add(parts.hostname if parts.port != 0 else None)
    if None in hosts or len(hosts) < len(urls):
        raise ClusterError(
            f"the public address {pattern!r} needs a separate host name for each site, such as "
            "https://{community}.example.org"
        )
    return urls


RAM = Path("/dev/shm")
FREE_BYTES_MIN = 32 << 20
"""Free RAM that a start requires: five copies of the sample election, and a reserve."""
LOCK = "lock"
LOCK_TEXT = b"The folder of a run of ballot. The next run deletes it, unless it is locked.\n"
"""The content of the lock file, which no other program writes."""
KEPT_LOCK_TEXT = b"The folder of a cluster that keeps its elections (`ballot cluster --dir`).\n"
"""The content of the lock file of such a folder. No other run deletes it."""
ID = "id"
"""The file with the name of the folder in RAM that belongs to a kept folder."""
COPIES = "copies"
JOURNALS, RECORDS = "journal", "records.sqlite"
READY = "ready"
"""A file that exists when all nodes of the run have started. It has the first port."""
UNLOCKED_PREFIX = ".new-"
"""A run's folder has this prefix until it is locked, so that no other run deletes it."""
_ENLARGE = (
    "enlarge it (`mount -o remount,size=1g /dev/shm`, `docker run --shm-size=1g`) "
    "or choose another folder with --data-dir"
)
SOCKET_DIR_BYTES_MAX = 107 - len("/CA-A-1/mailroom.sock") - 8
"""The path of a Unix socket has at most 107 bytes; 8 are left for longer node names."""

FORKED_PACKAGE = "OTP_FORKED_PACKAGE"
"""Tells the host to start `python -m ballot` as a fork, as long as the code has not changed."""
NODE_MODULES = (
    "ballot.actors.counting",
    "ballot.actors.journal",
    "ballot.actors.process",
    "ballot.cli.node",
    "ballot.cluster.manager",
)
SITE_MODULES = ("ballot.cli.web", "ballot.web.app", "ballot.web.base.server")
"""The host imports these and `NODE_MODULES` once, for all its forks."""


class Cluster:
    """An embedded cluster; it runs inside a `with` block.

    `etcd`: the record store is there, and not in a file of the run. With `kept_dir`, a folder on a
    disk, its elections are there again at the next start, also after a power cut. Without it, or
    with `data_dir`, the copies are in RAM.

    With `web`, the web sites start after the nodes, while others already use the cluster.
    With `list_votes`, they name all votes to every visitor. With `live`, they show each ballot at
    once, which only demonstrations may do. `public_url` is the address at which a proxy makes them
    public, with `{community}` in its host name.

    If the ports from `base_port` on are taken, a cluster with `other_ports` has the next free ones.
    `base_port` is right when it has started.

    `sleep_after` and `sleep_idle` are those of each node: see `NodeFile`.

    The constructor raises ClusterError if durations, ports, memory or folders cannot be used, and
    TopologyError for a wrong number of nodes.
    """

    def __init__(
        self,
        *,
        base_port: int = BASE_PORT,
        run_dir: Path | None = None,
        data_dir: Path | None = None,
        log: Literal["none", "text", "json"] = "none",
        free_bytes_min: int = FREE_BYTES_MIN,
        nodes: int = EMBEDDED_MIN,
        etcd: EtcdOptions | None = None,
        kept_dir: Path | None = None,
        web: bool = False,
        list_votes: bool = False,
        live: bool = False,
        public_url: str = "",
        other_ports: bool = False,
        sleep_after: float | str = SLEEP_AFTER,
        sleep_idle: float | str = SLEEP_IDLE,
    ) -> None:
        for (field,), problem in sleep_problems(sleep_after, sleep_idle):
            raise ClusterError(f"{field}: {problem}")
        self._sleep_after, self._sleep_idle = sleep_after, sleep_idle
        self.nodes = list(embedded_members(nodes).nodes)
        self.base_port = base_port
        self.id = secrets.token_hex(4)
        self._runs = (run_dir or default_run_dir()).absolute()  # the nodes run in another folder
        self._ram = (data_dir or RAM / f"ballot-{os.getuid()}").absolute()
        self._kept = None if kept_dir is None else kept_dir.resolve()
        self._in_ram = kept_dir is None or data_dir is not None
        self._list_votes = list_votes
        self._live = live
        self.public_urls = public_urls(public_url) if public_url else {}
        self._web = web
        self._first_ports = [
            base_port + PORTS_APART * i for i in range(CLUSTERS_MAX if other_ports else 1)
        ]
        if self._kept is not None and _is_locked(self._kept, KEPT_LOCK_TEXT):
            raise _in_use(self._kept)  # its ports are in use too, but other ones would not help
        if not other_ports:
            _check_ports(self._addresses)
        check_owner(self._runs)
        if self._in_ram:
            check_owner(self._ram)
            delete_abandoned_runs(self._ram)
            _check_free_bytes(self._ram, free_bytes_min)
        delete_abandoned_runs(self._runs)
        _check_on_disk(self._runs, "--run-dir")
        self._locks: list[int] = []
        self._created: list[Path] = []
        self._log = log
        self._etcd = etcd
        self.run_dir: Path
        self.data_dir: Path
        self.sockets: Path
        self.token: str
        """The token of the officers."""
        self.host: otp.StartedNode
        self.sites = Sites({})

    def __enter__(self) -> Cluster:
        try:
            if self._kept is None:
                self.run_dir = self._create_locked(self._runs)
                self.data_dir = self._create_locked(self._ram)
            else:
                self._open_kept(self._kept)
            self.sockets = self._create_socket_dir()
            self._take_ports()
            if self._kept is None:
                self._write_node_files()
            else:
                self._take_over_copies(self._kept)
            self._start()
        except BaseException:
            self._clean_up()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            with closing(self.sites):
                self.host.close()
            if self._kept is not None and self._in_ram and self.host.wait() == 0:
                self._save_copies(self._kept)
        finally:
            self._clean_up()

    def environ(self) -> dict[str, str]:
        """Environment of the host, which supervisors.yaml reads."""
        return {
            **os.environ,
            "BALLOT_BASE_PORT": str(self.base_port),
            "BALLOT_PYTHON": sys.executable,
            "BALLOT_RUN": str(self.run_dir),
            "BALLOT_SOCKETS": str(self.sockets),
            **{f"BALLOT_WEB_{name}": address for name, address in self._site_addresses.items()},
        }

    def socket_dir(self, node: str) -> str:
        """Folder of a node's sockets."""
        return str(self.sockets / node)

    def node(self, name: str) -> otp.Node:
        """A handle for one node, or for the host."""
        return otp.Node(self.socket_dir(name))

    @property
    def _site_addresses(self) -> dict[str, str]:
        return site_addresses(self.nodes, self.base_port) if self._web else {}

    @property
    def _addresses(self) -> dict[str, str]:
        return {**addresses(self.nodes, self.base_port), **self._site_addresses}

    def _take_ports(self) -> None:
        """Takes the first ports that are free. Raises ClusterError."""
        problems = []
        for port in self._first_ports:
            self.base_port = port
            try:
                self._locks += _lock_ports(self._addresses)
                return
            except ClusterError as error:
                problems.append(error)
        raise problems[0]

    def _start(self) -> None:
        with suppress(FileExistsError):  # of an earlier run
            create_token(self.run_dir)
        self.token = read_token(self.run_dir / TOKEN_NAME)
        key = self.run_dir / "authkey"
        key.touch(mode=0o600)
        key.write_text(secrets.token_hex(32))
        environ = self.environ()
        tree = otp.load(tree_file(), tree="ballot", environ=environ)
        self.host = otp.start(
            self._only_own_nodes(tree),
            log=self._log,
            environ={**environ, FORKED_PACKAGE: "ballot"},
            preload=[*NODE_MODULES, *(SITE_MODULES if self._web else ())],
        )
        (self.run_dir / READY).write_text(str(self.base_port))
        if self._site_addresses:
            self.sites = Sites(self._site_addresses)
            self.sites.start(self.node(HOST), tree)

    def _write_node_files(self) -> None:
        """Writes the configuration of each node, as people do on real machines."""
        address_of = addresses(self.nodes, self.base_port)
        for node in self.nodes:
            file = NodeFile(
                name=node,
                listen=address_of[node],
                authkey_file="authkey",
                token_file=TOKEN_NAME,
                records_file=RECORDS if self._etcd is None else None,
                etcd=self._etcd,
                disk_dir=str(self.run_dir),
                memory_dir=str(self.data_dir),
                socket_dir=str(self.sockets),
                log=self._log,
                sleep_after=self._sleep_after,
                sleep_idle=self._sleep_idle,
                web=self._site_options(parse_node(node).data_centre),
            )
            path = self.run_dir / f"{node}.yaml"
            with replacing(path, mode=PUBLIC, durable=self._kept is not None) as written:
                written.write(msgspec.json.encode(file))

    def _site_options(self, community: str) -> SiteOptions:
        public_name = urlsplit(self.public_urls.get(community, "")).hostname or ""
        options = SiteOptions(
            public_name=public_name, sites=self.public_urls, list_votes=self._list_votes
        )
        if not self._site_addresses:  # people can start sites with `ballot web`
            return options
        port = int(self._site_addresses[community].rpartition(":")[2])
        local = {name: f"http://{address}" for name, address in self._site_addresses.items()}
        sites = self.public_urls or local
        return replace(options, port=port, sites=sites, local=local, live=self._live)

    def _only_own_nodes(self, tree: otp.Supervisor) -> otp.Supervisor:
        """Returns the tree with the nodes of this cluster, and without sites."""
        nodes, _ = tree.children
        assert isinstance(nodes, otp.Supervisor)
        children = [child for child in nodes.children if child.id in self.nodes]
        return replace(tree, children=[replace(nodes, children=children)])

    def _create_locked(self, parent: Path) -> Path:
        path, unlocked = parent / self.id, parent / f"{UNLOCKED_PREFIX}{self.id}"
        try:
            parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            check_owner(parent)
            unlocked.mkdir(mode=0o700)
            self._created += [path, unlocked]
            lock = os.open(unlocked / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            self._locks.append(lock)
            lock_file(lock, path)
            os.write(lock, LOCK_TEXT)
            unlocked.rename(path)
        except MissingFeature as error:
            raise ClusterError(str(error)) from error
        except OSError as error:
            raise ClusterError(f"{path}: {error.strerror}; choose another folder") from error
        return path

    # ------------------------------------------------------------ folders that are kept

    def _open_kept(self, kept: Path) -> None:
        """Uses the folders of the last run again. Raises ClusterError."""
        _check_on_disk(kept, "--dir")
        try:
            self.run_dir = self._lock_kept(kept)
            if (kept / ID).exists():
                self.id = (kept / ID).read_text() or self.id  # a crash can leave it empty
            before = {path.stem for path in (kept / JOURNALS).glob("*.sqlite")}
            if missing := sorted(before - {*self.nodes}):
                raise ClusterError(
                    f"{kept} has copies on {len(before)} nodes, including {missing[0]}; start it "
                    f"with --nodes {len(before)}"
                )
            self.data_dir = kept / COPIES
            if self._in_ram:
                make_folder(self._ram, parents_mode=0o777)  # private, or the next start refuses it
                self.data_dir = self._lock_kept(self._ram / self.id)
            write_file(kept / ID, self.id, mode=PUBLIC)
            _delete_sockets(kept, self.id)
            self._created.append(kept / READY)
            (kept / READY).unlink(missing_ok=True)
            link = self._runs / self.id  # so that the other commands find the cluster
            self._runs.mkdir(mode=0o700, parents=True, exist_ok=True)
            link.unlink(missing_ok=True)
            link.symlink_to(kept)
            self._created.append(link)
        except OSError as error:
            raise ClusterError(f"{error.filename2 or error.filename}: {error.strerror}") from error

    def _take_over_copies(self, kept: Path) -> None:
        """Moves the copies from where the last run has left them, and writes the nodes' files.

        Those files say where the copies are, so they change while the copies are on the disk.
        Raises ClusterError.
        """
        disk, left = kept / COPIES, self._left_in_ram(kept)
        try:
            if left is not None:
                self._lock_kept(left)
                if not disk.exists():
                    save_copies(left, disk)
                delete_copies(left)
            self._write_node_files()
            if not self._in_ram:
                make_folder(disk)
        except OSError as error:
            raise ClusterError(
                f"{kept}: {error.strerror}; nothing is lost: check the free space and the "
                "permissions, then start the cluster again before this machine restarts"
            ) from error
        if self._in_ram:
            try:
                load_copies(disk, self.data_dir)
            except OSError as error:
                problem = f"{error.strerror}; the elections are still saved in {kept}; {_ENLARGE}"
                raise ClusterError(f"{self.data_dir}: {problem}") from error

    def _left_in_ram(self, kept: Path) -> Path | None:
        """Returns the folder in RAM that a killed run has left, unless this run uses it too."""
        try:
            text = (kept / f"{self.nodes[0]}.yaml").read_bytes()
            last = msgspec.json.decode(text, type=_Folders)
        except FileNotFoundError, msgspec.DecodeError:  # a power cut has also emptied the RAM
            return None
        left = Path(last.memory_dir)
        if left.name != self.id or not os.path.exists(left / LOCK):
            return None
        if Path(last.disk_dir) != kept and (kept / COPIES).exists():
            return None  # this folder was copied, and what is in RAM belongs to the original
        return None if is_same_folder(left, self.data_dir) else left

    def _lock_kept(self, path: Path) -> Path:
        check_owner(path)
        make_folder(path, parents_mode=0o777)
        if not (path / LOCK).exists() and any(path.iterdir()):
            raise ClusterError(f"{path} already contains other files; choose a new or empty folder")
        lock = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        self._locks.append(lock)
        try:
            lock_file(lock, path / LOCK)
        except MissingFeature as error:
            raise ClusterError(str(error)) from error
        except BlockingIOError:
            raise _in_use(path) from None
        if os.pread(lock, len(KEPT_LOCK_TEXT) + 1, 0) not in (b"", KEPT_LOCK_TEXT):
            raise ClusterError(f"{path} already contains other files; choose a new or empty folder")
        os.pwrite(lock, KEPT_LOCK_TEXT, 0)
        os.fsync(lock)
        return path

    def _save_copies(self, kept: Path) -> None:
        """Moves the copies to the disk. Without enough space they stay in RAM."""
        try:
            save_copies(self.data_dir, kept / COPIES)
        except OSError as error:
            raise ClusterError(
                f"{kept}: {error.strerror}; the elections are only in RAM ({self.data_dir}): free "
                "some space, then start and stop the cluster again before this machine restarts"
            ) from error
        self._created.append(self.data_dir)

    def _create_socket_dir(self) -> Path:
        """Creates a folder in the run's folder, or a temporary one if that path is too long."""
        path = self.run_dir / "s"
        if len(bytes(path)) > SOCKET_DIR_BYTES_MAX:
            path = Path(tempfile.mkdtemp(prefix=f"ballot-{self.id}-"))
        else:
            path.mkdir(mode=0o700)
        self._created.append(path)
        return path

    def _clean_up(self) -> None:
        for path in reversed(self._created):  # sockets before the run, by which they are found
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path, ignore_errors=True)
            else:
                path.unlink(missing_ok=True)
        for lock in self._locks:
            os.close(lock)
        self._locks.clear()


class _Folders(msgspec.Struct):
    """A part of `NodeFile` that every version has."""

    disk_dir: str
    memory_dir: str


def _in_use(folder: Path) -> ClusterError:
    return ClusterError(
        f"{folder}: another cluster is using this folder; stop that cluster first, or start this "
        "one with --temporary, or with its own --dir and --base-port"
    )


class RunningCluster(NamedTuple):
    """A cluster or single server that is running on this machine, as found by `find_cluster`."""

    run_dir: Path
    sockets: Path
    token_file: Path

    @property
    def nodes(self) -> list[str]:
        """The names of the cluster's nodes."""
        return sorted(path.name for path in self.sockets.iterdir() if path.name != HOST)

    @property
    def socket_dirs(self) -> list[str]:
        """The folders that contain the nodes' sockets. Pass them to `Elections` to connect."""
        return [str(self.sockets / node) for node in self.nodes]


def find_node(file: NodeFile) -> RunningCluster:
    """Returns the node of this file, if it runs. Raises ClusterError."""
    found = RunningCluster(Path(file.disk_dir), Path(file.socket_dir), Path(file.token_file))
    if not os.path.exists(found.sockets / file.name):  # False also without permission
        raise ClusterError(f"{file.name} is not running on this machine, or not for this user")
    return found


def find_cluster(run_dir: Path | None = None) -> RunningCluster:
    """Finds the cluster or single server that the current user is running on this machine.

    Pass `run_dir` if you started it with `ballot cluster --run-dir` or `ballot serve --dir`, or to
    choose between several. Raises ClusterError if none is running, if several match, or if the
    cluster is still starting.
    """
    found = running_clusters(run_dir)
    if not found:
        raise ClusterError(_nothing_runs(run_dir))
    if len(found) > 1:
        choices = " or ".join(f"--run-dir {path}{_first_port(path)}" for path in found)
        raise ClusterError(f"{len(found)} clusters are running; choose one with {choices}")
    if (found[0] / SERVER_FILE).exists():
        return find_node(load_node(found[0].resolve() / SERVER_FILE))
    if not (found[0] / READY).exists():
        raise ClusterError("the cluster is starting; try again when its nodes are ready")
    run = found[0].resolve()  # the path of a link may be too long for sockets
    sockets = run / "s"
    if not sockets.is_dir():
        id = (run / ID).read_text() if (run / ID).exists() else run.name
        pattern = f"ballot-{glob.escape(id)}-*"
        sockets = next(Path(tempfile.gettempdir()).glob(pattern), sockets)
    return RunningCluster(run, sockets, run / TOKEN_NAME)


def _nothing_runs(run_dir: Path | None) -> str:
    """Says how to start what has been in this folder, or what this user has started before."""
    if run_dir and os.path.exists(run_dir / SERVER_FILE):
        command = f"ballot serve --dir {quote(str(run_dir))}"
        advice = disk_advice(run_dir, is_read_only=is_server_read_only(run_dir))
        return f"the server is not running; start it with `{command}`{advice}"
    text = "no cluster is running; start one with `ballot cluster`"
    if run_dir:
        return text
    lines = [f"{text}, or pass the same --run-dir that you started it with"]
    for file in sorted(default_run_dir().glob(f"server-*/{SERVER_FILE}")):
        folder = quote(str(file.parent.resolve()))
        lines.append(f"your server is not running; start it with `ballot serve --dir {folder}`")
    return "\n".join(lines)


def running_clusters(run_dir: Path | None = None) -> list[Path]:
    """Returns the folders of all running clusters of this user: see `find_cluster`."""
    try:
        runs = run_dir or default_run_dir()
    except ClusterError:  # a user without a home must name the folder
        return []
    texts = LOCK_TEXT, KEPT_LOCK_TEXT, SERVER_LOCK_TEXT
    return [path for path in (runs, *sorted(runs.glob("*"))) if _is_locked(path, *texts)]


def _first_port(run: Path) -> str:
    """Tells people which cluster this is."""
    with suppress(OSError):
        if port := (run / READY).read_text():
            return f" (ports starting at {port})"
    return ""


def _open_lock(run: Path, *texts: bytes) -> BinaryIO:
    """Opens the lock file of a run if it has one of these texts. Raises OSError for others.

    The disk may be read-only, so the file is open only for reading. That suffices for `LOCK_SH`,
    which fails while the run holds its exclusive lock.
    """
    lock = os.open(run / LOCK, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    with suppress(OSError):  # it may be a directory
        if os.read(lock, max(map(len, texts)) + 1) in texts:
            return open(lock, "rb")
    os.close(lock)
    raise FileNotFoundError(run / LOCK)  # other programs have lock files, too


def _is_locked(run: Path, *texts: bytes) -> bool:
    with suppress(OSError), _open_lock(run, *texts) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def default_run_dir(kind: str = "runs") -> Path:
    """Folder on disk for the running clusters of this user, or for their files of another kind."""
    base = os.environ.get("XDG_STATE_HOME") or with_home(Path("~/.local/state"))
    return Path(base) / "ballot" / kind


def with_home(path: Path) -> Path:
    """Replaces a leading `~`. Raises ClusterError if that user has no home folder."""
    try:
        return path.expanduser()
    except RuntimeError:
        raise ClusterError(
            f"cannot find {path}, since the user has no home folder; set HOME to a folder on a disk"
        ) from None


def delete_abandoned_runs(parent: Path) -> None:
    """Deletes the folders of killed runs: those whose lock is free, and their temporary sockets."""
    for path in parent.iterdir() if parent.is_dir() else ():
        if path.name.startswith(UNLOCKED_PREFIX) or path.is_symlink():
            continue
        # This fails for a folder that is not that of a run, and for a run that is active.
        with suppress(OSError), _open_lock(path, LOCK_TEXT) as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            _delete_sockets(path, path.name)
            shutil.rmtree(path, ignore_errors=True)


def _delete_sockets(run: Path, id: str) -> None:
    """Deletes the sockets of a killed run."""
    temporary = Path(tempfile.gettempdir()).glob(f"ballot-{glob.escape(id)}-*")
    for sockets in (run / "s", *temporary):
        shutil.rmtree(sockets, ignore_errors=True)


def _check_ports(address_of: dict[str, str]) -> None:
    """Raises `ClusterError` if the host or a node cannot listen on its address."""
    for name, address in address_of.items():
        host, _, port = address.rpartition(":")
        with socket.socket() as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                sock.bind((host, int(port)))
            except (OSError, OverflowError) as error:
                raise _cannot_listen(name, address, error) from error


def _cannot_listen(name: str, address: str, error: Exception) -> ClusterError:
    problem = getattr(error, "strerror", None) or str(error)
    return ClusterError(
        f"cannot listen on {address} for {name}: {problem}; choose other ports with --base-port"
    )


def _lock_ports(address_of: dict[str, str]) -> list[int]:
    """Returns a lock for each address. Raises ClusterError if it is locked or in use.

    The nodes listen only later, and not while they start again. Until then, the port looks free to
    other clusters. The locks are names in the network of this machine, like ports, and end with
    this process.
    """
    with ExitStack() as stack:
        locks = []
        for name, address in address_of.items():
            locks.append(stack.enter_context(socket.socket(socket.AF_UNIX)))
            try:
                locks[-1].bind(f"\0ballot {address}")
            except OSError as error:
                raise _cannot_listen(name, address, error) from error
        _check_ports(address_of)
        return [lock.detach() for lock in locks]


def _check_on_disk(folder: Path, option: str) -> None:
    kind = file_system_of(str(folder))
    if kind in RAM_FILE_SYSTEMS:
        raise ClusterError(
            f"{folder} is in RAM ({kind}), but the record store must survive a reboot; "
            f"choose a folder on a disk with {option}"
        )


def _check_free_bytes(ram: Path, free_bytes_min: int) -> None:
    path = next(each for each in (ram, *ram.parents) if each.exists())
    if (free := shutil.disk_usage(path).free) < free_bytes_min:
        raise ClusterError(
            f"{path} has {free >> 20} MiB free, but the copies need {free_bytes_min >> 20} MiB; "
            f"{_ENLARGE}"
        )
