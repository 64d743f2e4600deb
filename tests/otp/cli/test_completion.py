from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from otp.cli.completion import SCRIPTS
from otp.testing import Start
from tests.otp import programs
from tests.otp.programs import Command
from tests.support.shared_node import Grow

BASH = """\
COMP_WORDS=({line}''); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
_otp; printf '%s\\n' "${{COMPREPLY[@]}}"
"""
ZSHRC = """\
autoload -Uz compinit; compinit -u -D
zstyle ':completion:*' completer _all_matches _complete
zstyle ':completion:*' insert true
finish() { print -r -- "$BUFFER" > line; exit }
zle -N finish; bindkey '^X' finish
"""
"""TAB inserts all matches, and Ctrl-X writes the command line to a file."""


@pytest.fixture(params=SCRIPTS)
def shell(request: pytest.FixtureRequest, project: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    name: str = request.param
    if shutil.which(name) is None:
        pytest.skip(f"{name} is not installed")
    command = project / "bin" / "otp"
    command.parent.mkdir()
    command.write_text(f'#!/bin/sh\nexec {sys.executable} -m otp "$@"\n')
    command.chmod(0o700)
    monkeypatch.setenv("PATH", f"{command.parent}:{os.environ['PATH']}")
    for variable in ("HOME", "ZDOTDIR", "XDG_CONFIG_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(variable, str(project))
    return name


def complete(shell: str, line: str, cwd: Path) -> set[str]:
    """The completions that a shell offers at the end of this line."""
    if shell == "zsh":
        return complete_in_zsh(line, cwd)
    script = SCRIPTS[shell]
    if shell == "bash":
        script += BASH.format(line=line)
    else:
        script += f"complete -C '{line}'"
    done = subprocess.run(
        [shell, "-c", script],
        cwd=cwd,
        env=programs.environ(),
        capture_output=True,
        text=True,
        timeout=programs.SECONDS_MAX,
        check=False,
    )
    assert done.stderr == ""
    return {line.partition("\t")[0].rstrip("/") for line in done.stdout.splitlines() if line}


def complete_in_zsh(line: str, cwd: Path) -> set[str]:
    (cwd / ".zshrc").write_text(ZSHRC + SCRIPTS["zsh"])
    ours, theirs = os.openpty()
    os.write(ours, f"{line}\t\x18".encode())
    subprocess.run(
        ["zsh", "-i"],
        cwd=cwd,
        env=programs.environ(TERM="dumb"),
        stdin=theirs,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        timeout=programs.SECONDS_MAX,
        check=False,
    )
    os.close(theirs)
    os.close(ours)
    before, _, word = line.rpartition(" ")
    found = (cwd / "line").read_text().removeprefix(before).split()
    return {one.rstrip("/") for one in found} - {word}


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("otp re", {"reload", "restart"}),
        ("otp restart --ro", {"--rolling"}),
        ("otp check super", {"supervisors.yaml"}),
        ("otp logs --dir b", {"bin"}),
        ("otp kill x", set()),
    ],
)
def test_completions(shell: str, line: str, offered: set[str], home: Path, project: Path) -> None:
    assert complete(shell, line, project) == offered


@pytest.mark.long
def test_paths_and_nodes(shell: str, home: Path, project: Path, otp_start: Start) -> None:
    otp_start(programs.tree(), name="shop")
    assert complete(shell, "otp kill ", project) == {"counter", "pool"}
    assert complete(shell, "otp ps --name ", project) == {"shop"}
    otp_start(programs.tree(), name="other")
    assert complete(shell, "otp stop ", project) == set()
    assert complete(shell, "otp stop --name shop po", project) == {"pool"}


@pytest.mark.parametrize(
    ("words", "offered"),
    [
        (("import", "--format", "p"), ["procfile", "pm2", "process-compose"]),
        (("import", "--format=s"), ["--format=supervisord"]),
        (("restart", "--ro"), ["--rolling"]),
        (("completion", "z"), ["zsh"]),
        (("diff", "--tree", "x", ""), ["<file>"]),
        (("diff", "a.yaml", ""), []),
        (("run", "--name", ""), []),
        (("run", "--only", "p"), ["pool", "pool/w1"]),
        (("exec", "c"), ["counter"]),
        (("exec", "counter", "--", "ls", ""), ["<file>"]),
        (("unknown", ""), []),
    ],
)
def test_completions_for_the_script(
    words: tuple[str, ...], offered: list[str], otp_main: Command
) -> None:
    done = otp_main("completion", "bash", "--", *words)
    assert (done.returncode, done.stdout.splitlines(), done.stderr) == (0, offered, "")


def test_running_children_are_offered(otp_main: Command, on_shared_node: Grow) -> None:
    on_shared_node(programs.tree())
    assert otp_main("completion", "bash", "--", "kill", "").stdout.split() == ["counter", "pool"]
    assert otp_main("completion", "bash", "--", "ps", "--name", "").stdout == "local\n"


def test_script_as_json(otp_main: Command) -> None:
    done = otp_main("completion", "fish", "--json")
    assert json.loads(done.stdout) == {"shell": "fish", "script": SCRIPTS["fish"].strip()}
