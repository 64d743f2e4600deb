"""When a node asks its durable children again, on a clock that the test sets."""

from unittest.mock import Mock

from otp.cluster import report
from otp.core.tree import FRONT
from otp.telemetry.durable_health import Health


def test_a_durable_child_is_asked_sooner_until_it_recovers(monkeypatch):
    pending = []
    monkeypatch.setattr(report, "call_worker", lambda *args: pending.append(args[-1]))
    reactor = Mock()
    supervisors = Mock(all=lambda: [Mock(path="root/bank", address="bank")])
    reporter = report.Reporter(reactor, supervisors, Mock(), Mock(), run_dir="")

    def calls_at(now):
        reactor.now.return_value = now
        reporter._poll_durable([Mock(path=f"root/bank/{FRONT}", state="running")])
        return len(pending)

    assert calls_at(0) == calls_at(1) == 1
    pending.pop()(Health(3, [], "", data="missing"))
    assert calls_at(1.1) == 0
    assert calls_at(1.5) == 1
    reactor.after.reset_mock()
    pending.pop()(Health(3, [], ""))
    reactor.after.assert_called_once_with(0, reporter._check)
    assert calls_at(6) == 0
    assert calls_at(7) == 1
