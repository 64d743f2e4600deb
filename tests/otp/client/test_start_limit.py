"""How long `otp.start` waits for its tree."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import otp
from otp.client import start
from otp.client.starting import start_limit
from otp.spec import encode


def job():
    pass


@pytest.mark.parametrize(
    ("fields", "seconds"),
    [
        ({}, 120),
        ({"ready": "exit"}, 120),
        ({"ready": "notify", "start_timeout": 60}, 120),
        ({"start_timeout": 600, "autostart": False}, 120),
        ({"start_timeout": 600}, 1320),
        ({"ready": {"notify": True, "timeout": "5m"}}, 720),
        ({"ready": {"after": 200}}, 520),
        ({"ready": {"notify": True, "timeout": "infinity"}}, math.inf),
    ],
)
def test_only_longer_timeouts_extend_the_limit(fields, seconds):
    child = otp.ChildSpec("a", job, **fields)
    tree = otp.Supervisor("r", [child, otp.Supervisor("inner", [child])])
    assert start_limit.seconds_for(encode.tree(tree)) == seconds


@pytest.mark.long
def test_the_error_names_the_child_and_the_field(otp_start):
    slow = otp.ChildSpec("slow", command=["sleep", "600"], ready="notify", autostart=False)
    node = otp_start(otp.Supervisor("r", [slow]))
    with pytest.raises(otp.OtpError):
        node.control.ask(otp.RestartChild("slow"), to="/", timeout=0.05)
    text = start_limit.timeout_text(node.run_dir, 120, is_from_flag=False)
    assert "r/slow" in text and "`ready` timeout" in text


def test_the_limit_of_a_program_begins_after_its_migration(monkeypatch):
    clock = iter(range(0, 10**6, 30))
    monkeypatch.setattr(start, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(start_limit, "is_any_running", Mock(side_effect=[True] * 20 + [False] * 9))
    migrate = otp.ChildSpec("migrate", command=["true"], ready="exit")
    config = SimpleNamespace(root=encode.tree(otp.Supervisor("r", [migrate])), run_dir="")
    lifeline = Mock(receive=Mock(return_value=None))

    assert start._receive_after_migrations(config, lifeline, 120) is None
    assert lifeline.receive.call_count > 20
