"""The node's loop goes on while a state file waits for the disk."""

from __future__ import annotations

import os
import threading

import pytest

from otp.core.reactor import Reactor
from otp.supervisor import state_writer
from otp.supervisor.kept import KeptStopped
from otp.supervisor.state_file import StateFile
from otp.supervisor.state_writer import StateWriter


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """Each sync waits until this event is set."""
    responds = threading.Event()
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))
    monkeypatch.setattr(os, "fsync", lambda _: responds.wait(20))
    return responds


@pytest.fixture
def reactor():
    reactor = Reactor()
    yield reactor
    reactor.close()


def kept_by(writer: StateWriter | None) -> KeptStopped:
    return KeptStopped(StateFile("stopped", "a", "b", writer=writer))


def test_answers_wait_for_the_disk_but_the_loop_does_not(disk, reactor) -> None:
    writer = StateWriter(reactor)
    kept = kept_by(writer)
    answers: list[OSError | None] = []
    for address in "xyz":
        kept.add(address, answers.append)
    assert (answers, kept.below("")) == ([], set())
    reactor.after(0, disk.set)
    while len(answers) < 3:
        reactor.run_once()
    assert answers == [None] * 3
    assert kept.below("") == kept_by(None).below("") == {*"xyz"}
    kept.discard("x")
    kept.discard("y")
    writer.finish()
    assert kept_by(None).below("") == {"z"}


def test_a_stop_that_timed_out_is_not_kept_later(disk, reactor, monkeypatch) -> None:
    monkeypatch.setattr(state_writer, "SAVE_SECONDS_MAX", 0)
    writer = StateWriter(reactor)
    answers: list[OSError | None] = []
    kept_by(writer).add("x", answers.append)
    while not answers:
        reactor.run_once()
    disk.set()
    writer.finish()
    assert [type(answer) for answer in answers] == [TimeoutError]
    assert not kept_by(None).below("")
