"""Sessions with real lease holders and a `records_file`, but without nodes."""

import os
import signal
import sqlite3
import sys
import time
from contextlib import closing
from types import SimpleNamespace
from unittest import mock

import pytest

from otp.cluster import lease_holder
from otp.cluster.board import Board, Claim, Member
from otp.cluster.messages import Setup
from otp.cluster.session import Session
from otp.copies.records import CoordinationError
from otp.core.loop.reactor import Reactor
from otp.core.protocol.frames import NodeConfig
from otp.core.system.kill_switch import KillSwitch
from otp.core.tree import ClusterConfig

pytestmark = pytest.mark.long
NEVER = 3000.0
"""A lease so long that no renewal happens during a test."""


class Candidate:
    """Wants one singleton, and records the other events."""

    def __init__(self, config, reactor):
        self.holds = {}
        self.events = []
        self.session = Session(config, reactor, self)
        self.switch = KillSwitch()
        self.session.start(self.switch)
        self.pid = self.session.pid

    def claim(self):
        return Claim(wants={"beat": 1}, holds=self.holds)

    def board_received(self, board):
        if self.session.id in board.members:
            self.holds = board.members[self.session.id].holds

    def problem_changed(self, text):
        self.events.append(text)

    def hindrance_changed(self, text):
        pass

    def deadline_near(self, seconds_left):
        self.events.append("near")

    def lease_renewed(self):
        self.events.append("renewed")

    def lease_lost(self, reason):
        self.holds = {}
        self.events.append(reason)


class Candidates:
    def __init__(self, folder):
        self.path = folder / "records"
        self.reactor = Reactor()
        self.started = []

    def start(self, name, lease):
        config = NodeConfig(
            name=name,
            run_dir="",
            root=SimpleNamespace(id="shop"),
            authkey=b"",
            peers={"a": ""},
            cluster=ClusterConfig(records_file=str(self.path), lease=lease),
        )
        candidate = Candidate(config, self.reactor)
        self.started.append(candidate)
        self.run_until(lambda: candidate.session.board.version or candidate.events)
        return candidate

    def run_until(self, condition):
        end = time.monotonic() + 60
        while not condition():
            assert time.monotonic() < end, [candidate.events for candidate in self.started]
            self.reactor.after(0.1, lambda: None)
            self.reactor.run_once()

    def close(self):
        for candidate in self.started:
            candidate.session.close(is_reaped=False)
            candidate.switch.close()
            os.waitpid(candidate.pid, 0)  # no lease holder outlives its node
        self.reactor.close()


@pytest.fixture
def candidates(tmp_path):
    with closing(Candidates(tmp_path)) as candidates:
        yield candidates


def test_a_standby_takes_over_without_waiting_for_its_renewal(candidates):
    first = candidates.start("a", NEVER)
    second = candidates.start("b", NEVER)
    assert (first.holds, second.holds) == ({"beat": 1}, {})
    first.session.close(is_reaped=True)
    candidates.run_until(lambda: second.holds)
    assert second.events == []


def test_a_locked_store_ends_the_session_after_a_warning(candidates):
    candidate = candidates.start("a", 2.0)
    with closing(sqlite3.connect(candidates.path)) as db:
        db.execute("BEGIN IMMEDIATE")
        candidates.run_until(lambda: not candidate.holds)
    assert candidate.events[-2:] == ["near", "it was not renewed for 1.6 s"]
    assert os.waitid(os.P_PID, candidate.pid, os.WEXITED | os.WNOWAIT).si_status == signal.SIGKILL


def test_an_outage_is_reported_once_and_a_deleted_file_ends_the_session(candidates, tmp_path):
    candidates.path = tmp_path / "missing" / "records"
    candidate = candidates.start("a", NEVER)
    candidate.session.problem = ""
    candidate.session.poke()
    candidates.run_until(lambda: candidate.session.problem)
    candidates.path.parent.mkdir()
    candidate.session.poke()
    candidates.run_until(lambda: candidate.holds)
    candidates.path.unlink()
    candidates.run_until(lambda: not candidate.holds)
    error, recovery, loss = candidate.events
    assert "create the folder" in error
    assert recovery == ""
    assert "deleted or replaced" in loss
    assert candidate.session.problem == loss


def patch_lease_holders(monkeypatch, code):
    script = f"from otp.cluster.lease_holder import *\n{code}\nmain()"
    monkeypatch.setattr(
        "otp.cluster.session.python_command", lambda _, *fds: [sys.executable, "-c", script, *fds]
    )


FAILING_LEAVE = """
leave, began = Rule.leave, []
def failing(rule, board):
    began.append(now())
    open({tries!r}, "a").write(".")
    if now() - began[0] < {seconds}:
        raise CoordinationError("etcd", "no leader", "wait")
    return leave(rule, board)
Rule.leave = failing
"""


def test_a_stopping_holder_outlasts_an_election_in_the_store(candidates, monkeypatch, tmp_path):
    code = FAILING_LEAVE.format(tries=str(tmp_path / "tries"), seconds=1.5)
    patch_lease_holders(monkeypatch, code)
    first = candidates.start("a", NEVER)
    second = candidates.start("b", NEVER)
    first.session.close(is_reaped=True)
    os.kill(first.pid, signal.SIGKILL)  # as a node does before it exits
    candidates.run_until(lambda: second.holds)


def test_only_a_holder_retries_and_it_gives_up_by_itself(candidates, monkeypatch, tmp_path):
    tries = tmp_path / "tries"
    code = FAILING_LEAVE.format(tries=str(tries), seconds=NEVER)
    patch_lease_holders(monkeypatch, code)
    holder = candidates.start("a", NEVER)
    standby = candidates.start("b", NEVER)
    for candidate, is_retrying in ((standby, False), (holder, True)):
        tries.write_text("")
        candidate.session.close(is_reaped=True)
        os.waitid(os.P_PID, candidate.pid, os.WEXITED | os.WNOWAIT)
        assert (len(tries.read_text()) > 1) == is_retrying


def test_writes_without_replies_move_the_deadline_of_the_kernel_and_the_node(monkeypatch):
    enforcer = mock.Mock()
    node = mock.Mock()
    clock = mock.Mock(return_value=0.0)
    monkeypatch.setattr(lease_holder, "Enforcer", lambda _: enforcer)
    monkeypatch.setattr(lease_holder, "now", clock)
    setup = Setup(ClusterConfig(lease=10), "shop", "a1", Member(node="a", lease=10), (), Board())
    holder = lease_holder.LeaseHolder(node, setup, switch_fd=-1)
    boards = [Board()]

    def change(update, skip_read):
        boards.append(update(boards[-1]))
        if len(boards) > 2:
            raise CoordinationError("etcd", "no reply", "wait")
        return True, boards[-1]

    holder._store = mock.Mock(change=change)
    for clock.return_value in (0.0, 1.0, 3.0):
        holder._round(Claim())

    enforcer.set_deadline.assert_called_with(1 + 8)
    assert node.send.call_args.args[0].deadline == 1 + 8


def test_a_lease_holder_that_freezes_with_the_lock_is_killed(candidates, monkeypatch):
    patch_lease_holders(
        monkeypatch, "Rule.propose = lambda *_: signal.raise_signal(signal.SIGSTOP)"
    )
    assert candidates.start("a", 0.2).events == ["its lease holder was killed"]


def test_a_node_whose_kernel_has_no_deadline_claims_nothing(candidates, monkeypatch):
    code = "from otp.cluster import enforcer; enforcer.DeadlineTimer = lambda: os.close(-1)"
    patch_lease_holders(monkeypatch, code)
    candidate = candidates.start("a", NEVER)
    assert "the kernel cannot enforce" in candidate.session.problem
    assert not candidate.session.board.members
