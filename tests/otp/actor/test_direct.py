"""Handles with `direct=True`, of clients and of workers."""

from __future__ import annotations

import os
import signal
import threading

import pytest

import otp
from otp.core.protocol.direct_calls import CALL_BYTES_MAX
from otp.telemetry import health
from otp.testing import eventually
from otp.worker.lanes import DIRECT_LANES_MAX
from tests.otp.actor import direct_actors as does
from tests.otp.actor.direct_actors import (
    AsyncBook,
    Book,
    Counted,
    Head,
    Middle,
    Partner,
    Relay,
    Tail,
    over_lane,
)
from tests.support.errors import raises
from tests.support.forks import forks_with_threads
from tests.system.help import freeze, open_files, restart_mailroom, row

SECONDS_MAX = 60
MIB = 1024 * 1024


def direct(node, to="book", cls=Book, timeout=SECONDS_MAX):
    return node.ref(cls, to, direct=True, timeout=timeout)


def plain(node, to="book", cls=Book):
    return node.ref(cls, to, timeout=SECONDS_MAX)


def tree(*children):
    return otp.Supervisor("root", children=list(children), max_restarts=100)


@pytest.fixture(scope="module")
def call_path():
    """Async actors and the differential test cover lanes without the short path."""
    return "short"


@pytest.fixture
def node(on_shared_node):
    return on_shared_node(tree(otp.ChildSpec("book", Book), otp.ChildSpec("relay", Relay)))


@pytest.fixture(params=["client", pytest.param("worker", marks=pytest.mark.long)])
def run(request, node):
    """Runs a function with a direct handle, in the client or in a worker."""

    def run(function, *args, to="book"):
        if request.param == "client":
            return function(direct(node, to), *args)
        return plain(node, "relay", Relay).run(function, to, *args)

    return run


def test_direct_calls_take_a_lane_and_stay_behind_the_casts_of_their_caller(run):
    assert run(does.count_to, 100) == [*range(100)]


@pytest.mark.long
def test_errors_streams_and_long_arguments_work_as_without_direct(node):
    book = over_lane(direct(node))
    with raises(KeyError, "no"):
        book.refuse()
    assert [*book.items()] == [0, 1, 2]
    for size in (10, CALL_BYTES_MAX + 1, 5 * MIB):
        value, usual = Counted(size), Counted(size)
        assert over_lane(book).length(value) == plain(node).length(usual) == size
        assert value.pickles == usual.pickles
        assert over_lane(book).zeros(size) == bytes(size)
    assert does.routes(plain(node)) == {"mailroom"}


@pytest.mark.long
def test_pools_and_keys_take_the_mailroom(start):
    node = start(otp.Pool("pool", Book, size=1), otp.PerKey("keys", Book))
    for to in ("pool", "pool/0", otp.Via("keys", "ada")):
        assert does.routes(direct(node, to)) == {"mailroom"}


@pytest.mark.long
def test_a_node_without_leases_carries_all_calls(node, monkeypatch):
    monkeypatch.setattr("otp.worker.direct.MAILROOM", ":unknown")
    assert does.routes(direct(node)) == {"mailroom"}


@pytest.mark.long
@pytest.mark.parametrize("how", ["kill", "stop", "exit"])
def test_a_call_that_ends_its_actor_runs_once_and_gets_the_usual_reason(node, run, gate, how):
    with raises(otp.ServerDown) as usual:
        plain(node).end(gate.another("usual"), how)
    assert run(does.end, gate, how) == usual.value.reason
    assert run(does.first_lane)
    assert len(gate.arrived()) == 1


@pytest.mark.long
@pytest.mark.parametrize("by_kill", [False, True])
def test_the_next_call_after_a_restart_reaches_the_new_process(node, run, gate, threads, by_kill):
    answer = threads.submit(run, does.pid_after, gate)
    gate.arrived()
    with node.expect(otp.ChildStarted, "root/book"):
        node.kill("book") if by_kill else node.restart("book")
    gate.open()
    assert answer.result(SECONDS_MAX) == plain(node).pid()


@pytest.mark.long
@pytest.mark.parametrize("cls", [Book, AsyncBook])
def test_no_call_fails_or_runs_twice_during_restarts(start, threads, gate, cls):
    node = start(otp.ChildSpec("book", cls))
    stop = threading.Event()

    def call(counter):
        book, calls = over_lane(direct(node)), 0
        counter.open()
        while not stop.is_set():
            book.block(counter)
            calls += 1
        return calls

    counters = [gate.another(name) for name in "ab"]
    callers = [threads.submit(call, counter) for counter in counters]
    try:
        for _ in range(2):
            eventually(lambda: plain(node).lanes() == 2, within=SECONDS_MAX)
            node.restart("book")
    finally:
        stop.set()
    calls = [caller.result(SECONDS_MAX) for caller in callers]
    assert calls == [len(counter.arrived()) for counter in counters]


@pytest.mark.long
def test_a_call_that_has_timed_out_in_a_lane_does_not_begin_later(node):
    with otp.Client(f"{node.run_dir}/mailroom.sock") as client:
        over_lane(direct(client))
        # On a busy machine the lease may end first, and the call would take the mailroom.
        client._local.leases._routes["book"].until += SECONDS_MAX
        pid = freeze(node, "book")
        with raises(otp.CallTimeout, seconds=0.2):
            direct(client, timeout=0.2).note("late")
        os.kill(pid, signal.SIGCONT)
        assert direct(client).read() == []


@pytest.fixture
def chained(otp_start, tmp_path):
    (tmp_path / "app.py").touch()
    head = otp.ChildSpec("head", Head, shutdown=2 * SECONDS_MAX)
    others = otp.ChildSpec("middle", Middle), otp.ChildSpec("tail", Tail)
    node = otp_start(tree(head, *others), release=str(tmp_path))
    (tmp_path / "app.py").write_text("VERSION = 2")
    return node


def begin_drain(node, threads):
    """Deploys to "head". Returns the future of that."""
    restart = threads.submit(node.deploy, force=True)

    def is_draining():
        assert not restart.done(), restart.result()
        return row(node, "root/head").status == "stopping"

    eventually(is_draining, within=SECONDS_MAX)
    return restart


@pytest.mark.long
def test_a_drain_lets_a_callback_through_a_chain_of_direct_calls_pass(chained, gate, threads):
    node = chained
    old = plain(node, "head", Head).pid()
    chain = threads.submit(plain(node, "head", Head).begin, gate)
    gate.arrived()
    restart = begin_drain(node, threads)
    gate.open()
    assert chain.result(SECONDS_MAX / 2) == old
    restart.result(SECONDS_MAX)
    assert plain(node, "head", Head).pid() != old


@pytest.mark.long
def test_a_draining_actor_gets_the_result_that_a_direct_call_waits_for(chained, gate, threads):
    node = chained
    pid = node.whereis("head")
    answer = threads.submit(lambda: over_lane(direct(node, "head", Head)).await_result(gate))
    gate.arrived()
    restart = begin_drain(node, threads)
    plain(node, pid, Head).deliver.cast(7)
    assert answer.result(SECONDS_MAX / 2) == 7
    restart.result(SECONDS_MAX)


@pytest.mark.long
def test_an_actor_closes_idle_lanes_and_the_handle_goes_on(node, run):
    assert run(does.first_lane)
    eventually(lambda: plain(node).lanes() == 0, within=SECONDS_MAX)
    assert run(does.first_lane)


@pytest.mark.long
@forks_with_threads
def test_a_lane_closes_with_its_thread_and_in_a_fork(node):
    def open_lanes():
        return {lane for lane in node.client._direct_lanes if lane.frames.fileno() >= 0}

    before = open_lanes()  # those of earlier tests may close at any time
    thread = threading.Thread(target=over_lane, args=(direct(node),))
    thread.start()
    thread.join()
    eventually(lambda: open_lanes() <= before, within=SECONDS_MAX)
    book = over_lane(direct(node))
    if (child := os.fork()) == 0:
        code = 1
        try:
            code = len(open_lanes()) or not over_lane(book)
        finally:
            os._exit(code)
    assert os.waitpid(child, 0)[1] == 0
    assert over_lane(book).read() == []


@pytest.mark.long
def test_closing_a_client_ends_its_direct_call(node, gate, threads):
    with otp.Client(f"{node.run_dir}/mailroom.sock") as client:
        answer = threads.submit(does.block, direct(client), gate)
        gate.arrived()
    with raises(otp.Disconnected):
        answer.result(SECONDS_MAX)


@pytest.mark.long
def test_a_call_on_a_lane_survives_a_crash_of_the_mailroom(otp_start, gate, threads):
    node = otp_start(tree(otp.ChildSpec("book", Book)))
    answer = threads.submit(does.block_on_a_lane, direct(node), gate)
    gate.arrived()
    restart_mailroom(node)
    gate.open()
    answer.result(SECONDS_MAX)
    assert len(gate.arrived()) == 1


@pytest.mark.long
def test_callers_beyond_the_limit_of_lanes_take_the_mailroom(node):
    pid = plain(node).pid()
    files = open_files(pid)
    clients = [otp.Client(f"{node.run_dir}/mailroom.sock") for _ in range(DIRECT_LANES_MAX + 8)]
    try:
        for client in clients:
            assert [direct(client).pid() for _ in range(4)] == [pid] * 4
        assert 0 < plain(node).lanes() <= DIRECT_LANES_MAX
    finally:
        for client in clients:
            client.close()
    eventually(lambda: open_files(pid) <= files + 1, within=SECONDS_MAX)


@pytest.mark.long
def test_message_max_applies_and_a_new_mailroom_gives_new_leases(otp_start):
    node = otp_start(tree(otp.ChildSpec("book", Book)), message_max="4M")
    book = direct(node)
    with raises(ValueError, "message_max"):
        over_lane(book).zeros(5 * MIB)
    with raises(ValueError, "message_max"):
        over_lane(book).length(bytes(5 * MIB))
    restart_mailroom(node)
    assert does.count_to(book, 10) == [*range(10)]


@pytest.mark.long
def test_a_worker_is_stuck_only_if_its_direct_caller_has_given_up(
    otp_start, gate, threads, monkeypatch
):
    monkeypatch.setattr(health, "STUCK_SECONDS", 0)
    node = otp_start(tree(otp.ChildSpec("awaited", Book), otp.ChildSpec("stuck", Book)))

    def warned():
        return {one.path for one in node.status().warnings if one.kind == "stuck_worker"}

    threads.submit(does.block, direct(node, "awaited"), gate)
    gate.arrived()
    with raises(otp.CallTimeout):
        node.ref(Book, "awaited", timeout=0.05).pid()
    over_lane(direct(node, "stuck"))
    with raises(otp.CallTimeout):
        direct(node, "stuck", timeout=4).block(gate)
    eventually(lambda: warned() == {"root/stuck"}, within=SECONDS_MAX)
    gate.open()
    eventually(lambda: not warned(), within=SECONDS_MAX)


@pytest.mark.long
def test_a_direct_call_stays_behind_a_reply_to_the_same_actor(on_shared_node):
    node = on_shared_node(tree(otp.ChildSpec("a", Partner), otp.ChildSpec("b", Partner)))
    a, b = plain(node, "a", Partner), plain(node, "b", Partner)
    a.meet("b")
    eventually(lambda: a.route_to_other() == "lane", within=SECONDS_MAX)  # we get replies, too
    b.ask("a")
    assert a.route_to_other() == "mailroom"


def test_an_asyncio_handle_refuses_direct():
    with raises(TypeError, "direct", "blocking"):
        otp.AsyncClient("unused").ref(Book, "book", direct=True)
