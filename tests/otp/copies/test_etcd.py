"""The record store in etcd: the contract, lost replies, compaction, restarts and TLS."""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import ConnectionTimeoutError, Etcd3Exception

from otp.cli import certificates
from otp.copies.coordination import open_records
from otp.copies.copy_requests import ClusterNodes
from otp.copies.documents import Write
from otp.copies.etcd import ALIVE_SECONDS, POLL_SECONDS, _reason
from otp.copies.etcd_document import EtcdDocument
from otp.copies.log_user import PLAIN
from otp.copies.record_queue import Stored, Swap, Transaction
from otp.copies.records import CoordinationError, Records
from otp.core.system.descriptors import is_readable
from otp.spec.etcd import EtcdOptions, split_endpoint
from otp.testing import eventually
from tests.contracts.record_store import (
    ACTIVE,
    FIRST,
    KEY,
    MOVING,
    OLD,
    OpenStore,
    RecordStoreContract,
    but,
    put,
)
from tests.contracts.remote_store import RemoteStoreContract
from tests.support.errors import raises
from tests.support.etcd import WITHOUT_ETCD, EtcdMembers, etcd_members, installed
from tests.support.ports import ports_in_a_row
from tests.support.silent_proxy import SilentProxy, silent_proxy

GUIDE = Path(__file__).parents[3] / "docs/elections/recovery.md"
needs_etcd = pytest.mark.skipif(not installed(), reason=WITHOUT_ETCD)
NO_LEADER = (CoordinationError,)
"""For a moment after a member has failed."""
prefixes = (f"test-{number}" for number in count())


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdMembers]:
    with etcd_members(tmp_path_factory.mktemp("etcd")) as members:
        yield members


@pytest.fixture
def options(etcd: EtcdMembers) -> EtcdOptions:
    """Those of an empty store."""
    return EtcdOptions(endpoints=etcd.endpoints, prefix=next(prefixes))


@pytest.fixture
def store(options: EtcdOptions) -> Iterator[Records]:
    with closing(open_records(options)) as store:
        yield store


@pytest.fixture
def client(options: EtcdOptions) -> Iterator[Etcd3Client]:
    """Another program that uses the same etcd."""
    _, host, port = split_endpoint(options.endpoints[0])
    client = Etcd3Client(host, port, api_path="/v3/")
    with client.session:
        yield client


@pytest.mark.long
@needs_etcd
class TestEtcd(RecordStoreContract):
    @pytest.fixture
    def open_store(self, options: EtcdOptions) -> OpenStore:
        return lambda: open_records(options)


@pytest.mark.long
@needs_etcd
class TestTransactions(RemoteStoreContract):
    @pytest.fixture
    def open_store(self, options: EtcdOptions) -> OpenStore:
        return lambda: open_records(options)

    @pytest.mark.parametrize("arrived", [True, False])
    def test_a_swap_without_a_reply_takes_effect_once(
        self, store: Any, lost: LostReplies, arrived: bool
    ) -> None:
        lost.next = [lambda send: arrived and send()]
        outcome = store.transact(Transaction(swaps={KEY: Swap(Stored(), FIRST)}))
        assert outcome.swapped == {KEY}
        assert not outcome.errors

    def test_a_swap_that_others_may_have_replaced_is_in_doubt(
        self, store: Any, open_store: OpenStore, lost: LostReplies
    ) -> None:
        def send_then_replace(send: Callable[[], object]) -> None:
            send()
            with closing(open_store()) as other:
                assert other.compare_and_swap(KEY, FIRST, ACTIVE)[0]

        lost.next = [send_then_replace]
        outcome = store.transact(Transaction(swaps={KEY: Swap(Stored(), FIRST)}))
        assert "may have been saved" in str(outcome.errors[KEY])

    @pytest.mark.parametrize("saved", [True, False])
    def test_a_full_etcd_still_answers_the_reads(
        self, store: Any, lost: LostReplies, saved: bool
    ) -> None:
        lost.error = Etcd3Exception("etcdserver: mvcc: database space exceeded")
        lost.next = [lambda send: saved and send()]
        outcome = store.transact(Transaction(["other"], {KEY: Swap(Stored(), FIRST)}))
        assert outcome.found["other"] == Stored()
        assert (KEY in outcome.swapped) == saved
        assert (KEY in outcome.errors) != saved

    def test_a_corrupt_record_fails_only_its_own_requests(
        self, store: Any, options: EtcdOptions, client: Etcd3Client
    ) -> None:
        client.put(f"{options.prefix}/records/bad", "{}")
        outcome = store.transact(Transaction(["bad"], {KEY: Swap(Stored(), FIRST)}))
        assert outcome.swapped == {KEY}
        assert [*outcome.errors] == ["bad"]

    def test_a_swap_works_after_somebody_has_deleted_the_watched_key(
        self, store: Any, options: EtcdOptions, client: Etcd3Client
    ) -> None:
        store.transact(Transaction(swaps={"other": Swap(Stored(), FIRST)}))
        assert client.delete(f"{options.prefix}/changed")
        assert store.transact(Transaction(swaps={KEY: Swap(Stored(), FIRST)})).swapped == {KEY}

    def test_a_far_read_changes_nothing(self, store: Any) -> None:
        put(store, FIRST)
        revision = store.revision
        assert store.transact(Transaction([KEY], is_far=True)).found[KEY].record == FIRST
        assert store.revision == revision


# ---------------------------------------------------------------- replies that are lost


class LostReplies:
    """Loses the replies to the next changes, after `carry_out` has decided what happens to them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.next: list[Callable[[Callable[[], object]], object]] = []
        self.error: Exception = ConnectionTimeoutError("read timeout")
        transaction = Etcd3Client.transaction

        def maybe_lost(client: Etcd3Client, txn: dict[str, Any]) -> Any:
            if "compare" in txn and self.next:
                self.next.pop(0)(lambda: transaction(client, txn))
                raise self.error
            return transaction(client, txn)

        monkeypatch.setattr(Etcd3Client, "transaction", maybe_lost)


@pytest.fixture
def lost(monkeypatch: pytest.MonkeyPatch) -> LostReplies:
    return LostReplies(monkeypatch)


@pytest.mark.long
@needs_etcd
@pytest.mark.parametrize("arrived", [True, False])
def test_a_change_without_a_reply_takes_effect_once(
    store: Records, lost: LostReplies, arrived: bool
) -> None:
    put(store, FIRST)
    lost.next = [lambda send: arrived and send()]
    assert store.register(KEY, OLD[0], 0) == (True, but(FIRST, incarnations={OLD[0]: 1}))
    assert store.register(KEY, OLD[0], 0)[0] is False


@pytest.mark.long
@needs_etcd
@pytest.mark.parametrize("arrived", [True, False])
def test_without_any_reply_the_caller_learns_that_it_may_have_been_saved(
    store: Records, lost: LostReplies, arrived: bool
) -> None:
    lost.next = [lambda send: arrived and send()] * 2
    with raises(CoordinationError, "read timeout", "may have been saved", path="etcd"):
        store.compare_and_swap(KEY, None, FIRST)
    assert store.read(KEY) == (FIRST if arrived else None)


@pytest.mark.long
@needs_etcd
@pytest.mark.parametrize("saved", [True, False])
def test_the_change_that_fills_etcd_is_saved_although_it_refuses_it(
    store: Records, lost: LostReplies, saved: bool
) -> None:
    lost.error = Etcd3Exception("etcdserver: mvcc: database space exceeded")
    lost.next = [lambda send: saved and send()]
    if saved:
        assert store.compare_and_swap(KEY, None, FIRST) == (True, FIRST)
    else:
        with pytest.raises(CoordinationError, match="is full") as caught:
            store.compare_and_swap(KEY, None, FIRST)
        assert "may have been" not in str(caught.value)
        assert store.read(KEY) is None


@pytest.mark.long
@needs_etcd
def test_a_change_that_others_may_have_replaced_is_not_called_lost(
    store: Records, options: EtcdOptions, lost: LostReplies
) -> None:
    """It took effect, but its reply was lost, and now the record has the next change."""
    put(store, FIRST, ACTIVE)

    def send_then_replace(send: Callable[[], object]) -> None:
        send()
        with closing(open_records(options)) as other:
            assert other.compare_and_swap(KEY, MOVING, but(MOVING, epoch=3, owner="three"))[0]

    lost.next = [send_then_replace]
    with pytest.raises(CoordinationError, match=r"not reply to a change; .* may have been"):
        store.compare_and_swap(KEY, ACTIVE, MOVING)


@pytest.mark.long
@needs_etcd
def test_a_value_of_another_program_is_not_taken_for_none(
    store: Records, options: EtcdOptions, client: Etcd3Client
) -> None:
    client.put(f"{options.prefix}/records/{KEY}", "{}")
    for read in (lambda: store.read(KEY), lambda: store.changes(0)):
        with pytest.raises(CoordinationError, match=r"records/elections/7' is corrupt"):
            read()


# ---------------------------------------------------------------- etcd changes below the store


@pytest.mark.long
@needs_etcd
def test_changes_are_complete_after_a_compaction(store: Records, client: Etcd3Client) -> None:
    put(store, FIRST, ACTIVE)
    known = store.changes(0)
    store.compare_and_swap("later", None, FIRST)
    store.compare_and_swap(KEY, ACTIVE, MOVING)
    last = store.changes(0).version
    client.post(client.get_url("kv/compaction"), json={"revision": last, "physical": True})
    assert store.changes(known.version).records == [("later", FIRST), (KEY, MOVING)]
    assert store.changes(0).records == [("later", FIRST), (KEY, MOVING)]


@pytest.mark.long
@needs_etcd
def test_the_store_continues_after_a_restart_of_etcd(etcd: EtcdMembers, store: Records) -> None:
    put(store, FIRST)
    etcd.kill(0)
    with raises(CoordinationError, "Connection refused", "majority", path="etcd"):
        store.read(KEY)
    etcd.start(0)
    assert store.read(KEY) == FIRST
    assert store.compare_and_swap(KEY, FIRST, ACTIVE) == (True, ACTIVE)


@pytest.mark.long
@needs_etcd
def test_a_store_that_has_lost_changes_is_refused(tmp_path: Path) -> None:
    """It would grant an epoch a second time."""
    with (
        etcd_members(tmp_path) as members,
        closing(open_records(EtcdOptions(endpoints=members.endpoints))) as store,
    ):
        put(store, FIRST, ACTIVE)
        members.kill(0)
        shutil.rmtree(tmp_path / "0")
        members.start(0)
        with pytest.raises(CoordinationError, match="it has lost changes; rebuild") as caught:
            store.read(KEY)
        assert caught.value.is_damaged


@pytest.mark.long
@needs_etcd
def test_swaps_do_not_hide_that_a_store_has_lost_changes(tmp_path: Path) -> None:
    """Each write would raise the revision, until it is as high as before the loss."""
    creation = Transaction(swaps={KEY: Swap(Stored(), FIRST)})
    with etcd_members(tmp_path) as members, ExitStack() as stack:
        options = EtcdOptions(endpoints=members.endpoints)
        stores: list[Any] = [stack.enter_context(closing(open_records(options))) for _ in range(5)]
        writer, reader, manager, watcher, newcomer = stores
        writer.transact(creation)
        reader.transact(Transaction([KEY]))
        manager.changes(0)
        watcher.changed_by_others()

        members.kill(0)
        shutil.rmtree(tmp_path / "0")
        members.start(0)

        for store in (writer, reader, manager, watcher):
            with pytest.raises(CoordinationError, match="it has lost changes"):
                store.transact(creation)
        assert newcomer.read(KEY) is None


@pytest.mark.long
@needs_etcd
def test_another_member_takes_the_place_of_one_that_does_not_reply(options: EtcdOptions) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        dead = ("http://127.0.0.1:1", f"http://127.0.0.1:{silent.getsockname()[1]}")
        endpoints = (*dead, *options.endpoints)
        more = msgspec.structs.replace(options, endpoints=endpoints, request_timeout=3)
        with closing(open_records(more)) as store:
            put(store, FIRST)
            assert store.read(KEY) == FIRST


@pytest.mark.long
@needs_etcd
def test_members_of_different_clusters_are_no_store(etcd: EtcdMembers, tmp_path: Path) -> None:
    """A single member in each data centre would be four stores, with four writers."""
    with etcd_members(tmp_path) as other:
        endpoints = (*other.endpoints, *etcd.endpoints)
        with closing(open_records(EtcdOptions(endpoints=endpoints))) as store:
            put(store, FIRST)
            other.kill(0)
            with pytest.raises(CoordinationError, match="it belongs to another etcd cluster"):
                store.read(KEY)


# ---------------------------------------------------------------- how a node notices changes


@pytest.mark.long
@needs_etcd
def test_a_node_sends_no_requests_while_nothing_changes(
    etcd: EtcdMembers, store: Records, options: EtcdOptions
) -> None:
    """etcd logs a warning for each request of a node with a certificate."""
    put(store, FIRST)
    assert store.changed_by_others()
    before = etcd.requests()
    with pytest.raises(TimeoutError):  # longer than a node waits until it asks whether etcd runs
        eventually(store.changed_by_others, within=2 * ALIVE_SECONDS)
    assert store.poll_seconds == POLL_SECONDS
    assert etcd.requests() - before <= 2  # one for a late notice of the own change, and its watch
    with closing(open_records(options)) as other:
        other.compare_and_swap(KEY, FIRST, ACTIVE)
    eventually(store.changed_by_others)


@pytest.fixture
def proxy(options: EtcdOptions) -> Iterator[SilentProxy]:
    with silent_proxy(split_endpoint(options.endpoints[0])[2]) as proxy:
        yield proxy


def through(proxy: SilentProxy, options: EtcdOptions) -> EtcdOptions:
    return msgspec.structs.replace(options, endpoints=(f"http://{proxy.address}",))


@pytest.mark.long
@needs_etcd
def test_a_watch_sends_keepalives_so_that_a_router_remembers_it(store: Records) -> None:
    store.changed_by_others()
    sock = store._watch.raw.connection.sock
    assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 5


@pytest.mark.long
@needs_etcd
def test_a_watch_of_records_that_has_gone_silent_is_replaced(
    store: Records, options: EtcdOptions, proxy: SilentProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(monotonic=lambda: now)
    now = 0.0
    monkeypatch.setattr("otp.copies.etcd.time", clock)
    with closing(open_records(through(proxy, options))) as watcher:
        assert not watcher.changed_by_others()
        assert proxy.silence(b"/watch")
        put(store, FIRST)

        now = 30.0
        assert watcher.changed_by_others()

        store.compare_and_swap(KEY, FIRST, ACTIVE)
        eventually(watcher.changed_by_others, what="a notice from the new watch")


@pytest.mark.long
@needs_etcd
def test_a_watch_of_a_document_that_has_gone_silent_is_replaced(
    options: EtcdOptions, proxy: SilentProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_notified() -> bool:
        return is_readable(watcher.watch_fd, 0) and watcher.take_notifications()

    monkeypatch.setattr("otp.copies.etcd_document.SILENCE_SECONDS_MAX", 0.5)
    with (
        closing(EtcdDocument(through(proxy, options), PLAIN)) as watcher,
        closing(EtcdDocument(options, PLAIN)) as writer,
    ):
        eventually(is_notified, within=60, what="the start of the watch")
        watcher.update(lambda _: None)
        assert proxy.silence(b"/watch")

        writer.update(lambda _: Write({}, notifies=True))
        eventually(is_notified, within=60)


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdMembers]:
    with etcd_members(tmp_path_factory.mktemp("three"), 3) as members:
        yield members


@pytest.mark.long
@needs_etcd
@pytest.mark.parametrize(
    ("stop", "restart"),
    [(EtcdMembers.kill, EtcdMembers.start), (EtcdMembers.freeze, EtcdMembers.thaw)],
    ids=["killed", "frozen"],
)
def test_a_node_notices_changes_after_a_fault_of_its_member(
    three: EtcdMembers,
    stop: Callable[[EtcdMembers, int], None],
    restart: Callable[[EtcdMembers, int], None],
) -> None:
    options = EtcdOptions(endpoints=three.endpoints, prefix=next(prefixes))
    others = msgspec.structs.replace(options, endpoints=three.endpoints[1:])
    with closing(open_records(options)) as store, closing(open_records(others)) as other:
        assert not store.changed_by_others()
        stop(three, 0)
        try:
            assert eventually(lambda: other.compare_and_swap(KEY, None, FIRST), ignoring=NO_LEADER)
            eventually(store.changed_by_others, ignoring=NO_LEADER)
            next_endpoint, _ = store._members[0]
            assert next_endpoint != three.endpoints[0]  # else the read would wait for it
            assert store.read(KEY) == FIRST
        finally:
            restart(three, 0)


@pytest.mark.long
@needs_etcd
def test_a_node_returns_to_its_nearest_member(
    three: EtcdMembers, monkeypatch: pytest.MonkeyPatch
) -> None:
    def member_in_use() -> str:
        store.changed_by_others()
        return store._members[0][0]

    monkeypatch.setattr("otp.copies.etcd.RETURN_SECONDS", POLL_SECONDS)
    options = EtcdOptions(endpoints=three.endpoints, prefix=next(prefixes))
    with closing(open_records(options)) as store:
        three.kill(0)
        try:
            assert eventually(lambda: store.compare_and_swap(KEY, None, FIRST), ignoring=NO_LEADER)
            assert store._members[0][0] != three.endpoints[0]
        finally:
            three.start(0)

        eventually(lambda: member_in_use() == three.endpoints[0], ignoring=NO_LEADER)
        assert eventually(lambda: store.read(KEY), ignoring=NO_LEADER) == FIRST


@pytest.mark.long
@needs_etcd
def test_a_node_notices_that_most_members_are_gone(three: EtcdMembers) -> None:
    def fault() -> str:
        try:
            store.changed_by_others()
        except CoordinationError as error:
            return str(error)
        return ""

    with closing(open_records(EtcdOptions(endpoints=three.endpoints))) as store:
        assert not store.changed_by_others()
        three.kill(1)
        three.kill(2)
        try:
            assert "no leader" in eventually(fault)
        finally:
            three.start(1)
            three.start(2)
        eventually(lambda: not fault())


def test_a_change_that_arrives_together_with_the_start_of_the_watch_is_noticed() -> None:
    """The HTTP library then reads both from the socket at once."""
    changed = threading.Event()
    stop = threading.Event()

    class Member(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            revision = "6" if changed.is_set() else "5"
            header = {"cluster_id": "1", "revision": revision}
            if self.path.endswith("/watch"):
                changed.set()
                created = {"result": {"header": header, "created": True}}
                event = {"result": {"header": header, "events": [{}]}}
                self.answer(created, event)
                stop.wait()
            else:
                found = {"kvs": [{"mod_revision": revision}]} if changed.is_set() else {}
                self.answer({"header": header, "responses": [{"response_range": found}]})

        def answer(self, *lines: Any) -> None:
            """Sends lines in one packet, each as a chunk. A single one ends the answer."""
            chunks = [msgspec.json.encode(line) + b"\n" for line in lines]
            chunks += [b""] if len(lines) == 1 else []
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self.wfile.write(b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks))

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Member) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        options = EtcdOptions(endpoints=(f"http://127.0.0.1:{server.server_port}",))
        with closing(open_records(options)) as store:
            noticed = [store.changed_by_others() for _ in range(3)]
        stop.set()
        server.shutdown()
    assert changed.is_set() and any(noticed)


# ---------------------------------------------------------------- errors of etcd


@pytest.mark.parametrize(
    "answer",
    [
        '{"error":"etcdserver: no leader","message":"etcdserver: no leader","code":14}',
        '{"code":14, "message":"etcdserver: no leader"}',
    ],
    ids=["3.4", "3.6"],
)
def test_an_error_of_each_version_of_etcd_is_read(answer: str) -> None:
    class Refuse(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.send_response(503)
            self.send_header("Content-Length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer.encode())

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Refuse) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_port}"
        with closing(open_records(EtcdOptions(endpoints=(url,)))) as store:
            with pytest.raises(CoordinationError) as caught:
                store.read(KEY)
            server.shutdown()
    assert caught.value.problem == f"{url}: etcdserver: no leader"


@pytest.mark.parametrize(
    ("start", "reason"),
    [
        ("[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: ", "unable to get issuer"),
        ("[SSL: TLSV1_ALERT_UNKNOWN_CA] ", "tlsv1 alert unknown ca"),
        ("", "EOF occurred in violation of protocol"),
    ],
)
def test_the_reason_of_a_tls_error_is_whole(start: str, reason: str) -> None:
    cause = f"SSLError(SSLError(1, '{start}{reason} (_ssl.c:1006)'))"
    assert _reason(OSError(f"Pool(host='{'h' * 250}'): Max retries (Caused by {cause})")) == reason


def test_a_member_with_a_new_leader_is_asked_again(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def transaction(client: Etcd3Client, txn: dict[str, Any]) -> Any:
        asked.append(client.host)
        if len(asked) == 1:
            raise Etcd3Exception('{"code":14, "message":"etcdserver: leader changed"}')
        return {"header": {"cluster_id": "1", "revision": 1}, "responses": [{"response_range": {}}]}

    monkeypatch.setattr(Etcd3Client, "transaction", transaction)
    options = EtcdOptions(endpoints=("http://127.0.0.1", "http://localhost"))
    with closing(open_records(options)) as store:
        assert store.read(KEY) is None
    assert asked == ["127.0.0.1"] * 2


def test_a_member_that_does_not_reply_is_named_with_the_time() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        options = EtcdOptions(endpoints=(url,), request_timeout=0.05)
        with closing(open_records(options)) as store, pytest.raises(CoordinationError) as caught:
            store.read(KEY)
    assert caught.value.problem == f"{url}: no reply within 0.05 s"
    assert "slow" in caught.value.remedy


@pytest.fixture
def full(tmp_path: Path) -> Iterator[tuple[Records, ClusterNodes | None, str]]:
    """A store that etcd has filled up with versions of its nodes, the last one, and the error."""
    certificates.make(tmp_path, ["etcd", "node"], days=1, hosts=["127.0.0.1"])
    ca, cert, key = (str(tmp_path / name) for name in ("ca.pem", "node.pem", "node.key"))
    quota = ("--quota-backend-bytes", "1000000")
    with etcd_members(tmp_path / "data", certificates=tmp_path, options=quota) as members:
        (tmp_path / "etcd.yaml").write_text(f"advertise-client-urls: {members.endpoints[0]}\n")
        options = EtcdOptions(endpoints=members.endpoints, ca=ca, cert=cert, key=key)
        with closing(open_records(options)) as store:
            many = {str(number): "x" * 100 for number in range(1_000)}
            known = None
            with pytest.raises(CoordinationError) as caught:
                for version in range(100):
                    _, known = store.change_members(known, ClusterNodes(version, many))
            yield store, known, str(caught.value)


def needs_etcdctl(test: Any) -> Any:
    missing = shutil.which("etcdctl") is None or not installed()
    reason = "needs `etcd` and `etcdctl`: apt-get install etcd-server etcd-client"
    return pytest.mark.long(pytest.mark.skipif(missing, reason=reason)(test))


@needs_etcdctl
def test_an_etcd_that_allows_few_operations_gets_the_keys_one_by_one(tmp_path: Path) -> None:
    swaps = {f"log{number}": Swap(Stored(), FIRST) for number in range(10)}
    with (
        etcd_members(tmp_path, options=("--max-txn-ops", "8")) as members,
        closing(open_records(EtcdOptions(endpoints=members.endpoints))) as store,
    ):
        outcome = store.transact(Transaction(reads=["other"], swaps=swaps))
        assert outcome.swapped == {*swaps}
        assert outcome.found["other"].record is None
        assert store.read("log9") == FIRST


def commands_of(section: str) -> list[str]:
    """Returns the blocks of commands for etcd in a section of the guide."""
    text = GUIDE.read_text().partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```bash\n([^`]*etcdctl [^`]*)^```$", text, re.MULTILINE)


def run_commands(commands: str, folder: Path, **changes: str) -> None:
    """Runs commands for one machine, whose files of etcd are in this folder."""
    for old, new in {"/etc/etcd": str(folder), **changes}.items():
        assert old in commands
        commands = commands.replace(old, new)
    without_systemd = "systemctl() { :; }; chown() { :; }\n"
    subprocess.run(["bash", "-ec", without_systemd + commands], check=True, capture_output=True)


@pytest.mark.long
@needs_etcd
def test_a_full_etcd_says_what_to_do(full: tuple[Any, ClusterNodes, str]) -> None:
    store, known, error = full
    says = "record store etcd: its database is full, so it refuses changes; compact and defragment"
    assert error.startswith(says)
    assert "may have been saved" not in error
    with pytest.raises(CoordinationError, match=says):
        store.check_writable()
    assert store.changes(0).members == known
    assert store.transact(Transaction([KEY], is_far=True)).found == {KEY: Stored()}


@needs_etcdctl
def test_the_commands_of_the_guide_make_room_in_etcd(
    full: tuple[Records, ClusterNodes, str], tmp_path: Path
) -> None:
    store, known, _ = full
    (commands,) = commands_of("When etcd is full")
    run_commands(commands, tmp_path)
    assert store.changes(0).members == known
    assert store.change_members(known, ClusterNodes(101, {}))[0]


@needs_etcdctl
def test_the_commands_of_the_guide_start_a_new_etcd_with_two_of_four_members(
    tmp_path: Path,
) -> None:
    certificates.make(tmp_path, ["etcd", "node"], days=1, hosts=["127.0.0.1"])
    ca, cert, key = (str(tmp_path / name) for name in ("ca.pem", "node.pem", "node.key"))
    save, start = commands_of("When two data centres never return")
    snapshot = {"/root/ballot.db": str(tmp_path / "ballot.db")}
    file = tmp_path / "etcd.yaml"
    with etcd_members(tmp_path / "old", 4, certificates=tmp_path) as old:
        options = EtcdOptions(endpoints=old.endpoints, ca=ca, cert=cert, key=key)
        with closing(open_records(options)) as store:
            put(store, FIRST, ACTIVE)
        old.kill(0)
        old.kill(2)
        file.write_text(f"advertise-client-urls: {old.endpoints[1]}\n")
        run_commands(save, tmp_path, **snapshot)
    port = ports_in_a_row(6)
    peers = [f"http://127.0.0.1:{port + 3 + number}" for number in range(3)]
    line = re.search("^members=.*$", start, re.MULTILINE)
    assert line is not None
    members = "members=" + ",".join(f"{number}={url}" for number, url in enumerate(peers))
    for number, url in enumerate(peers):
        file.write_text(f"name: {number}\ninitial-advertise-peer-urls: {url}\n")
        folder = {"/var/lib/etcd/ballot": str(tmp_path / "new" / str(number))}
        run_commands(start, tmp_path, **{line[0]: members}, **folder, **snapshot)
    with etcd_members(tmp_path / "new", 3, certificates=tmp_path, first_port=port) as new:
        options = msgspec.structs.replace(options, endpoints=new.endpoints)
        new.kill(0)
        with closing(open_records(options)) as store:
            assert eventually(lambda: store.read(KEY), ignoring=NO_LEADER) == ACTIVE
            assert store.compare_and_swap(KEY, ACTIVE, MOVING)[0]


# ---------------------------------------------------------------- options and connections


@pytest.mark.long
@needs_etcd
def test_members_and_nodes_show_certificates(tmp_path: Path) -> None:
    hosts = ["127.0.0.1"]
    certificates.make(tmp_path, ["etcd", "MI-A-1"], days=1, hosts=hosts)
    ca, cert, key = (str(tmp_path / name) for name in ("ca.pem", "MI-A-1.pem", "MI-A-1.key"))
    with etcd_members(tmp_path / "data", certificates=tmp_path) as members:
        trusted = EtcdOptions(endpoints=members.endpoints, ca=ca, cert=cert, key=key)
        with closing(open_records(trusted)) as store:
            put(store, FIRST)
        for options, problem in (
            (EtcdOptions(endpoints=members.endpoints, ca=ca), r"SSL|alert|EOF|reset"),
            (EtcdOptions(endpoints=members.endpoints), "unable to get local issuer certificate"),
            (EtcdOptions(endpoints=members.endpoints, ca="/no/ca.pem"), "/no/ca.pem"),
        ):
            store = open_records(options)
            with closing(store), pytest.raises(CoordinationError, match=problem):
                store.read(KEY)


@pytest.mark.long
@needs_etcd
def test_a_proxy_of_the_environment_is_not_used(
    options: EtcdOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    with closing(open_records(options)) as store:
        put(store, FIRST)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"endpoints": ()}, "endpoints: list at least one"),
        ({"endpoints": ("etcd:2379",)}, "'etcd:2379': expected https://HOST:PORT"),
        ({"endpoints": ("https://etcd:port",)}, "expected https://HOST:PORT"),
        ({"endpoints": ("http://etcd:2379",)}, "http is not encrypted; use https"),
        ({"cert": "a.pem"}, "cert and key"),
        ({"prefix": "/"}, "prefix"),
        ({"request_timeout": 0}, "more than 0 seconds"),
    ],
)
def test_options_that_cannot_work_say_why(options: dict[str, Any], problem: str) -> None:
    (found,) = EtcdOptions(**{"endpoints": ("http://127.0.0.1:2379",), **options}).problems()
    assert problem in found


@pytest.mark.long
def test_only_a_store_in_etcd_loads_its_client(tmp_path: Path) -> None:
    program = (
        "import sys; from otp.copies.coordination import open_records;"
        "open_records(sys.argv[1], allow_tmpfs=True).close();"
        "print(*{'requests', 'etcd3gw'} & {*sys.modules})"
    )
    command = [sys.executable, "-c", program, str(tmp_path / "records.sqlite")]
    assert subprocess.run(command, capture_output=True, check=True, text=True).stdout == "\n"
