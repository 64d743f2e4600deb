"""The programs that a node starts beside its tree. No failed start may raise in the node."""

import errno
import os
import sys
from contextlib import closing

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.protocol.frames import NodeConfig
from otp.core.reports import GaveUp
from otp.core.system.linux import spawn_session
from otp.core.tree import AlertConfig, WireSupervisor
from otp.node import reloads
from otp.node.monitoring.alarm import Alarm
from otp.node.monitoring.alerter import Alerter

CONFIG = NodeConfig(
    "shop",
    "/nowhere",
    WireSupervisor("root"),
    authkey=b"",
    watch=("tree.yaml",),
    reload=("tree.yaml",),
    alerts=AlertConfig(command=("true",)),
)


@pytest.fixture
def reactor():
    with closing(Reactor()) as made:
        yield made


@pytest.fixture(params=["/nowhere/python", "py\0thon", None])
def broken_python(request, monkeypatch):
    monkeypatch.setattr(sys, "executable", request.param)


def test_a_session_begins_on_any_build_and_its_caller_sees_the_exit(monkeypatch):
    monkeypatch.delattr(os, "posix_spawn")  # a portable build refuses its `setsid`
    monkeypatch.delattr(os, "posix_spawnp")
    pid = spawn_session(["sh", "-c", "exit 7"])
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    assert os.getsid(pid) == pid

    os.waitpid(spawn_session(["true"]), 0)  # `subprocess` reaps its old children at each start
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7


def test_alerts_that_cannot_start_are_a_warning(broken_python, reactor, capsys):
    problems = []
    alerter = Alerter(CONFIG, reactor, problems.append)
    alerter.start()
    assert list(alerter.conditions) == ["failed_alert"]
    assert "cannot start" in problems[0]

    alerter.send_last("cannot read caf\udce9.yaml")
    assert "could not be sent" in capsys.readouterr().err


def test_a_watcher_that_cannot_start_is_reported(broken_python):
    problems = []
    reloads.WatcherProcess(CONFIG, problems.append).start()
    assert "cannot watch files" in problems[0]


def test_a_reload_that_cannot_start_is_reported(broken_python):
    results = []
    reloads.Reloads(CONFIG, results.append).start()
    assert "cannot run `otp reload`" in results[0]


def test_a_reload_without_a_free_descriptor_is_reported(monkeypatch):
    def refuse(name):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(reloads, "create_memory_file", refuse)
    results = []
    reloads.Reloads(CONFIG, results.append).start()
    assert "Too many open files" in results[0]


@pytest.mark.parametrize(
    ("reason", "variable"),
    [("a\0b", "a?b"), ("a\ud800b", r"a\ud800b")],
    ids=["null", "surrogate"],
)
def test_on_give_up_runs_whatever_the_reason_contains(reactor, tmp_path, reason, variable):
    said = tmp_path / "said"
    problems = []
    command = ["sh", "-c", 'printf %s "$OTP_REASON" > "$0"', str(said)]
    alarm = Alarm(command, "shop", reactor, problems.append)
    alarm.report(GaveUp("root", 0.0, Reason("shutdown", reason)))
    alarm.finish()
    assert problems == []
    assert said.read_text() == variable


def test_an_alarm_that_cannot_start_does_not_hold_up_the_next(reactor, tmp_path):
    said = tmp_path / "said"
    problems = []
    command = ["sh", "-c", 'echo "$OTP_PATH" >> "$0"', str(said)]
    alarm = Alarm(command, "shop", reactor, problems.append)
    for path in ("first", "no\0path", "last"):
        alarm.report(GaveUp(path, 0.0, Reason("shutdown", "too many restarts")))
    alarm.finish()
    assert said.read_text().split() == ["first", "last"]
    assert len(problems) == 1
