import pytest

from otp.core.system import notify
from otp.supervisor.probes import HealthMonitor
from tests.otp.node.late_messages import run

SEEDS = range(3)


@pytest.fixture
def folder(home):
    home.mkdir()
    return str(home)


@pytest.mark.parametrize("seeds", [SEEDS, pytest.param(range(3, 20), marks=pytest.mark.long)])
def test_messages_may_come_after_the_exit_of_their_process(folder, seeds):
    for seed in seeds:
        run(seed, folder)


def test_it_finds_a_late_line_that_counts(folder, monkeypatch):
    original = HealthMonitor._readiness_reported

    def forgetful(monitor, problem):
        monitor._stopped = False
        original(monitor, problem)

    monkeypatch.setattr(HealthMonitor, "_readiness_reported", forgetful)

    with pytest.raises(KeyError):
        test_messages_may_come_after_the_exit_of_their_process(folder, SEEDS)


def test_it_finds_a_message_that_counts_for_the_next_process(folder, monkeypatch):
    monkeypatch.setattr(notify, "STALE_MAX", 0)

    with pytest.raises(AssertionError, match="too early"):
        test_messages_may_come_after_the_exit_of_their_process(folder, SEEDS)
