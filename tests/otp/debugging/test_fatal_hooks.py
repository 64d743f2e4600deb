"""A `sys.excepthook` that ends its process gets each failure once, and keeps no shard down."""

import signal
from functools import partial
from unittest.mock import Mock

import pytest

import otp
from otp.durable.deferred_sender import DeferredSender
from otp.durable.local_copy import RunningCopy
from otp.durable.reporter import BURST_REPORTS, BURST_SECONDS, HeldReport, Reporter
from otp.durable.rows import Later
from otp.durable.shard import Shard
from otp.durable.state.attempt import Attempt
from otp.testing import eventually
from tests.otp.debugging.fatal_hooks import Mailer, Order
from tests.otp.debugging.test_unseen_failures import notes
from tests.otp.durable.accounts import bank
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes

long = pytest.mark.long


@pytest.fixture
def start(otp_start, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))
    return partial(otp_start, setup=f"{Order.__module__}:setup")


def one_order(start, folder):
    node = start(bank(folder / "d", Order, otp.ChildSpec("mailer", Mailer), shards=1))
    return node.ref(Order, "accounts", key="7", timeout=WAIT_SECONDS)


def assert_reported_once(order, texts, runs=1):
    def is_done():
        order.ping()  # raises if a call is blamed for an exit
        return all(notes("events")[text] and notes("runs")[text] >= runs for text in texts)

    eventually(is_done, within=WAIT_SECONDS)
    order.ping()
    assert notes("events") == dict.fromkeys(texts, 1)


def test_a_failed_timer_runs_once(start, tmp_path):
    order = one_order(start, tmp_path)
    order.plan("timer", False, ["a"])
    assert_reported_once(order, "a")
    assert notes("runs") == {"a": 1}


@long
@pytest.mark.parametrize("retry", [False, True])
@pytest.mark.parametrize("kind", ["timer", "key", "actor"])
def test_calls_that_fail_together_are_all_reported(start, tmp_path, kind, retry):
    order = one_order(start, tmp_path)
    texts = "a" if retry and kind == "actor" else "abcd"
    order.plan(kind, retry, [*texts])
    assert_reported_once(order, texts, runs=4 if retry else 1)
    if kind != "actor":
        assert notes("contexts") == {f"{text} {text} ['fail'] True": 1 for text in texts}
        assert retry or notes("runs") == notes("events")


@long
def test_failed_casts_run_once(start, tmp_path):
    order = one_order(start, tmp_path)
    for text in "abc":
        order.fail.cast(text)
    assert_reported_once(order, "abc")
    assert notes("runs") == notes("events")


@long
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_hook_may_send_a_signal(start, tmp_path, monkeypatch, number):
    monkeypatch.setenv("HOOK_SIGNAL", str(number))
    order = one_order(start, tmp_path)
    order.plan("timer", True, [*"abc"])
    assert_reported_once(order, "abc", runs=4)


@long
def test_a_call_that_cannot_run_ends_the_front_once(start, tmp_path):
    order = one_order(start, tmp_path)
    order.plan_unknown()
    eventually(lambda: notes("events"), within=WAIT_SECONDS)
    eventually(lambda: not order.ping(), within=WAIT_SECONDS, ignoring=(otp.ServerDown,))
    order.plan("timer", True, ["a"])  # the restarted shard repeats both calls together
    eventually(lambda: notes("runs")["a"] >= 4, within=WAIT_SECONDS)
    assert notes("events") == {"Undecodable": 1, "a": 1}


@long
@pytest.mark.parametrize("retry", [False, True])
def test_the_next_writer_does_not_report_again(start, tmp_path, retry):
    nodes = Nodes(start, tmp_path, cls=Order).start("abc")
    nodes.complete()
    nodes.ref("a").plan("timer", retry, [*"xyz"])
    assert_reported_once(nodes.ref("b"), "xyz")
    nodes.complete()
    nodes.kill(nodes.writer())
    runs = max(notes("runs").values()) + 2 if retry else 1
    assert_reported_once(nodes.ref(min(nodes.running)), "xyz", runs)
    assert retry or notes("runs") == notes("events")


@long
def test_a_hook_that_has_returned_excuses_no_crash(start, tmp_path):
    order = one_order(start, tmp_path)
    order.fail.cast("harmless")
    eventually(lambda: notes("events"), within=WAIT_SECONDS)
    with pytest.raises(otp.ServerDown):
        order.crash()
    assert notes("runs")["crash"] == 2


@long
@pytest.mark.parametrize("kind", ["timer", "key", "actor"])
def test_an_exit_in_a_burst_doubles_no_report(start, tmp_path, kind):
    order = one_order(start, tmp_path)
    texts = [f"harmless {n}" for n in range(4 * BURST_REPORTS)]
    texts.insert(3 * BURST_REPORTS, "fatal")
    order.plan(kind, False, texts)
    assert_reported_once(order, texts)


@pytest.fixture
def events(monkeypatch):
    events = []
    monkeypatch.setattr("sys.excepthook", lambda _, error, __: events.append(error))
    return events


def held_report():
    server = Mock(path="orders/0", call=Mock(return_value=[]))
    return HeldReport(Reporter(server), Mock(other_members=[]))


def test_a_burst_does_not_wait_for_a_commit_per_failure(events, monkeypatch):
    clock = Mock(return_value=0.0)
    monkeypatch.setattr("otp.durable.reporter.time", Mock(monotonic=clock))
    report = held_report()

    def waits():
        report.hold(ValueError(), "")
        is_waiting = report.is_waiting
        report.release()
        return is_waiting

    assert sum(waits() for _ in range(30)) == BURST_REPORTS
    assert len(events) == 30
    clock.return_value = BURST_SECONDS
    assert waits()


def test_a_shard_that_ends_reports_the_failures_behind_a_held_one(events):
    report = held_report()
    copy = Mock(call_ended=Mock(return_value=0))
    sender = DeferredSender(Mock(), copy, Mock(shards={}), "orders", 1, report)
    for id in "abc":
        later = Later("7", id, 0.0, "mailer", b"", 5.0)
        sender._later_ended(Mock(request=later, attempt=Attempt(ValueError(id), has_raised=True)))
    sender.save_failures()
    assert not events
    Shard.terminate(Mock(_local=Mock(RunningCopy, sender=sender), _held_report=report), None)
    assert [str(error) for error in events] == [*"abc"]
