"""A supervisor answers questions while the start or the stop of a child hangs."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from otp.client.aio import QUERY_TURN_SECONDS
from otp.core import requests as r
from otp.core.messages import KILLED
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.supervisor import SupervisorRunner

PID = "<c.1@a>"
HANGS = r.StartChild(WireChild("hangs"))


class Tree:
    """A supervisor with the running child "a". Its processes and timers do nothing unprompted."""

    def __init__(self):
        spec = WireSupervisor("root", children=(WireChild("a"),))
        self.reactor = Mock(now=lambda: 0.0)
        self.runner = SupervisorRunner(
            self.reactor, Mock(), Mock(), node="a", creation="c", tree=spec
        )
        self.runner._start_child = Mock()
        self.root = self.runner.start(spec)
        self.tell(e.ProcessStarted, "a", PID)

    def tell(self, event, id, *fields):
        self.runner.feed(self.root, event(self.root._machine.key_of(id), *fields))

    def ask(self, request):
        answers = []
        self.runner.request("/", request, answers.append)
        return answers

    def wait(self, seconds=29 - QUERY_TURN_SECONDS):
        for (delay, action), _ in self.reactor.after.call_args_list:
            if delay <= seconds:
                action()


@pytest.fixture
def tree():
    return Tree()


def test_questions_overtake_a_hung_start_and_are_answered_once(tree):
    started = tree.ask(HANGS)
    deleted = tree.ask(r.DeleteChild("a"))
    questions = [r.WhichChildren(), r.CountChildren(), r.GetChildSpec("hangs")]
    answers = [tree.ask(question) for question in questions]
    tree.wait()
    (children,), (counts,), (spec,) = answers
    assert [(child.id, child.process) for child in children] == [("a", PID), ("hangs", None)]
    assert (counts.specs, counts.active, spec.id) == (2, 1, "hangs")
    assert started == deleted == []
    tree.tell(e.ProcessStarted, "hangs", "<c.2@a>")
    assert [len(one) for one in (started, deleted, *answers)] == [1] * 5


def test_a_question_sees_the_result_of_a_slow_start(tree):
    tree.ask(HANGS)
    answers = tree.ask(r.CountChildren())
    tree.wait(20)
    tree.tell(e.ProcessStarted, "hangs", "<c.2@a>")
    tree.reactor.after.return_value.cancel.assert_called_once()
    tree.wait()
    assert [counts.active for counts in answers] == [2]


@pytest.mark.parametrize("blocker", [HANGS, r.TerminateChild("a"), r.StopChild("a")])
def test_the_spec_of_a_running_child_comes_soon_enough_for_commands(tree, blocker):
    tree.ask(blocker)
    answers = tree.ask(r.GetChildSpec("a"))
    tree.wait(1)
    assert [spec.id for spec in answers] == ["a"]


@pytest.mark.parametrize("hung", ["sibling", "own restart"])
def test_a_dead_child_does_not_appear_to_run(tree, hung):
    if hung == "sibling":
        tree.ask(HANGS)
    tree.tell(e.ProcessExited, "a", PID, KILLED)
    children = tree.ask(r.WhichChildren())
    counts = tree.ask(r.CountChildren())
    tree.wait()
    assert children[0][0].state != "running"
    assert (children[0][0].process, counts[0].active) == (None, 0)
