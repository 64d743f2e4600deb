"""Every built-in message type, from every sender that lacks the rights of the node's user."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from collections import Counter as Tally
from functools import partial
from pathlib import Path

import pytest

import otp
from otp.copies.coordination import Coordinator
from otp.core import codec
from otp.core.messages import NODE
from otp.core.protocol.frames import CALL, MSGPACK, REMOTE, Envelope
from otp.durable.backup.importing import import_file
from otp.durable.backup.lines import lines_of
from otp.durable.requests import BeginImport, DropCall, GetImport, ListOverdue
from otp.durable.rows import Call, Calls, Later
from otp.durable.shard import Shard
from otp.tasks.runner import PoolRunner, Runner
from otp.testing import eventually
from otp.worker.rights import refusal
from tests.support.ports import free_ports
from tests.system.rights.message_types import accepted, example
from tests.system.rights.senders import SECONDS, Counter, Forwarder, Send, Sender

IS_ROOT = os.getuid() == 0
needs_root = pytest.mark.skipif(not IS_ROOT, reason="only root can start another user")

GUEST, PEER, PEERS_GUEST, IMPORT = "guest@a", "sender@b", "guest@b", "import"
ALL, NONE = (GUEST, PEER, PEERS_GUEST, IMPORT), ()
RECORDS = "ReadRecord CasRecord RegisterCopy GetChanges ChangeNodes"
RUNS = "RunTask RunCall ReleaseTask"
ALLOWED = {
    "node": {
        ALL: "Nodes RootId Whereis WillRun Lookup KeysOf Members WhichGroups",
        (GUEST,): "Register Unregister JoinGroup LeaveGroup MonitorGroup DemonitorGroup "
        "LeaseSeconds PlacesOf",
        NONE: "SetPeers SeeData GetCertificates",
    },
    "control socket": {
        NONE: "NodeInfo GetMetrics KillProcess KeepStopped StopNode RegisterHost Subscribe "
        "RecentReports GetDeclared StopChild Update WatchUpdate CancelUpdate ListUpdates "
        "Deploy Rollback UpdateCode GetReleases SendTestAlert GetUnfinishedLines "
        "GetCallStats GetCertificates GetJobs GetCluster GetConditions GetPeers WhyNotReady "
        "DismissFailure Upgrade AwaitUpgrade GetEnvironment StartMatched Detach",
    },
    "supervisor": {
        ALL: "TerminateChild RestartChild DeleteChild WhichChildren CountChildren",
        NONE: "StartChild StartDynamic GetChildSpec",
    },
    "otp.sys": {(PEER,): "GetState Suspend Resume Statistics Trace", NONE: "ReplaceState"},
    "EventManager": {ALL: "RemoveHandler WhichHandlers CallHandler Raw", NONE: "AddHandler"},
    "Runner": {NONE: RUNS},
    "PoolRunner": {NONE: f"{RUNS} UseClaims ReleaseScripts"},
    "Coordinator": {(PEER,): RECORDS, NONE: "Wake QueueDue"},
    "SingleKeeper": {
        NONE: f"{RECORDS} Wake QueueDue CreateData AcceptData GetDataStatus Reporting GetReported"
    },
    "GroupKeeper": {
        (PEER,): "Greet StartCopy RecordsChanged GetDataStatus Reporting",
        NONE: f"{RECORDS} CopyReady Wake _Scan Down CreateData AcceptData CheckStore GetReported "
        "QueueDue",
    },
    "Front": {
        ALL: "ListKeys CountShards GetHealth GetNodeStats",
        (PEER,): "Reporting",
        NONE: "ListOverdue DropCall GetImport BeginImport ImportRows EndImport CopyReady "
        "CreateData AcceptData GetDataStatus DataStatus AcceptClass PingShard "
        "ListStates ListFailed SettleFailed EraseKeys TakeSnapshot ReadSnapshot CompareFields "
        "RecordsChanged KnownRecords Wake HealthPollDue NodeUp NodeLost Relay CopyProblem "
        "ListTimers",
    },
    "Shard": {
        ALL: "GetCopy GetStats GetVersion GetFormat",
        (PEER,): "Prepare Fetch Append Adopt WriterHeartbeat HandOver Leave Promise Refuse NoCopy "
        "FetchChunk Ack Gap Join HeartbeatOk PreVote PreVoteGranted Trimmed ResumeShard "
        "GetEntry ReadsReceipts",
        NONE: "Calls Wake FilesDeleted CheckRecord ReplaceCopies MoveWriter StartCopy Down NodeUp "
        "NodeLost PollDue",
    },
}
"""By receiver: who may send which types. Before you add a type, think of what it lets them do."""
SENDERS = {
    (receiver, name): senders
    for receiver, rows in ALLOWED.items()
    for senders, names in rows.items()
    for name in names.split()
}
ADDRESSES = {
    "node": NODE,
    "control socket": NODE,
    "supervisor": "jobs",
    "otp.sys": "Runner",
    "SingleKeeper": "counters/records",
    "Front": "counters/front",
    "GroupKeeper": "group/records",
    "Shard": "group/0",  # idle, since the group lacks nodes: accepted messages cannot disturb it
}
NO_RIGHT = re.compile(r"(is|are) not accepted|pickled messages are refused|only servers of node")
NOT_UNDERSTOOD = re.compile(r"does not accept it|invalid request")


def address(receiver):
    return f"{ADDRESSES.get(receiver, receiver)}@a"


def is_refused(error, receiver, *, is_disguised=False):
    """A malformed example must not pass for a refusal, so most types have to be understood."""
    if NOT_UNDERSTOOD.search(error):
        assert receiver == "control socket" or is_disguised, error
        return True
    return bool(NO_RIGHT.search(error))


class Errors:
    """What the processes of the nodes write to stderr."""

    def __init__(self, path):
        self._path, self._read = path, 0

    @contextlib.contextmanager
    def inherited(self):
        before = os.dup(2)
        try:
            with open(self._path, "ab") as file:
                os.dup2(file.fileno(), 2)
            yield
        finally:
            os.dup2(before, 2)
            os.close(before)

    def new(self):
        text = self._path.read_text()[self._read :]
        self._read += len(text)
        return text


@pytest.fixture(scope="module")
def errors(tmp_path_factory):
    return Errors(tmp_path_factory.mktemp("errors") / "stderr")


@pytest.fixture(scope="module")
def node(tmp_path_factory, errors):
    """The node `a` with all receivers. Both it and its peer `b` have senders."""
    folder = tmp_path_factory.mktemp("rights")
    (folder / "authkey").touch(0o600)
    (folder / "authkey").write_text("a secret of the nodes of this test")
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}

    def durable(id, **options):
        return otp.ChildSpec(id, Counter, durable={"dir": folder / id, "shards": 1, **options})

    senders = [otp.ChildSpec("sender", Sender)]
    if IS_ROOT:
        senders.append(otp.ChildSpec("guest", Sender, user="nobody"))
    store = {"store": str(folder / "store.sqlite"), "manager": "absent"}
    receivers = [
        otp.Supervisor("jobs", children=[]),
        *(otp.ChildSpec(c.__name__, c) for c in (otp.EventManager, Runner, PoolRunner, Forwarder)),
        otp.ChildSpec("Coordinator", Coordinator, args=store),
        durable("counters"),
        durable("imported"),
        durable("group", copies=3, records_file=folder / "records.sqlite"),
    ]
    with contextlib.ExitStack() as stack:
        for name, children in (("b", senders), ("a", senders + receivers)):
            tree = otp.Supervisor("root", children=children, max_restarts=0)
            network = {"listen": peers[name], "peers": peers}
            with errors.inherited():
                started = otp.start(
                    tree, name=name, authkey_file=str(folder / "authkey"), log="none", **network
                )
            stack.enter_context(started)
        yield started


def send(node, sender, to, message, kind=CALL, **options):
    return node.call(sender, Send(kind, to, *codec.dump(message), **options), timeout=SECONDS)


def test_the_table_knows_every_type_that_is_accepted():
    assert {(receiver, cls.__name__) for receiver, _, cls in accepted()} == SENDERS.keys()


OUTSIDERS = [PEER, *(pytest.param(guest, marks=needs_root) for guest in (GUEST, PEERS_GUEST))]


@pytest.mark.parametrize("sender", OUTSIDERS)
def test_other_users_and_nodes_have_only_the_listed_rights(node, errors, sender):
    for receiver, kind, cls in accepted():
        errors.new()
        error = send(node, sender, address(receiver), example(cls), kind)
        if kind != CALL:
            error = errors.new()
        if cls.__name__ in ("UseClaims", "ReleaseScripts"):
            continue  # mailrooms drop them silently. If they arrived, they would crash the tree
        is_allowed = sender in SENDERS[receiver, cls.__name__]
        assert is_refused(error, receiver) != is_allowed, (receiver, cls, error)


@pytest.mark.parametrize("sender", OUTSIDERS)
def test_a_forwarded_call_has_the_rights_of_its_sender(node, sender):
    for receiver, kind, cls in accepted():
        if kind == CALL and receiver != "otp.sys":  # the forwarder would answer those itself
            node.call("Forwarder", otp.sys.ReplaceState({"to": address(receiver)}), timeout=SECONDS)
            error = send(node, sender, "Forwarder@a", example(cls))
            is_allowed = sender in SENDERS[receiver, cls.__name__]
            assert is_refused(error, receiver) != is_allowed, (receiver, cls, error)


def test_an_imported_call_has_only_the_listed_rights(node, errors, tmp_path):
    types = {
        f"{receiver}.{cls.__name__}": (receiver, kind, cls) for receiver, kind, cls in accepted()
    }
    ask = partial(node.call, "imported/front", timeout=SECONDS)
    rows = [
        Later(key, key, 0, address(receiver), codec.encode(example(cls)), SECONDS)
        for key, (receiver, _, cls) in types.items()
    ]
    (tmp_path / "export").write_bytes(b"".join(lines_of("imported", rows, Tally())))
    errors.new()
    with open(tmp_path / "export", "rb") as file:
        import_file(file, "imported", ask)

    # A refused call stays overdue. Dropping those that have been seen makes room in the list.
    found = {}

    def all_are_answered_or_dropped():
        for call in ask(ListOverdue(0))[1]:
            if call.error:
                found[call.key] = call.error
                ask(DropCall(0, call.id))
        return node.get_state("imported/0")["later"] == 0

    eventually(all_are_answered_or_dropped, within=SECONDS)
    found.update(re.findall(r"key '(.*?)' to .*? is kept as failed: (.*)", errors.new()))
    for key, (receiver, kind, cls) in types.items():
        # A row is always a call in plain msgpack, whatever the type usually is.
        is_disguised = kind != CALL or codec.dump(example(cls))[0] != MSGPACK
        is_allowed = kind == CALL and IMPORT in SENDERS[receiver, cls.__name__]
        error = found.get(key, "")
        assert is_refused(error, receiver, is_disguised=is_disguised) != is_allowed, (key, error)
    assert node.which_children("jobs") == []


def test_a_worker_of_the_own_user_keeps_its_rights_through_a_forwarder(node):
    node.call("Forwarder", otp.sys.ReplaceState({"to": "counters/front"}), timeout=SECONDS)
    assert send(node, "sender@a", "Forwarder", GetImport(0)) == ""


def test_a_lane_from_another_node_gives_no_further_rights(node):
    begin = BeginImport(0, "file")
    batch = Calls("front", 0, [Call(1, "", codec.encode(begin))])
    assert NO_RIGHT.search(send(node, PEER, "counters/front@a", begin, over_lane=True))
    assert NO_RIGHT.search(send(node, PEER, "counters/0@a", batch, over_lane=True))
    assert node.call("counters/front", GetImport(0), timeout=SECONDS).is_finished


def test_another_node_still_replaces_the_state_of_an_applications_server(node):
    assert send(node, PEER, "Forwarder@a", otp.sys.ReplaceState({"to": "there"})) == ""
    assert node.get_state("Forwarder") == {"to": "there"}


@pytest.mark.parametrize(
    ("member", "is_accepted"),
    [("bank/front", True), (None, False), ("", False), ("bank/1", False), ("shop/front", False)],
)
def test_a_shard_takes_batches_only_from_its_fronts(member, is_accepted):
    envelope = Envelope(CALL, "bank/0", "<1.1@b>", origin=REMOTE, member=member)
    assert (refusal(Shard._otp_rights, example(Calls), envelope, "bank/0") == "") == is_accepted


@needs_root
@pytest.mark.long
def test_a_durable_child_of_another_user_works_and_makes_its_saved_calls(otp_start):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        shutil.chown(folder, "nobody")
        durable = {"dir": Path(folder, "data"), "shards": 1}
        child = otp.ChildSpec("counters", Counter, durable=durable, user="nobody")
        with otp_start(otp.Supervisor("root", children=[child])) as node:
            node.ref(Counter, "counters", key="a", timeout=SECONDS).add_to("b")
            assert eventually(node.ref(Counter, "counters", key="b").read, within=SECONDS) == 1
            assert node.call("counters/front", GetImport(0), timeout=SECONDS).is_finished
