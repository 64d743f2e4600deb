"""Every command of `ballot` wraps its errors and notes on a terminal, and only there."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from pathlib import Path

import pytest

from ballot.cli.command_line import _parser
from tests.support.terminal import on_terminal, too_wide

COLUMNS = 60
BALLOT = (sys.executable, "-m", "ballot")
FILE = "a-folder-that-does-not-exist/a-file-that-is-missing"
NOWHERE = "--run-dir a-folder-without-a-cluster"
FAILING = {
    "count": FILE,
    "serve": f"--dir new --restore {FILE}",
    "demo": "--kills an-unknown-kind",
    "cluster": "--nodes many",
    "node": f"--config {FILE}",
    "status": NOWHERE,
    "nodes": NOWHERE,
    "create": f"{FILE} {NOWHERE}",
    "add-voters": f"a/b {FILE} {NOWHERE}",
    "remove-voters": f"a/b Ann {NOWHERE}",
    "open": f"a/b {NOWHERE}",
    "close": f"a/b {NOWHERE}",
    "results": f"a/b {NOWHERE}",
    "certify": f"a/b {NOWHERE}",
    "void": f"a/b {NOWHERE}",
    "extend": f"a/b tomorrow {NOWHERE}",
    "cast": "a/b heron",
    "move": f"a/b n1 {NOWHERE}",
    "web": f"--config {FILE}",
    "officer": f"Ann {NOWHERE}",
    "follow": "",
    "export": f"a/b out {NOWHERE}",
    "verify": FILE,
    "backup": f"--check {FILE}",
    "recover": f"a/b {NOWHERE}",
}
"""The arguments of a call that fails with a long message, for each command."""
SHARES = "Owner,Blue,Green,Shares per flat\nA,1,2,20\nB,2,1,3\nC,2,1,5\n"


def commands() -> list[str]:
    actions = _parser("")._actions
    return [*next(one for one in actions if isinstance(one, argparse._SubParsersAction)).choices]


def test_every_command_has_a_failing_call() -> None:
    assert {*FAILING} == {*commands()}


@pytest.mark.long
@pytest.mark.parametrize("command", commands())
@pytest.mark.sampled(3)
def test_a_failure_fits_the_terminal(command: str, tmp_path: Path) -> None:
    code, lines = on_terminal([*BALLOT, command, *FAILING[command].split()], COLUMNS, cwd=tmp_path)

    assert code in (1, 2)
    assert len(" ".join(lines)) > COLUMNS  # or this call would show nothing
    assert not too_wide(lines, COLUMNS)
    assert not any(line.count("`") % 2 for line in lines)


@pytest.mark.long
def test_a_question_wraps_but_its_commands_stay_whole(tmp_path: Path) -> None:
    (tmp_path / "my votes.csv").write_text(SHARES)
    words = [*BALLOT, "count", "my votes.csv"]

    _, lines = on_terminal(words, 40, cwd=tmp_path, stdin=subprocess.DEVNULL)

    assert "    ballot count 'my votes.csv' --read 'count=Shares per flat'" in lines
    assert all(len(line) <= 40 or line.startswith("    ballot count ") for line in lines)


@pytest.mark.long
def test_the_notes_of_a_count_wrap(tmp_path: Path) -> None:
    (tmp_path / "votes.csv").write_text(SHARES)
    words = [*BALLOT, "count", "votes.csv", "--read", "count=Shares per flat"]

    code, lines = on_terminal(words, 40, cwd=tmp_path)

    assert code == 0
    assert any(line.startswith("Read: ") for line in lines)
    assert not too_wide(lines, 40)


@pytest.mark.long
@pytest.mark.parametrize("call", ["count votes.csv", f"status {NOWHERE}", "count --wrong"])
def test_a_piped_command_imports_nothing_for_terminals(call: str, tmp_path: Path) -> None:
    (tmp_path / "votes.csv").write_text("Ann,Ben\n1,2\n")

    done = subprocess.run(
        [*BALLOT, *call.split()],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPROFILEIMPORTTIME": "1"},
        capture_output=True,
        text=True,
        check=False,
    )

    assert "ballot.cli.command_line" in done.stderr
    assert "otp.core.system.terminal" not in done.stderr
