"""Texts that other versions take apart.

See "Move or rename code" in docs/contributing/changing-code.md.
"""

import json
import pkgutil
from typing import get_args

from otp.core import phrases
from otp.core.reason import Reason, ReasonKind
from otp.core.reports import ChildExited, ChildStartFailed, report_text
from otp.core.requests import RestartChild, TerminateChild
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.events import ErrorWord
from tests.otp.updates.simulated_node import CRASH, SimulatedNode
from tests.pinned.test_pinned_names import entries


def pinned():
    pairs = (entry.split(" ", 1) for entry in entries("phrases.txt"))
    return {name: json.loads(text) for name, text in pairs}


def test_pinned_phrases_are_unchanged():
    assert {name: pkgutil.resolve_name(name) for name in pinned()} == pinned()


def test_all_shared_phrases_are_pinned():
    names = {f"{phrases.__name__}:{name}" for name in vars(phrases) if name.isupper()}
    assert names - set(pinned()) == set()


def test_the_log_line_of_an_end_begins_with_its_phrase():
    crash = Reason("crash", "exit code 3")
    assert report_text(ChildExited("a", 0, 7, crash)) == "a: exited, pid 7 (crash: exit code 3)"
    assert report_text(ChildStartFailed("a", 0, crash)) == "a: did not start (crash: exit code 3)"


def test_a_last_exit_begins_with_its_kind():
    assert (str(Reason("killed")), str(Reason("crash", "why"))) == ("killed", "crash: why")


def test_no_kind_of_exit_is_renamed():
    kinds = {"normal", "shutdown", "killed", "crash", "noconnection", "noproc"}
    assert kinds - {*get_args(ReasonKind.__value__)} == set()


def test_no_word_of_a_refusal_is_renamed():
    """Types tie each writer to `ErrorWord`, but the readers get the word as text."""
    words = {
        *("already_present", "already_started", "bad_spec", "cancelled", "interrupted", "noproc"),
        *("not_found", "overloaded", "restarting", "running", "simple_one_for_one"),
        *("start_failed", "waiting"),
    }
    assert words - {*get_args(ErrorWord)} == set()


def test_the_answer_to_a_needless_start_is_only_its_word():
    node = SimulatedNode(WireSupervisor("shop", (WireChild("a", modules=("shop",)),)))
    answers = []
    node.supervisors.request("/", RestartChild("a"), answers.append)
    node.settle()
    assert [(answer.kind, answer.text) for answer in answers] == [("supervisor", "running")]


def test_the_answer_to_a_failed_start_begins_with_its_word():
    node = SimulatedNode(WireSupervisor("shop", (WireChild("a", modules=("shop",)),)))
    node.spawner.is_broken = lambda process: True
    answers = []
    for request in (TerminateChild("a"), RestartChild("a")):
        node.supervisors.request("/", request, answers.append)
        node.settle()
    assert (answers[1].kind, answers[1].text) == ("supervisor", f"start_failed: {CRASH}")
