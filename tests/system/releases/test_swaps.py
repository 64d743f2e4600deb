"""Messages and state while workers are replaced. Plain requests are used, since handles retry."""

import contextlib
import itertools
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

import otp
from otp.core.requests import CancelUpdate, WatchUpdate
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases import swapped
from tests.system.releases.swapped import Add, Log, Plain, Read, Server

VERSIONS = itertools.count(1)
NO_TAKE_OVER = "\nLog.on_take_over = lambda self, state: 1 / 0\n"
NO_HAND_OVER = "\nLog.on_hand_over = lambda self: 1 / 0\n"
FIRST = {"order": "start_first"}


def write(project, more=""):
    project.code(next(VERSIONS), Path(swapped.__file__).read_text() + more)


def child(id, cls="Log", **fields):
    return {"id": id, "start": f"shop:{cls}", "shutdown": PATIENCE_SECONDS, **fields}


def run(project, *children):
    write(project)
    return project.run(*children, max_restarts=10)


def begin(project, more="", **fields):
    write(project, more)
    return project.begin(**fields)


def finish(project, info, state="done"):
    info = project.wait(info)
    assert info.state == state, info.problem
    return info


def reach(project, info, phase):
    while info.phase != phase:
        assert not info.has_ended, info.problem
        info = project.ask(WatchUpdate(info.id, info.version))
    return info


@contextlib.contextmanager
def paused(project, name):
    """Yields a function that returns the pid of the worker at this `pause`."""
    file = project.folder / name
    file.touch()
    try:
        yield lambda: int(eventually(file.read_text, within=PATIENCE_SECONDS))
    finally:
        file.unlink()


@contextlib.contextmanager
def load(node, targets):
    """Sends numbered casts and calls to each target. Yields their counts, by sender."""
    over = threading.Event()
    sent = {}

    def send(who, to):
        for n in itertools.count(0, 2):
            [address] = to() if callable(to) else [to]
            node.cast(address, Add(who, n))
            node.call(address, Add(who, n + 1), timeout=PATIENCE_SECONDS)
            sent[who] = n + 2
            if over.wait(0.005):
                return

    with ThreadPoolExecutor(len(targets)) as threads:
        senders = [threads.submit(send, *target) for target in targets.items()]
        try:
            eventually(lambda: len(sent) == len(targets), within=PATIENCE_SECONDS)
            yield sent
        finally:
            over.set()
            for sender in senders:
                sender.result()


@pytest.mark.long
def test_no_message_is_lost_or_reordered_by_any_route(project):
    node = run(
        project,
        child("server", "Server"),
        child("log", name="named", args={"group": "all"}),
        child("async", "AsyncLog"),
        child("pool", pool={"size": 2, "hash_by": "who"}),
        child("single", pool={"size": 1}),
        child("rooms", per_key={}),
        {"id": "many", "strategy": "simple_one_for_one", "children": [child("one")]},
    )
    node.start_dynamic("many", "x")
    targets = {to: to for to in ("server", "log", "named@shop", "async", "single", "many/x")}
    targets |= {key: otp.Via("rooms", key) for key in "abc"}
    targets |= {"p": "pool", "q": "pool", "key": otp.Via("logs", "all")}
    with load(node, {**targets, "group": lambda: node.pg.members("all")}) as sent:
        assert not finish(project, begin(project)).deploy.warnings
        failed = finish(project, begin(project, NO_TAKE_OVER), "failed")
        assert "ZeroDivisionError" in failed.problem
        assert project.rollback().state == "done"
    for who, to in {**targets, "group": "log"}.items():
        assert node.call(to, Read(who)) == list(range(sent[who])), who


@pytest.mark.long
def test_a_lane_moves_to_the_successor(project):
    node = run(project, child("server", "Server"))
    with node.lane("server") as lane:
        over_lane = SimpleNamespace(
            cast=lambda to, message: lane.cast(message),
            call=lambda to, request, timeout: lane.call(request, timeout=timeout),
        )
        with load(over_lane, {"me": "server"}) as sent:
            assert not finish(project, begin(project)).deploy.warnings
            finish(project, begin(project, "\nServer.__init__ = lambda self: 1 / 0\n"), "failed")
        assert lane.call(Read("me")) == list(range(sent["me"]))


@pytest.mark.long
def test_keys_and_dynamic_children_get_their_state_back(project):
    many = {"id": "many", "strategy": "simple_one_for_one", "children": [child("one", "Server")]}
    node = run(project, child("rooms", per_key={}), many)
    node.start_dynamic("many", "x")
    addresses = ["many/x", *(otp.Via("rooms", str(n)) for n in range(10))]
    for n, to in enumerate(addresses):
        node.call(to, Add("me", n))
    for broken in (NO_TAKE_OVER, "\nServer.__init__ = lambda self: 1 / 0\n"):
        finish(project, begin(project, broken), "failed")
        assert [node.call(to, Read("me")) for to in addresses] == [[n] for n in range(11)]


@pytest.mark.long
def test_the_node_keeps_no_state_after_handing_it_over(project):
    node = run(project, child("log"))
    size = node.ref(Log, "log").grow(60_000_000)
    process = psutil.Process(node.processes()[0].pid)
    before = process.memory_info().rss
    finish(project, begin(project))
    assert node.ref(Log, "log").grow(0) == size
    assert process.memory_info().rss - before < size / 4


@pytest.mark.long
def test_a_large_state_arrives_and_a_discarded_one_is_a_warning(project):
    log = run(project, child("log")).ref(Log, "log")
    log.grow(3_000_000)
    finish(project, begin(project))
    assert log.grow(0) == 3_000_000
    log.spoil()
    for more, why in [
        (NO_HAND_OVER, "cannot be pickled"),
        ("", "on_hand_over raised ZeroDivisionError"),
        ("\ndel Log.on_take_over\n", "does not define both"),
    ]:
        [warning] = finish(project, begin(project, more, discard_state=True)).deploy.warnings
        assert why in warning
        assert log.grow(1) == 1


@pytest.mark.long
def test_a_draining_actor_finishes_its_callbacks_and_streams(project):
    node = run(project, child("async", "AsyncLog"), child("plain", "Plain"))
    old = node.call("async", Add("me", 0))
    stream = node.ref(Plain, "plain").count()
    assert next(stream) == 0
    with ThreadPoolExecutor(1) as threads:
        with paused(project, "work") as arrived:
            call = threads.submit(project.actor("async").there_and_back)
            arrived()
            info = reach(project, begin(project), "stopping")
        assert call.result() == old
    while info.child != "shop/plain":
        info = project.ask(WatchUpdate(info.id, info.version))
    assert list(stream) == [1, 2]
    assert not finish(project, info).deploy.warnings


@pytest.mark.long
def test_a_stream_that_outlasts_shutdown_is_cut_with_a_warning(project):
    node = run(project, child("plain", "Plain", shutdown=0.5))
    stream = node.ref(Plain, "plain").count()
    next(stream)
    [warning] = finish(project, begin(project)).deploy.warnings
    assert "shutdown" in warning
    with pytest.raises(otp.ServerDown):
        next(stream)


@pytest.mark.long
def test_with_start_first_a_stream_goes_on_beside_the_new_process(project):
    node = run(
        project,
        child("plain", "Plain", update=FIRST, name="named", args={"group": "all"}),
        child("pool", "Plain", update=FIRST, pool={"size": 1}),
    )
    plain = project.actor("plain")
    old = plain.pid()
    in_pool = project.actor("pool").pid()
    stream = node.ref(Plain, "plain").count()
    next(stream)
    finish(project, begin(project, "\nPlain.__init__ = lambda self, group='': 1 / 0\n"), "failed")
    assert plain.pid() == old
    info = reach(project, begin(project), "stopping the old one")
    eventually(lambda: plain.pid() != old)
    assert project.actor("named").pid() == project.actor("logs", "all").pid() == plain.pid()
    assert node.pg.members("all") == [node.whereis("plain")]
    assert list(stream) == [1, 2]
    assert not finish(project, info).deploy.warnings
    assert project.actor("logs", "all").pid() == plain.pid()
    assert project.actor("pool").pid() != in_pool


@pytest.mark.long
def test_a_hold_ends_after_any_kill_or_cancellation(project):
    node = run(project, child("log"))
    log = project.actor("log")

    def kill_mailroom():
        def pid():
            return next((p.pid for p in node.processes() if p.path.endswith("mailroom")), None)

        os.kill(old := pid(), signal.SIGKILL)
        eventually(lambda: pid() not in (old, None, 0))
        eventually(lambda: node.whereis("log"), ignoring=(otp.Disconnected,))

    for place, victim in itertools.product(
        ("work", "hand_over", "take_over"), ("worker", "mailroom", "update")
    ):
        who = f"{place} {victim}"
        log.add(who=who, n=0)
        with paused(project, place) as arrived:
            node.ref(Log, "log").work.cast()
            info = begin(project)
            pid = arrived()
            if place == "work":
                reach(project, info, "stopping")
            if victim == "mailroom":
                kill_mailroom()
            node.cast("log", Add(who, 1))
            node.whereis("log")  # the mailroom has the cast now
            if victim == "worker":
                os.kill(pid, signal.SIGKILL)
            elif victim == "update":
                project.ask(CancelUpdate(info.id))
        project.wait(info)
        is_lost = victim == "worker" and place != "take_over"
        assert log.read(who=who) == ([1] if is_lost else [0, 1]), who


class SlowToStop(Server):
    def __init__(self, gate):
        super().__init__()
        self.gate = gate

    def terminate(self, reason):
        self.gate.wait()


@pytest.mark.long
def test_a_restart_holds_messages_but_clears_the_state(otp_start, gate):
    spec = otp.ChildSpec("server", SlowToStop, args={"gate": gate}, shutdown=PATIENCE_SECONDS)
    node = otp_start(otp.Supervisor("root", children=[spec]))
    node.call("server", Add("me", 0))

    def send():
        node.cast("server", Add("me", 1))
        node.whereis("server")
        gate.open()

    with gate.on_arrival(send):
        node.restart("server")
    assert node.call("server", Read("me")) == [1]


def test_the_hooks_count_only_as_a_pair_and_exclude_start_first():
    def check(cls):
        spec = otp.ChildSpec("one", cls, update=otp.UpdateOptions(order="start_first"))
        otp.check(otp.Supervisor("root", children=[spec]))

    assert "on_hand_over" in Plain._otp_methods()
    assert "on_hand_over" not in Log._otp_methods()
    check(Plain)
    with pytest.raises(otp.SpecError, match="on_hand_over"):
        check(Log)
