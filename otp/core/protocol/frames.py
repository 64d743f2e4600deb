"""The protocol between the processes of otp.

    host program, `otp` command      <-- envelopes -->         node process
    node process                     <-- control messages -->  zygote, mailroom, logger, workers
    workers, clients, other nodes    <-- envelopes -->         mailroom

All connections are stream sockets that carry frames: a length of 4 bytes, big-endian, then one
object in msgpack (see `transport`). There are two kinds of frames:

- An `Envelope` has a message from one process to another. The mailroom reads the envelope to route
  it, but never its body.
- A `Control` message is for the process at the other end of the socket. The field "type" names its
  class. Some messages come with file descriptors.

Some exchanges in their order (Z: zygote, M: mailroom, N: node process, W: worker, L: logger):

    start a zygote    N->Z Preload, Z->N ZygoteReady
    start a worker    N->Z Spawn, Z->N Forked, N->M Attach, W->N WorkerStarted
    stop a worker     N->W Shutdown, W->N WorkerExiting, Z->N Reaped, N->M Detach
    open a lane       W->N OpenLane, N->W LaneOpened to one end and LaneOffered to the other

A lane is a direct connection between two processes, without the mailroom. To another node, the
mailroom connects it: N->M DialLane, M->N LaneDialled here, and M->N LaneReceived on the other node.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from otp.core import previous_release
from otp.core.messages import MESSAGE_BYTES_MAX, NOPROC, Reason
from otp.core.protocol.release import Code
from otp.core.protocol.singleton_addresses import SingletonAddresses
from otp.core.requests import CallStats, Certificates, Metric
from otp.core.tree import (
    AlertConfig,
    ClusterConfig,
    DashboardConfig,
    LogConfig,
    LogFile,
    MetricsConfig,
    Role,
    WireChild,
    WireSupervisor,
)

# ---------------------------------------------------------------- envelopes

# The kinds of envelopes. Their numbers are on the wire, and never change.

# Messages between processes.
CALL = 1  # expects a REPLY or an ERROR with the same `ref`
CAST = 2  # for `handle_cast`
INFO = 3  # for `handle_info`
REPLY = 4
ERROR = 5  # its body is a `Failure`

# Links and monitors.
DOWN = 6  # a monitored process has exited
EXIT = 7  # a linked process has exited
MONITOR = 8
DEMONITOR = 9
LINK = 10
UNLINK = 11

HELLO = 12
"""Introduces a node, a client or a lane. All releases must keep the place of `versions.to_number`.

ttl   the version of a mailroom that greets a new connection
ref   the version of another node that answers this greeting
"""
MOVED = 13  # the process `frm` serves the key `via` now
EXIT_SIGNAL = 14  # sent by `exit`
HEARTBEAT = 15
"""Between mailrooms.

ref   the sender's clock, in milliseconds since the epoch, or 0.
body  may announce the sender's singletons
"""
LANE = 16  # requests a lane to `to`
GROUPS = 17  # changes of process groups

LEAVE = 18
"""The worker of a pool gets no further call.

The worker says so before its last reply, or the mailroom when the pool shuts the worker down.
"""

CAPACITY = 19
"""Actor to its mailroom: how much work it can take. It reuses the fields of a call.

ref   how many calls of its pool it runs at once. 0: it begins no more
ttl   how many streams it has open
body  if `ref` is 0, the calls that it has begun but not answered, as (caller, reference)
"""

STALLED = 20
"""Mailroom to its worker: is it stuck? The worker returns the frame between two handlers.

codec  SYSTEM
ttl    in the answer, 1 if the worker still cannot begin a call
"""

IDLE = 21
"""Mailroom to the actor of a key: how long has it been idle? The answer has:

ref  that of the question
ttl  the idle time in milliseconds
"""

DRAIN = 22
"""Mailroom to a worker that is being replaced: how much work is left? Each answer has:

ref   that of the question
ttl   the stage that the worker has reached
body  not empty if the worker could begin another call
"""

BACKLOG = 23
"""Worker to its mailroom: the size of its mailbox.

The worker sends it as soon as it reads the query, a CAST with the encoding SYSTEM and no sender.

ref   that of the query
hops  the number of messages
ttl   their size in bytes
"""

SINGLETONS = 24
"""Mailroom to its workers and local clients: the body has new `SingletonAddresses`.

They get the first ones in `Spawn`, or in the body of HELLO.
"""

DIRECT = 25
"""Begins or ends the use of a local lane by a direct handle.

From the lane's opener: the replies may have at most `ref` bytes.
From the actor: it closes the lane, and has not begun any unanswered call.
"""

# The stages in an answer to DRAIN. Each includes those before it.
MAILBOX_READ = 1
CALLS_DONE = 2
STREAMS_DONE = 3

LINK_KINDS = frozenset({DOWN, EXIT, MONITOR, DEMONITOR, LINK, UNLINK, EXIT_SIGNAL, GROUPS})
"""The kinds that node processes handle; mailrooms only pass them on."""
SIGNALS = LINK_KINDS | {REPLY, ERROR, MOVED, HELLO}
"""The kinds that are never dropped: if the queue is full, its connection is closed."""

ANY_NODE = 1
"""A flag in the `ref` of a client's LANE: it trusts no pickles, so the lane may leave the node."""
KILL_WITH_TARGET = b"leash"
"""The body of a MONITOR frame that has its sender killed when the monitored process exits."""
PROBE = "<probe>"
"""The sender of a call that is a health check. The reply goes to the node process."""


# The encodings of a body.
MSGPACK = 0
PICKLE = 1
SYSTEM = 2
"""Msgpack, for the requests of `otp.sys`.

A CAST with this encoding cancels the call `ref` of its sender.
"""
TRUSTED = 3
"""Msgpack that only the own node and user may send: `messages.TRUSTED_MESSAGES` with their
replies, errors that contain a pickle, and the scalars in calls of actors."""
NEEDS_TRUST = frozenset({PICKLE, TRUSTED})
"""Bodies that can run code. They are refused from the network and from workers of other users."""

# The flags in the `origin` of a message. Each takes rights away, and forwarding keeps it.
REMOTE = 1  # it has crossed the network
OTHER_USER = 2  # a worker of another user has sent it
SAVED = 4  # it was read from a shard's log

HOPS_MAX = 3
"""How often a message may be passed on because its key has moved. This stops routing loops."""
REPEATED = -1
"""The `ref` of a CAST or INFO whose sender expects losses, so nobody reports its drop."""


class Envelope(msgspec.Struct, array_like=True):
    """A message and its address, encoded as an array of these fields.

    `origin` and `member` decide what the message may do: see `otp.worker.rights`.
    """

    kind: int
    to: str  # the receiver: a name, a pid or "via:GROUP:KEY", with "@NODE" for another node
    frm: str  # the pid of the sender
    ref: int = 0  # the sender's number for this call, monitor or link
    ttl: int = 0  # milliseconds until a call times out; 0: never
    hops: int = 0  # how often it has been passed on
    codec: int = MSGPACK
    via: str = ""  # the key by which the receiver was found, if any
    body: bytes = b""
    origin: int = 0  # 0: from the node's own user
    member: str | None = None  # the path of the sender, if it is a process of a durable child


class Failure(msgspec.Struct, frozen=True):
    """The body of an ERROR frame, from which `codec.to_exception` makes the caller's exception.

    `error` is an encoded `raised.Raised`. Without it, as in the answers that early versions have
    saved, `raised` has the module, the name and the arguments of the exception.
    `unread`: the server has not begun with the call. `why`: the reason for a "nodedown", if known.
    `alone` is set if the server has crashed during a job: whether it ran no other call.
    """

    kind: Literal[
        "noproc",
        "serverdown",
        "nodedown",
        "overloaded",
        "disconnected",
        "refused",
        "undecodable",
        "supervisor",
    ]
    text: str
    reason: Reason = NOPROC
    raised: bytes = b""
    error: bytes | msgspec.UnsetType = msgspec.UNSET
    unread: bool | msgspec.UnsetType = msgspec.UNSET
    why: str | msgspec.UnsetType = msgspec.UNSET
    alone: bool | msgspec.UnsetType = msgspec.UNSET


# ---------------------------------------------------------------- host program <-> node process


class TlsPem(msgspec.Struct, frozen=True):
    """The contents of a node's certificate, its key, and the certificate of the authority.

    `paths` are the three files, in the same order.
    """

    cert: bytes
    key: bytes
    ca: bytes
    paths: tuple[str, ...] = ()


class Place(msgspec.Struct, frozen=True):
    """The file of a top-level module or package, or else the folders of a namespace package."""

    file: str = ""
    folders: tuple[str, ...] = ()


class NodeConfig(msgspec.Struct, frozen=True):
    """Host program to node: the node's configuration. This is the first message.

    authkey         travels only here, never in an argument or the environment
    detached        the node continues when its host exits, once the tree has started
    reload          the arguments of the `otp reload` that SIGHUP runs; if empty, it stops the node
    fixed           the options that only a new start changes, as text
    folder          that of the file with the tree, if there is one
    is_unnamed      the node has the default name or that of `folder`, so what it stores for the
                    next node counts only for this folder
    watch           FILE and --tree, for `otp run --watch`
    code            the first release, if the node has releases
    set_by_imports  the earlier value, or None, of each variable that the app changed while
                    `otp run` imported it
    """

    name: str
    run_dir: str
    root: WireSupervisor
    authkey: bytes
    listen: str = ""
    peers: dict[str, str] = {}
    topologies: dict[str, bytes] = {}
    preload: tuple[str, ...] = ()
    sys_path: tuple[str, ...] = ()
    log: Literal["text", "json", "none"] = "text"
    metrics: MetricsConfig | None = None
    dashboard: DashboardConfig | None = None
    detached: bool = False
    tls: TlsPem | None = None
    insecure: bool = False
    heartbeat: float = 10.0
    network_timeout: float | None = None
    message_max: int = MESSAGE_BYTES_MAX
    isolation: Literal["none", "pidns"] = "none"
    merge_memory: bool = False
    on_give_up: tuple[str, ...] = ()
    logs: LogConfig | None = None
    reload: tuple[str, ...] = ()
    fixed: dict[str, str] = {}
    folder: str = ""
    is_unnamed: bool = False
    watch: tuple[str, ...] = ()
    setup: str = ""
    release: str = ""
    python: str = ""
    code: Code | None = None
    set_by_imports: dict[str, str | None] = {}
    remembers_data: bool = False
    """Whether the node saves which data its durable children have, as that of `otp run` does."""
    cluster: ClusterConfig | None = None
    off_path: dict[str, Place] = {}
    """The modules that the host has imported from outside of `sys_path`."""
    alerts: AlertConfig | None = None
    warns_of_drops: bool = False
    """Whether the node mentions dropped casts on stderr, although it prints no reports."""
    upgradable: bool = False
    """Whether the node answers `otp upgrade`, and so imports `otp.upgrade` at its start."""
    file_sizes: dict[str, int] = {}
    """After an upgrade: see `otp.spec.scaling`."""
    sole_file: str = ""
    """The tree's file, if the node must not start beside another user's copy."""

    @property
    def address(self) -> str:
        """The address that other nodes dial: the own entry in `peers`, or else `listen`."""
        if not self.listen:
            return ""
        return self.peers.get(self.name) or self.listen

    @property
    def is_encrypted(self) -> bool:
        """Whether the node may connect to other machines."""
        return self.tls is not None or self.insecure


class NodeStarted(msgspec.Struct, frozen=True):
    """Node to host, once: the tree has started, or `text` says why not."""

    text: str = ""


class NodeExited(msgspec.Struct, frozen=True):
    """Node to host, after `NodeStarted`: the tree exited by itself; `text` says why."""

    text: str = ""


# ---------------------------------------------------------------- control messages


class Control(msgspec.Struct, frozen=True, tag=True):
    """The base class of all control messages."""


# ---------------------------------------------------------------- node process -> any of its own


class Shutdown(Control, frozen=True):
    """Asks a process to shut down gracefully.

    With `hands_over`, a worker sends its state first. `is_overdue`: it has used up its time for
    draining, and callers are waiting for its successor. `sent_at` is monotonic: a busy worker reads
    this message late, but its `shutdown` has begun by then.
    """

    hands_over: bool = False
    is_overdue: bool = False
    sent_at: float = 0.0


class Ping(Control, frozen=True):
    """A heartbeat: reply at once with `Pong`."""

    serial: int


class Pong(Control, frozen=True):
    """The reply to the `Ping` with the same number."""

    serial: int


# ---------------------------------------------------------------- node process <-> zygote


class Preload(Control, frozen=True):
    """Node to zygote, first: import these modules before any fork.

    path          becomes sys.path
    open_files    the soft limit for children, which would inherit the node's changed one
    oom_score     their score, for the same reason
    merge_memory  applies to the zygote itself and to its children
    common        the modules of the option `preload`, which a worker also gets in a new interpreter
    setup         names a function that each worker calls
    code          the release that the modules come from; it has a path of its own
    unforked      modules of which a fork server only checks that they can be imported
    """

    modules: tuple[str, ...]
    path: tuple[str, ...]
    open_files: int = 0
    oom_score: int = 0
    merge_memory: bool = False
    common: tuple[str, ...] = ()
    setup: str = ""
    code: Code | None = None
    unforked: tuple[str, ...] = ()
    off_path: dict[str, Place] = {}
    inherited: dict[int, int] = {}
    """The pids, by serial, of the programs that the zygote has kept through an upgrade."""


class Hold(Control, frozen=True):
    """Node to zygote, during an upgrade: kill all children except those with the `kept` serials.

    The zygote answers with the same message once only those are left, and then waits for a command.
    """

    kept: tuple[int, ...] = ()


class PreloadFailed(Control, frozen=True):
    """Zygote to node: workers must import this module themselves; `text` says why.

    With `is_shared`, they ought to, but the module also holds something that they must share.
    """

    module: str
    text: str
    is_shared: bool = False


class ImportBegan(Control, frozen=True):
    """Fork server to node: if the process hangs or crashes now, this module is the cause."""

    module: str


class ImportFailed(Control, frozen=True):
    """Fork server to node: a module has raised an error, which `text` describes."""

    module: str
    text: str
    is_syntax_error: bool


class ZygoteRestarted(Control, frozen=True):
    """Zygote to node: the zygote restarts to undo an import, and needs `Preload` again."""


class ZygoteReady(Control, frozen=True):
    """Zygote to node: `Preload` is done."""


class Spawn(Control, frozen=True):
    """Node to zygote: fork a child.

    The message comes with `fds` descriptors for the child. The first is its control socket, the
    second a worker's socket to the mailroom, or a program's `socket`. If `captured`, the last two
    are its stdout and stderr. If `guarded`, the socket of the kill switch follows them all.
    """

    serial: int  # the node's number for this process in all later messages
    process: str  # its pid in otp, such as "<1.7@a>"
    path: str
    child: WireChild
    role: Role = "worker"
    notify: str = ""  # the value of NOTIFY_SOCKET
    node: str = ""
    fds: int = 1
    extra: bytes = b""  # more arguments, pickled
    captured: bool = False
    fork_server: str = ""  # the release whose fork server makes this process, or is this process
    environ: dict[bytes, bytes] | None = None  # inherited instead of the zygote's variables
    singletons: SingletonAddresses | None = None
    guarded: bool = False
    stops: int = 0
    """For a `stop_command`: the serial of its program."""
    warns_of_drops: bool = False


class Forked(Control, frozen=True):
    """Zygote to node: the child runs, with this OS pid.

    If `pid` is 0, the fork failed, and `text` says why. If `text` is empty, too, the child exited
    before it read its job; the next `Forked` reports its replacement.
    """

    serial: int
    pid: int
    text: str = ""


class SendSignal(Control, frozen=True):
    """Node to zygote: send a Unix signal to a child. Only its parent can rule out a reused pid.

    With `group`, also to its subprocesses, but not to those that have left its process group. With
    `then_group`, the subprocesses get it only when the child has exited.
    """

    serial: int
    signal: int
    group: bool = False
    then_group: bool = False


class Reaped(Control, frozen=True):
    """Zygote to node: the child exited with this wait status, and its orphans were killed.

    `orphans` is their number, `orphan` the name of one of them.
    """

    serial: int
    status: int
    orphans: int = 0
    orphan: str = ""


class ExitDelayed(Control, frozen=True):
    """Zygote to node: `Reaped` has to wait for this process, which the child had started."""

    serial: int
    os_pid: int


# ---------------------------------------------------------------- node process <-> worker


class WorkerStarted(Control, frozen=True):
    """Worker to node: `__init__` has returned. The mailroom and the logger send it as well."""


class SlowStart(Control, frozen=True):
    """Worker to node, first: it starts slowly, and `reason` says why.

    A worker is usually a fork that has all its modules. This one has to import some itself, or runs
    in a new interpreter. The node passes that on in `ChildStarted`.
    """

    method: Literal["import", "interpreter"]
    reason: str


class WorkerHasUnsavedCode(Control, frozen=True):
    """Worker to node: it has imported files that differ from its release. See `Code.rereads`."""


class WorkerIgnored(Control, frozen=True):
    """Worker to node: `__init__` raised `Ignore`."""


class WorkerExiting(Control, frozen=True):
    """Worker to node, last: the reason of its exit. `began` is False if it had not started."""

    reason: Reason
    began: bool = True


STATE_BYTES_MAX = 256 * 1024 * 1024
"""The size of a pickled state that is handed over. The node process keeps it in memory."""
NO_HOOKS_CODE = 86
"""The exit code of the process that finds no hand-over hooks in a new class."""


class AskForState(Control, frozen=True):
    """Worker to node, before `__init__`: requests the state of the worker that it replaces."""


class StateWanted(Control, frozen=True):
    """Node to worker: send the state and await the stop. Without `is_wanted`: go on after all."""

    is_wanted: bool


class StatePart(Control, frozen=True):
    """Old worker to node, and node to new worker: the next bytes of a pickled state."""

    data: bytes


class StateEnd(Control, frozen=True):
    """Ends a state handover, after any `StatePart`. `problem` says why the state is lost."""

    problem: str = ""


class NewMailroom(Control, frozen=True):
    """Node to worker, with a socket: the connection to a restarted mailroom."""


class SignalsReceived(Control, frozen=True):
    """Worker to node: all links' and monitors' signals up to this number have arrived.

    The node sends the others again after a restart of the mailroom.
    """

    serial: int


class WatchNodes(Control, frozen=True):
    """Worker to node: start or stop sending `NodeUp` and `NodeLost` messages."""

    on: bool


class SetMetrics(Control, frozen=True):
    """Worker to node: replace the metrics of the worker."""

    metrics: tuple[Metric, ...]


class ProbeRequest(Control, frozen=True):
    """Node to worker: a health check, which the server handles like a call."""

    ref: int
    codec: int
    body: bytes


class ProbeReply(Control, frozen=True):
    """Worker to node: the health check with this number succeeded if `problem` is empty."""

    ref: int
    problem: str = ""


class WorkerProgressed(Control, frozen=True):
    """Worker to node: the server has finished some work. Probes after this number still wait."""

    probe_begun: int


class OpenLane(Control, frozen=True):
    """Worker to node: open a lane (a direct connection) to the process `to`."""

    ref: int
    to: str


class LaneOpened(Control, frozen=True):
    """Node to worker, with a socket: the lane that it requested; `pid` is at the other end."""

    ref: int
    pid: str
    remote: bool = False


class LaneRefused(Control, frozen=True):
    """Node to worker: the lane could not be opened."""

    ref: int
    failure: Failure


class LaneOffered(Control, frozen=True):
    """Node to worker, with a socket: `process` has opened a lane to this worker.

    After `YieldLanes`, the worker returns it in the same form, and its successor gets it. `unread`
    is the beginning of a frame that has already been taken from the socket.
    """

    process: str
    remote: bool = False
    unread: bytes = b""


class YieldLanes(Control, frozen=True):
    """Node to worker: stop reading the lanes that others have opened, and return them."""


# ---------------------------------------------------------------- node process <-> mailroom


class MailroomConfig(Control, frozen=True):
    """Node to mailroom: its configuration and listening sockets. This is the first message."""

    node: str
    creation: str
    authkey: bytes
    peers: dict[str, str]
    topologies: dict[str, bytes]
    listen: str
    tls: TlsPem | None = None
    message_max: int = MESSAGE_BYTES_MAX
    network_timeout: float | None = None
    discover: bool = False
    warns_of_drops: bool = False


class TlsLoaded(Control, frozen=True):
    """Mailroom to node: the TLS certificates now in use.

    The next mailroom gets `pem`, in case the files break.
    """

    pem: TlsPem
    certificates: Certificates


class StartRouting(Control, frozen=True):
    """Node to mailroom: all names and connections are known, so deliver the waiting messages."""


class MailroomAlive(Control, frozen=True):
    """Mailroom to node: a heartbeat, which the node answers with an empty one.

    `clocks` has the seconds by which each connected node's clock is ahead, or 0 if that is unknown.
    `incoming` has the nodes that have a connection to this one's `listen`.
    """

    clocks: dict[str, float] = {}
    incoming: tuple[str, ...] = ()


class Attach(Control, frozen=True):
    """Node to mailroom, with a socket: the connection to a new process, and its addresses.

    `confined`: the process runs as another user than the node. `member` is its path, if it belongs
    to a durable child. The calls to a server are counted under the path `series`.
    """

    process: str
    addresses: tuple[str, ...]
    confined: bool = False
    member: str = ""
    series: str = ""


class Detach(Control, frozen=True):
    """Node to mailroom: the process exited. Calls that wait for its reply fail with `reason`.

    `is_planned`: the node has ended it, and not for a fault of its own.
    """

    process: str
    reason: Reason
    is_planned: bool = False


class Route(Control, frozen=True):
    """Node to mailroom: add or remove addresses that the node itself serves (supervisors)."""

    addresses: tuple[str, ...]
    remove: bool = False


class OpenPool(Control, frozen=True):
    """Node to mailroom: calls to this address go to the workers of a pool. See `otp.Pool`.

    Sent again with other options, it changes them. `Route` with `remove` closes the pool.
    """

    address: str
    size: int
    queue_max: int
    hash_by: str = ""
    series: str = ""


class JoinPool(Control, frozen=True):
    """Node to mailroom: add a worker to the pool at this address, or remove it."""

    process: str
    pool: str
    number: int
    leaves: bool = False


class ForgetSymptoms(Control, frozen=True):
    """Node to mailroom: a worker of this series has become ready after a slow start.

    Calls may have failed or queued up meanwhile. The start explains that, so the mailroom must not
    take them for signs of trouble.
    """

    series: str


class OpenKeys(Control, frozen=True):
    """Node to mailroom: the supervisor at this address has a process per key. See `otp.PerKey`.

    Sent again with other options, it changes them. `Route` with `remove` ends it.
    """

    address: str
    idle: float
    max: int
    series: str = ""  # the path under which its calls are counted


KeyState = Literal["starting", "serving", "stopping", "exited"]


class KeyChanged(Control, frozen=True):
    """Node to mailroom: the process of a key has a new state. Only "exited" has a `reason`."""

    address: str
    key: str
    process: str
    state: KeyState
    reason: Reason = NOPROC


class StartKey(Control, frozen=True):
    """Mailroom to node: start a process for this key, unless it has one."""

    address: str
    key: str


class AwaitKeys(Control, frozen=True):
    """Node to mailroom, before a stop. It comes back once all keys have got their held messages."""


class KeyRefused(Control, frozen=True):
    """Node to mailroom: the answer to `StartKey` if the key's slot has left this node."""

    address: str
    key: str


class Owners(Control, frozen=True):
    """Node to mailroom: the singletons, the members of the cluster, and the slots of this node.

    `servers` are the addresses in singletons for which messages wait while they have no process.
    `members` has the node of each session, and `held` a bit mask for each singleton.
    """

    addresses: SingletonAddresses
    servers: frozenset[str] = frozenset()
    session: str = ""
    members: dict[str, str] = {}
    held: dict[str, bytes] = {}
    board_id: str = ""


class HoldersChanged(Control, frozen=True):
    """Mailroom to node: the slots of each node that it routes to, as in `Owners.held`."""

    held: dict[str, dict[str, bytes]]
    peer_boards: dict[str, str] = {}
    """The `board_id` of each connected node that has a singleton in common with this one."""


class StopKey(Control, frozen=True):
    """Mailroom to node: stop this idle process of a key."""

    process: str


class HoldMessages(Control, frozen=True):
    """Node to mailroom: keep the messages for these addresses of a worker, and for its pool.

    `path` is the worker's path below the root, and `display_path` its path in reports.
    """

    process: str
    addresses: tuple[str, ...]
    path: str
    display_path: str = msgspec.field(name="shown")
    series: str
    with_keys: bool = False
    """The process is a supervisor, and the messages for its keys wait too."""


class DrainWorker(Control, frozen=True):
    """Node to mailroom: reply with `WorkerDrained` when a worker has reached this stage."""

    process: str
    goal: int


class WorkerDrained(Control, frozen=True):
    """Mailroom to node: the answer to `DrainWorker`. No held message gets through any more."""

    process: str
    goal: int


class ReleaseMessages(Control, frozen=True):
    """Node to mailroom: route the messages that were held for a worker.

    Those for `lost_addresses` go to the pid `successor`. With `forwards`, so do later messages for
    the old pid, for a short time.
    """

    process: str
    successor: str = ""
    lost_addresses: frozenset[str] = frozenset()
    forwards: bool = False


class Alias(Control, frozen=True):
    """Node to mailroom: adds or removes an address of a process."""

    process: str
    address: str
    remove: bool = False


class Post(Control, frozen=True):
    """An encoded envelope, between node and mailroom, or from a worker to its node.

    `remote`: it does not have the rights of the node's user.
    """

    envelope: bytes
    remote: bool = False


class Locate(Control, frozen=True):
    """Node to mailroom: find the address of a key, "via:GROUP:KEY"."""

    number: int
    via: str


class Located(Control, frozen=True):
    """Mailroom to node: the address, or "" if the key has none."""

    number: int
    address: str


class ReadMeters(Control, frozen=True):
    """Node to mailroom: requests call statistics. The reply is `Metered`."""


class Metered(Control, frozen=True):
    """Mailroom to node: the current call statistics."""

    stats: list[CallStats] = msgspec.field(name="figures")


class ConnectToAll(Control, frozen=True):
    """Node to mailroom: connect to all configured nodes, and reconnect if a connection is lost."""


class ChangePeers(Control, frozen=True):
    """Node to mailroom: the configured nodes from now on. Removed ones have an empty address."""

    peers: dict[str, str]


class PeersFound(Control, frozen=True):
    """Node to mailroom: with `discover`, the addresses of the other nodes in the record store."""

    peers: dict[str, str]


class NodeConnected(Control, frozen=True):
    """Mailroom to node: another node has connected."""

    node: str


class NodeDisconnected(Control, frozen=True):
    """Mailroom to node: the connection to another node was lost; `text` says why."""

    node: str
    text: str


class Rejected(Control, frozen=True):
    """Mailroom to node: `count` connections from `address` were rejected, the last for `text`."""

    address: str
    count: int
    text: str


class Dropped(Control, frozen=True):
    """Mailroom to node: `count` messages to this address were dropped.

    `text` says why; it is empty if the queue was full. If the receiver is not on this node,
    `address` is empty and `text` names it, since an address becomes a log file and a metric label.
    """

    address: str
    count: int
    text: str = ""
    undeliverable: bool = False


class CastDropped(Control, frozen=True):
    """Mailroom or worker to a node that `warns_of_drops`: a cast to this address was dropped.

    `failure` is the error that a call would have got. A worker that exits tells any node how many
    messages it leaves `unhandled`.
    """

    address: str
    failure: Failure
    unhandled: int = 0


def deserves_warning(envelope: Envelope, failure: Failure) -> bool:
    """Whether a dropped message is a loss for the user's program."""
    # The processes of a durable child repeat their messages to each other.
    if envelope.kind not in (CAST, INFO) or envelope.codec == SYSTEM or envelope.member:
        return False
    if envelope.ref == REPEATED:
        return False
    if failure.kind in ("noproc", "nodedown", "serverdown"):
        # Streams, tasks and executors routinely write to the pid or lane of a process that ends.
        address = envelope.via or envelope.to
        return bool(address) and not address.startswith("<")
    return True


def cause_of_drop(failure: Failure) -> str:
    """Says why a message was dropped. `failure` is the error that a call would have got."""
    match failure.kind:
        case "overloaded":
            return f"it is overloaded ({failure.text})"
        case "serverdown":
            return "it exited before handling them"
        case "noproc":
            return "no process has this address"
        case "nodedown":
            return f"node {failure.text} is not connected"
    return failure.text


class JobCancelled(Control, frozen=True):
    """Mailroom to node: kill this actor with `kill_on_cancel`, and do not count that as a crash."""

    process: str


class QueueOverflow(Control, frozen=True):
    """Mailroom to node: a signal to this worker was lost, since its queue was full. Kill it."""

    process: str
    text: str


class DialLane(Control, frozen=True):
    """Node to mailroom: connect the process `frm` to the process `to` on another node."""

    number: int
    frm: str
    to: str


class LaneDialled(Control, frozen=True):
    """Mailroom to node, with a socket: the requested lane; `pid` is at the other end."""

    number: int
    pid: str


class LaneFailed(Control, frozen=True):
    """Mailroom to node: the requested lane could not be connected."""

    number: int
    failure: Failure


class LaneReceived(Control, frozen=True):
    """Mailroom to node, with a socket: `frm` has opened a lane to `to`, a process of this node."""

    to: str
    frm: str
    remote: bool


# ---------------------------------------------------------------- node process <-> logger


class LoggerConfig(Control, frozen=True):
    """Node to logger, first: where to write logs."""

    node: str
    logs: LogConfig
    reports_drops: bool = previous_release.SUPPORTED
    reports_unfinished: bool = previous_release.SUPPORTED
    reports_stalls: bool = previous_release.SUPPORTED


class CaptureOutput(Control, frozen=True):
    """Node to logger, with two pipes: read stdout and stderr of a new child.

    The logger reports the first line that matches the regular expression `pattern`. If `logged` is
    False, it copies the lines unchanged to its own stdout and stderr. `logs` is the child's own log
    file, if it has one, and `user` the id of the child's user.
    """

    serial: int
    path: str
    pattern: str = ""
    logged: bool = True
    logs: LogFile | None = None
    user: int = 0


class LineMatched(Control, frozen=True):
    """Logger to node: this line of the child matched its pattern."""

    serial: int
    line: str
    is_unfinished: bool = False


class UnfinishedChanged(Control, frozen=True):
    """Logger to node: a child's line that still lacks its newline. Without `text`, it has none."""

    serial: int
    path: str
    stream: str
    at: float
    text: str


class OutputClosed(Control, frozen=True):
    """Node to logger: the child and its orphans exited; read the rest of their output."""

    serial: int


class OutputRead(Control, frozen=True):
    """Logger to node: all output of this child has been written."""

    serial: int


class LogReport(Control, frozen=True):
    """Node to logger: print `line`, if any, and write `sentence` to the log file of `path`."""

    serial: int
    path: str
    at: float
    line: str
    sentence: str


class ReportsLogged(Control, frozen=True):
    """Logger to node: all reports up to this number have been written."""

    serial: int


class LinesDropped(Control, frozen=True):
    """Logger to node, after each failed write: why it drops the lines for a file or folder.

    An empty `cause` says that it writes there again.
    """

    where: str
    cause: str


class DiskStalled(Control, frozen=True):
    """Logger to node: a write to this folder takes too long. Empty when that write has ended."""

    folder: str


class LoggerProblem(Control, frozen=True, tag="LoggerFault"):
    """Logger to node: a file or a stream cannot be written; the logger continues without it."""

    text: str


# ---------------------------------------------------------------- what each connection may carry

FromZygote = (
    Forked | Reaped | ExitDelayed | PreloadFailed | ZygoteReady | ZygoteRestarted | Pong | Hold
)
FromForkServer = (
    ImportBegan | ImportFailed | PreloadFailed | ZygoteRestarted | WorkerStarted | WorkerExiting
)
FromChild = WorkerStarted | WorkerIgnored | WorkerExiting | Pong
"""What workers, mailroom and logger report of themselves."""
ToWorker = (
    Shutdown
    | NewMailroom
    | Ping
    | ProbeRequest
    | LaneOpened
    | LaneRefused
    | LaneOffered
    | YieldLanes
    | StateWanted
    | StatePart
    | StateEnd
)
FromWorker = (
    FromChild
    | Post
    | SignalsReceived
    | ProbeReply
    | WorkerProgressed
    | WorkerHasUnsavedCode
    | SlowStart
    | OpenLane
    | WatchNodes
    | SetMetrics
    | AskForState
    | LaneOffered
    | StatePart
    | StateEnd
    | CastDropped
)
ToMailroom = (
    MailroomConfig
    | StartRouting
    | Attach
    | Alias
    | Locate
    | ReadMeters
    | Route
    | OpenPool
    | JoinPool
    | ForgetSymptoms
    | OpenKeys
    | AwaitKeys
    | KeyChanged
    | KeyRefused
    | Owners
    | HoldMessages
    | DrainWorker
    | ReleaseMessages
    | Detach
    | Post
    | Shutdown
    | MailroomAlive
    | Ping
    | DialLane
    | ConnectToAll
    | ChangePeers
    | PeersFound
)
FromMailroom = (
    FromChild
    | Post
    | NodeConnected
    | NodeDisconnected
    | QueueOverflow
    | JobCancelled
    | Dropped
    | CastDropped
    | Located
    | AwaitKeys
    | StartKey
    | StopKey
    | HoldersChanged
    | WorkerDrained
    | Metered
    | TlsLoaded
    | Rejected
    | MailroomAlive
    | LaneDialled
    | LaneFailed
    | LaneReceived
)
ToLogger = LoggerConfig | CaptureOutput | OutputClosed | LogReport | Shutdown | Ping
FromLogger = (
    FromChild
    | OutputRead
    | LineMatched
    | ReportsLogged
    | LoggerProblem
    | LinesDropped
    | DiskStalled
    | UnfinishedChanged
)
