"""A line without its newline: `ready: {log: ..}` and `otp logs` see it, and files get it whole."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from unittest.mock import Mock

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

import otp
from otp.cli.main import main
from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.supervisor.probes import HealthMonitor
from otp.supervisor.spawner import ChildProcess
from otp.telemetry.log_unfinished import MATCH_BYTES_MAX, EarlyMatch, decode, shown_text
from otp.telemetry.logger import LineSplitter
from otp.testing import eventually

SECONDS_MAX = 60


@pytest.mark.parametrize(
    ("pattern", "arrived", "matches"),
    [
        ("listening", b"listening...", True),
        ("listening", b"listening", True),
        ("listening", b"listenin", False),
        ("^port .*", b"port 80", True),
        (r"\bready\b", b"ready.", True),
        (r"on \w+\b", b"on local", True),
        (r"\bready.*", b"ready", True),
        (r"costs 5\$", b"costs 5$", True),
        ("100%", b"\r 50%\r100%", True),
        ("ready$", b"ready", False),
        ("ready.*$", b"ready", False),
        (r"ready\\$", b"ready\\", False),
        (r"ready\Z", b"ready", False),
        ("ready(?! soon)", b"ready", False),
        (r"port 80\b", b"port 80", False),
        (r"ready\s", b"ready\r", False),
        (r"x\w3", "ä".encode()[:1], False),
    ],
)
def test_half_a_line_matches_only_if_the_rest_cannot_change_that(pattern, arrived, matches):
    assert EarlyMatch(re.compile(pattern)).matches(decode(arrived), is_cut=False) == matches


PIECES = ["a", "b", " ", ".", "a*", r"\b", r"\B", "^", "$", "|", "(?!a)", "(?=a)", r"\s", "[^a]"]


@given(st.lists(st.sampled_from(PIECES), max_size=4), st.text("ab .", min_size=1, max_size=5))
def test_an_early_match_is_also_a_match_of_the_whole_line(pieces, line):
    assume(not ({".", "[^a]"} & {*pieces} and {r"\b", r"\B"} & {*pieces}))  # see `EarlyMatch`
    pattern = re.compile("".join(pieces))
    for end in range(1, len(line) + 1):
        if EarlyMatch(pattern).matches(line[:end], is_cut=False):
            assert pattern.search(line)


def test_the_end_of_a_long_line_is_not_taken_for_its_start():
    text = "ready" + "." * MATCH_BYTES_MAX + "done"
    assert not EarlyMatch(re.compile("^ready")).matches(text, is_cut=True)
    assert EarlyMatch(re.compile("done")).matches(text, is_cut=True)


@pytest.mark.parametrize(
    ("end", "is_cut", "text"),
    [
        (b"Applying 0042...", False, "Applying 0042..."),
        (b"10%\r20%\r", True, "20%"),
        (b"xxx", True, "...xxx"),
        (b"\x1b[0m", False, ""),
        (b"50%\r   \r", False, ""),
    ],
)
def test_only_the_visible_state_of_a_line_is_shown(end, is_cut, text):
    assert shown_text(end, is_cut=is_cut) == text


def test_a_look_at_the_unfinished_line_takes_nothing_from_it():
    splitter = LineSplitter()
    for data in (b"old\nab", b"cd", b"ef"):
        splitter.feed(data)
    assert splitter.peek(3) == b"def"
    assert splitter.peek(99) == b"abcdef"
    assert splitter.feed(b"\n") == b"abcdef\n"


def start_writer(otp_start, tmp_path, **fields):
    """Starts a child that writes half a line, and the rest when the file `go` exists."""
    script = r"printf '10%%\rlistening...'; until test -e go; do sleep 0.05; done; echo ok"
    command = ["sh", "-c", f"{script}; exec sleep 1000"]
    child = otp.ChildSpec("web", command=command, cwd=str(tmp_path), **fields)
    return otp_start(otp.Supervisor("root", [child]), logs=otp.LogOptions(output="none"))


@pytest.mark.parametrize("has_match", [False, True])
def test_an_unfinished_match_counts_when_the_timeout_expires(has_match):
    config = HealthConfig(ready=WireProbe("log", "listening"))
    process = ChildProcess(1, "", "x", WireChild("x", "program", health=config), Mock())
    spawner = Mock(run_dir="")
    reactor = Mock(now=lambda: 1000.0)
    monitor = HealthMonitor(process, config, spawner, reactor)
    if has_match:
        monitor.unfinished_line_matched()
    monitor.initialised()
    assert not spawner.set_ready.called

    monitor._not_ready()
    assert spawner.set_ready.called == has_match
    assert spawner.kill_late.called != has_match


@pytest.mark.long
def test_a_program_that_never_ends_its_line_becomes_ready(otp_start, tmp_path):
    node = start_writer(otp_start, tmp_path, ready={"log": "listening", "timeout": 15})

    assert main(["status", "--run-dir", node.run_dir]) == 0


@pytest.mark.long
def test_a_program_that_ends_its_line_is_not_ready_before(otp_start, tmp_path):
    command = ["sh", "-c", "printf Starting...; sleep 2; touch up; echo ok; exec sleep 1000"]
    ready = {"log": "Starting", "timeout": "infinity"}
    child = otp.ChildSpec("web", command=command, cwd=str(tmp_path), ready=ready)
    otp_start(otp.Supervisor("root", [child]), logs=otp.LogOptions(output="none"))

    assert (tmp_path / "up").exists()


def test_an_unfinished_line_is_shown_and_still_arrives_whole(
    otp_start, tmp_path, capsys, monkeypatch
):
    node = start_writer(otp_start, tmp_path)

    def logs(*words):
        assert main(["logs", "--run-dir", node.run_dir, *words]) == 0
        return capsys.readouterr()

    # The command knows a child once the logger has written the report of its start.
    eventually(lambda: "(started, pid" in logs().out, within=SECONDS_MAX)
    begun = "web | listening... [unfinished]\n"
    eventually(lambda: begun in "".join(logs("web")), within=SECONDS_MAX)
    assert "listening" not in logs().out
    assert "(started, pid" in logs("-n", "1").out
    assert "listening" not in "".join(logs("--json"))
    assert logs("-n", "0") == ("", "")

    with monkeypatch.context() as terminal:
        terminal.setattr(sys.stdout, "isatty", lambda: True)
        terminal.setenv("NO_COLOR", "1")
        assert logs("web").out.endswith(begun)

    (tmp_path / "go").touch()
    eventually(lambda: "web | listening...ok\n" in logs("web").out, within=SECONDS_MAX)
    assert "unfinished" not in "".join(logs())
    lines = [json.loads(line) for line in logs("--json").out.splitlines()]
    assert [one["line"] for one in lines if one["stream"] == "stdout"] == ["10%\rlistening...ok"]


@pytest.mark.long
def test_a_follower_gives_a_script_only_the_whole_line(otp_start, tmp_path):
    node = start_writer(otp_start, tmp_path)
    command = [sys.executable, "-m", "otp", "logs", "-f", "web", "--run-dir", node.run_dir]
    printed = tmp_path / "printed"
    notices = tmp_path / "notices"

    with (
        printed.open("w") as stdout,
        notices.open("w") as stderr,
        subprocess.Popen(command, stdout=stdout, stderr=stderr) as follower,
    ):
        try:
            eventually(lambda: "[unfinished]" in notices.read_text(), within=SECONDS_MAX)
            once = [word for word in command if word != "-f"]
            merged = subprocess.check_output(once, stderr=subprocess.STDOUT, timeout=SECONDS_MAX)
            (tmp_path / "go").touch()
            eventually(lambda: "...ok" in printed.read_text(), within=SECONDS_MAX)
        finally:
            follower.terminate()

    lines = [line for line in printed.read_text().splitlines() if "listening" in line]
    assert lines == ["web | listening...ok"]
    assert notices.read_text() == "web | listening... [unfinished]\n"
    assert b"listening" not in merged
