"""`otp bench`: its question, its output, its exit codes, and signals."""

from __future__ import annotations

import io
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import otp
from otp.bench.benchmark import NOT_REACHED, Progress
from otp.bench.results import BenchResult
from otp.cli.bench.progress import bar_line
from otp.core.system.linux import running_name
from otp.testing import Start, eventually
from tests.otp import programs
from tests.otp.programs import Command, is_one_line

TREE = """\
id: shop
max_seconds: 1h
node: {name: shop}
children:
  - id: web
    command: [sh, -c, "echo $$$$ >> pids; . ./web.sh"]
    ready: {log: ^up, timeout: infinity}
    shutdown: infinity
"""
UP = "echo up; exec sleep 1000"
SECONDS_MAX = 60


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def shop(project: Path) -> None:
    programs.write(project, supervisors_yaml=TREE, web_sh=UP)


def test_it_asks_first(otp_main: Command, project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    is_one_line(otp_main("bench"), 2, "real data", "without a terminal", "add --yes")
    monkeypatch.setattr(sys, "stdin", Terminal("\n"))
    done = otp_main("bench", "web", "--kills", "3")
    assert (done.returncode, done.stdout) == (1, "")
    for text in ("on their real data", "3 times with kill -9: web", "waits about 120 min", "[y/N]"):
        assert text in done.stderr
    assert not (project / "pids").exists()


def test_json_a_picture_and_exit_code_3_above_the_limit(
    otp_main: Command, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", Terminal("y\n"))
    done = otp_main(
        "bench", "--kills=1", "--settle=0", "--observe=0", "--max=0", "--json", "--plot=web.svg"
    )
    result = json.loads(done.stdout)
    assert (done.returncode, result["ok"], result["left_behind"]) == (3, False, [])
    assert result["children"]["web"]["median"] == result["children"]["web"]["kills"][0]["seconds"]
    assert "otp bench: web: its slowest recovery took" in done.stderr
    assert "kill 1: " in (project / "web.svg").read_text()


@pytest.mark.long
def test_the_table_and_exit_code_0(otp_main: Command) -> None:
    done = otp_main(
        "bench", "supervisors.yaml", "-y", "--kills=1", "--settle=0", "--observe=0", "--max=1h"
    )
    _, web, summary = done.stdout.splitlines()
    assert (done.returncode, web.split()[:2]) == (0, ["web", "1"])
    assert summary.endswith("no process was left behind")


@pytest.mark.long
def test_json_says_why_the_tree_does_not_start(otp_main: Command, project: Path) -> None:
    programs.write(project, web_sh="echo no disk; exit 1")
    done = otp_main("bench", "--yes", "--json")
    result = json.loads(done.stdout)
    assert (done.returncode, result["ok"], result["children"]) == (1, False, {})
    assert [*result] == ["ok", "problems", *BenchResult.__struct_fields__]
    assert "exit code 1" in result["problems"][0] and "exit code 1" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["wbe"], "no child 'wbe'; did you mean 'web'?"),
        (["--kills", "0"], "kills is 0; use 1 to 1000"),
        (["--timeout", "0"], "more than 0 for timeout"),
        (["--plot", "web.png"], "does not end in .svg"),
        (["--plot", "missing/web.svg"], "cannot write missing/web.svg"),
    ],
)
def test_wrong_arguments(arguments: list[str], problem: str, otp_main: Command) -> None:
    is_one_line(otp_main("bench", *arguments, "--yes"), 2, problem)


@pytest.mark.long
def test_a_tree_that_is_running_is_refused(otp_main: Command, otp_start: Start) -> None:
    with otp_start(otp.Supervisor("shop"), name="shop", log="none"):
        is_one_line(otp_main("bench", "--yes"), 1, "this tree is already running as node shop")


def test_the_bar_says_why_it_waits() -> None:
    line = bar_line(Progress(1, 4, "", 4.2, "backoff of web"), "#-")
    assert line == "#####--------------- 1/4  waiting 5 s for backoff of web"


@contextmanager
def running_bench(project: Path) -> Iterator[subprocess.Popen[str]]:
    """Yields the command, and checks that none of its programs outlives it."""
    with subprocess.Popen(
        programs.otp_command("bench", "--yes", "--settle=0", "--observe=0", "--json"),
        cwd=project,
        env=programs.environ(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()
    pids = (project / "pids").read_text().split()
    assert pids and not any(running_name(int(pid)) for pid in pids)


def test_after_ctrl_c_nothing_is_left(home: Path, project: Path) -> None:
    with running_bench(project) as process:
        assert process.stderr is not None
        assert any(line.startswith("otp bench: waiting") for line in process.stderr)
        process.send_signal(signal.SIGINT)
        result = json.loads(process.communicate(timeout=SECONDS_MAX)[0])
    assert (process.returncode, result["interrupted"], result["left_behind"]) == (130, True, [])
    assert len(result["children"]["web"]["kills"]) == 1


@pytest.mark.long
def test_a_signal_during_the_start_stops_the_tree_and_a_second_one_kills_it(
    home: Path, project: Path
) -> None:
    programs.write(project, web_sh="trap ': > told' TERM; : > begun; sleep 1000 & wait; wait")
    with running_bench(project) as process:
        for file in ("begun", "told"):
            eventually((project / file).exists, within=SECONDS_MAX)
            process.terminate()
        result = json.loads(process.communicate(timeout=SECONDS_MAX)[0])
    assert (process.returncode, result["start_seconds"]) == (143, None)
    assert result["left_out"] == {"web": NOT_REACHED}
