"""Programs and commands that were started with `>&-` work, and their output is dropped."""

import subprocess
import sys

import pytest

SECONDS_MAX = 60

PROGRAM = """
import os, sys
import otp

def noisy():
    sys.stdout.write("text\\n")
    return os.write(1, b"bytes\\n") + os.write(2, b"bytes\\n")

own_files = [open("own", "w") for _ in range(int(sys.argv[1]))]  # they get the free numbers
with otp.Executor(1) as pool:
    assert [pool.submit(noisy).result() for _ in range(2)] == [12, 12]
"""


def exit_code(folder, *words):
    command = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, *words]
    return subprocess.run(command, cwd=folder, timeout=SECONDS_MAX, check=False).returncode


@pytest.mark.long
@pytest.mark.parametrize("own_files", [0, 3])
def test_the_workers_of_a_program_can_print(tmp_path, own_files):
    (tmp_path / "program.py").write_text(PROGRAM)

    assert exit_code(tmp_path, "program.py", str(own_files)) == 0
    if own_files:
        assert (tmp_path / "own").read_text() == ""


@pytest.mark.long
def test_otp_checks_a_tree_in_another_process(tmp_path):
    (tmp_path / "chatty.py").write_text("import otp\nprint('hello')\nclass Chatty(otp.Actor): ...")
    (tmp_path / "supervisors.yaml").write_text("{id: a, children: [{id: b, start: chatty:Chatty}]}")

    assert exit_code(tmp_path, "-m", "otp", "check") == 0


@pytest.mark.long
def test_ballot_counts(tmp_path):
    (tmp_path / "votes.csv").write_text("Ann,Bob\n1,2\n2,1\n1,2\n")

    assert exit_code(tmp_path, "-m", "ballot", "count", "votes.csv") == 0
