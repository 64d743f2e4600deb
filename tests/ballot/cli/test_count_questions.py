"""`ballot count` asks about a table: with one key on a terminal, else with whole commands."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys
from multiprocessing.connection import wait
from pathlib import Path

import pytest

SHARES = "Owner,Blue,Green,Shares per flat\nA,1,2,20\nB,2,1,3\nC,2,1,5\n"
MARKS = "Ann,Ben\nx,\nx,\nx,x\n"
DEADLINE_S = 30


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder with `my votes.csv`, and with a command `ballot`."""
    (tmp_path / "my votes.csv").write_text(SHARES)
    program = tmp_path / "ballot"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -m ballot "$@"\n')
    program.chmod(0o755)
    return tmp_path


def on_terminal(folder: Path, keys: bytes, *options: str) -> tuple[int, str]:
    """Runs the command on a terminal. Presses the keys when the question is there."""
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "ballot", "count", "my votes.csv", *options]
    with subprocess.Popen(command, cwd=folder, stdin=theirs, stdout=theirs, stderr=theirs) as run:
        os.close(theirs)
        shown = b""
        while wait([ours], DEADLINE_S):
            try:
                shown += os.read(ours, 4096)
            except OSError:  # the command has ended
                break
            if keys and b"\n  2  " in shown:
                os.write(ours, keys)
                keys = b""
        code = run.wait(DEADLINE_S)
    os.close(ours)
    return code, shown.decode().replace("\r\n", "\n")


def in_shell(folder: Path, command: str) -> subprocess.CompletedProcess[str]:
    """Runs a command as a person pastes it."""
    path = f"{folder}{os.pathsep}{os.environ['PATH']}"
    return subprocess.run(
        ["sh", "-c", command],
        cwd=folder,
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )


@pytest.mark.long
def test_one_key_answers(folder: Path) -> None:
    code, shown = on_terminal(folder, b"72")  # 7 is no answer
    question = (
        "The winner depends on what 'Shares per flat' contains.\n"
        "  1  'Shares per flat' is ignored ('Green' wins)\n"
        "  2  'Shares per flat' says how many ballots each line stands for ('Blue' wins)\n"
    )
    assert shown.startswith(question)
    assert "Blue won with 20 of 28 votes" in shown
    again = "ballot count 'my votes.csv' --read 'count=Shares per flat'"
    assert code == 0 and again in shown
    assert "Blue won" in in_shell(folder, again).stdout


@pytest.mark.long
def test_the_end_of_the_input_is_no_answer(folder: Path) -> None:
    code, shown = on_terminal(folder, b"\x04")
    assert code == 2 and "won" not in shown


@pytest.mark.long
def test_json_never_waits_for_a_key(folder: Path) -> None:
    code, shown = on_terminal(folder, b"", "--json")
    assert code == 2 and "--read 'count=Shares per flat' --json" in shown


def test_without_a_terminal_there_is_a_command_for_each_answer(folder: Path) -> None:
    done = in_shell(folder, "ballot count 'my votes.csv' --lot=-1 --json")
    assert (done.returncode, done.stdout) == (2, "")
    commands = [line.strip() for line in done.stderr.splitlines() if "ballot count" in line]
    winners = [json.loads(in_shell(folder, one).stdout)["winners"] for one in commands]
    assert winners == [["Green"], ["Blue"]]


@pytest.mark.long
def test_an_answer_can_be_another_method(folder: Path) -> None:
    (folder / "my votes.csv").write_text(MARKS)
    done = in_shell(folder, "ballot count 'my votes.csv'")
    commands = [line for line in done.stderr.splitlines() if "--method approval" in line]
    assert done.returncode == 2 and len(commands) == 1
    assert "Ann won with the approval of 3 of 3 voters" in in_shell(folder, commands[0]).stdout


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "Email,Captain\n" + "p@a.org,Ida\n" * 3 + "q@a.org,Jon\nr@a.org,Jon\n",
        "Ann,Ben,Cy\n1,,\n" + "torn,,\n1,,\n,1,\n" * 2 + ",,1\n",
    ],
    ids=["repeated responses", "a column with mistakes"],
)
def test_a_terminal_a_pipe_and_json_all_stop(folder: Path, text: str) -> None:
    (folder / "my votes.csv").write_text(text)
    code, shown = on_terminal(folder, b"\x04", "--method", "plurality")
    assert code == 2 and "won" not in shown
    for option in ("", "--json"):
        done = in_shell(folder, f"ballot count 'my votes.csv' --method plurality {option}")
        assert (done.returncode, done.stdout) == (2, "")
