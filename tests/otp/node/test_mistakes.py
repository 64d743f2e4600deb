"""What a node shows of the exceptions that it has survived."""

import errno
import time
from unittest.mock import Mock

import pytest

import otp
from otp.core.protocol.frames import NodeConfig
from otp.core.tree import AlertConfig, WireSupervisor
from otp.node import mistakes as module
from otp.node.mistakes import WARNING_SECONDS, Mistakes
from tests.otp import programs


def raised(error):
    try:
        raise error
    except Exception as caught:
        return caught


def recorder(**options):
    log = []
    return Mistakes(NodeConfig("n", "", WireSupervisor("root"), b"", **options), log.append), log


def test_the_traceback_is_logged_once_and_the_tests_hear_of_it(mistakes):
    recorded, log = recorder()
    for key in range(3):
        problem = recorded.record(raised(KeyError(key)))

    assert problem == "the node has hit a bug in otp (KeyError: 2); please report it"
    (text,) = log
    assert text.endswith("in raised\nKeyError: 0")
    assert [one.kind for one in recorded.conditions()] == ["internal_error"]
    with pytest.raises(AssertionError, match="KeyError: 2"):
        mistakes.check()


@pytest.mark.parametrize("alerts", [None, AlertConfig(every=3600, grace=7200)])
def test_the_warning_ends_by_itself_but_not_before_an_alert(mistakes, monkeypatch, alerts):
    recorded, _ = recorder(alerts=alerts)
    recorded.record(raised(KeyError()))
    mistakes.take()
    now = time.monotonic()

    with monkeypatch.context() as patch:
        patch.setattr(module.time, "monotonic", lambda: now + WARNING_SECONDS + 1)
        assert bool(recorded.conditions()) == (alerts is not None)
        patch.setattr(module.time, "monotonic", lambda: now + WARNING_SECONDS + 10_801)
        assert not recorded.conditions()


def test_a_failed_system_call_is_no_bug():
    recorded, log = recorder()

    problem = recorded.record(raised(OSError(errno.EMFILE, "Too many open files")))

    assert log == [problem]
    assert "Too many open files" in problem
    assert not recorded.conditions()


def test_a_system_error_is_a_note_while_it_repeats(monkeypatch):
    recorded, _ = recorder()
    clock = Mock()
    monkeypatch.setattr(module, "time", clock)
    for now in (0, 0, 60, 60):  # two jobs, once a minute
        clock.monotonic.return_value = now
        recorded.record(raised(OSError(errno.EAGAIN, "try again")))

    clock.monotonic.return_value = 120
    assert [one.kind for one in recorded.conditions()] == ["system_error"]
    clock.monotonic.return_value = 241
    assert not recorded.conditions()


def test_a_request_that_hits_a_bug_fails_and_costs_nothing_else(otp_start, tmp_path, mistakes):
    (tmp_path / "sitecustomize.py").write_text(
        "import sys\n"
        "if 'otp.node.launch' in sys.orig_argv:\n"
        "    from otp.supervisor import supervisor\n"
        "    supervisor.reply_to = lambda *args: 1 / 0\n"
    )
    environ = programs.environ(PYTHONPATH=f"{tmp_path}:{programs.ROOT}")
    node = otp_start(programs.tree(), environ=environ)

    with pytest.raises(otp.SupervisorError, match=r"ZeroDivisionError.*please report it"):
        node.which_children("/")

    with node.expect(otp.ChildStarted, "root/counter"):
        node.kill("counter")
    assert [one.kind for one in node.status().warnings] == ["internal_error"]
    assert "in _send_reply" in mistakes.take()
