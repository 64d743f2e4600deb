"""`otp logs` and `otp events`: --dates, --since and --stderr."""

import json
import re
import sys
import time
from datetime import datetime

import pytest

import otp
from otp.telemetry.log_files import LogFollower
from otp.telemetry.log_format import LogLine
from tests.otp.programs import Idle, is_one_line

LINES = {
    "old": ("2021-06-03 12:00", "stderr"),
    "night": ("2021-06-09 23:30", "stderr"),
    "early": ("2021-06-10 02:00", "stdout"),
    "late": ("2021-06-10 08:55", "report"),
}


@pytest.fixture
def logs(otp_main, tmp_path, monkeypatch):
    """Runs `otp logs` on LINES, five minutes after the last one."""
    with (tmp_path / "shop@web.log").open("w") as file:
        for text, (when, stream) in LINES.items():
            at = datetime.fromisoformat(when).timestamp()
            line = {"at": at, "node": "n", "path": "shop/web", "stream": stream, "line": text}
            print(json.dumps(line), file=file)
    monkeypatch.setattr(time, "time", lambda: at + 300)
    monkeypatch.setenv("NO_COLOR", "1")
    return lambda *words: otp_main("logs", "--dir", str(tmp_path), *words)


def texts(done):
    return " ".join(json.loads(line)["line"] for line in done.stdout.splitlines())


@pytest.mark.parametrize(
    ("since", "shown"),
    [
        ("10m", "late"),
        ("20210610", "old night early late"),  # seconds
        ("0", "old night early late"),
        ("3:00", "late"),
        ("02:00:00", "early late"),
        ("23:00", "night early late"),
        ("today", "early late"),
        ("yesterday 23:45", "early late"),
        ("2021-06-09", "night early late"),
        ("2021-06-10 02:01", "late"),
        ("2021-06-07T00:00Z", "night early late"),
        ("2022-01-01", ""),
    ],
)
def test_since_takes_a_period_a_time_or_a_date(logs, since, shown):
    assert texts(logs("--json", "--since", since)) == shown


@pytest.mark.parametrize("since", ["25:00", "2021-02-30", "soon", ""])
def test_a_wrong_since_gets_examples(logs, since):
    is_one_line(logs("--since", since), 2, "10m, 03:00, 2021-06-10")


def test_stderr_is_selected_before_lines_are_counted(logs):
    assert texts(logs("--json", "--stderr", "-n", "1")) == "night"


def test_stderr_applies_to_followed_lines(logs, monkeypatch):
    batches = [[LogLine(1, "n", "shop/web", stream, stream) for stream in ("stdout", "stderr")]]

    def read(self):
        if not batches:
            raise KeyboardInterrupt
        return batches.pop()

    monkeypatch.setattr(LogFollower, "__init__", lambda *_: None)
    monkeypatch.setattr(LogFollower, "read", read)
    monkeypatch.setattr("otp.cli.logs.POLL_SECONDS", 0)
    assert texts(logs("--json", "--stderr", "-f", "-n", "0")) == "stderr"


def test_a_pipe_gets_dates_only_on_request(logs):
    assert logs().stdout.startswith("web | old\n")
    assert logs("-t").stdout.startswith("12:00:00 web | old\n")
    assert "2021-06-10 02:00:00 web | early\n" in logs("--dates").stdout


def test_a_terminal_gets_dates_for_earlier_days(logs, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert "\n2021-06-09 23:30:00 web | night\nweb | early\n" in logs().stdout
    assert "\n2021-06-09 23:30:00 web | night\n02:00:00 web | early\n" in logs("-t").stdout


@pytest.mark.long
def test_events_have_dates_too(otp_main, otp_start, monkeypatch):
    def has_date(*words):
        return re.match(r"\d{4}-\d\d-\d\d \d\d:", otp_main("events", *words).stdout)

    otp_start(otp.Supervisor("root", children=[otp.ChildSpec("a", Idle)]))
    assert has_date("--dates")
    later = time.time() + 3 * 86400
    monkeypatch.setattr(time, "time", lambda: later)
    assert not has_date()
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert has_date()
