"""Follows docs/otp/supervision-trees.md from top to bottom, as a reader does."""

from __future__ import annotations

import json
import os
import re
import select
import subprocess
import sys
import tempfile
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path

import pytest

from otp.cli.main import main
from otp.core.system.linux import open_pidfd
from otp.testing import eventually
from tests.docs.pages import BLOCKS, ROOT, TEXTS

PAGE = "docs/otp/supervision-trees.md"
SECONDS_MAX = 60


def restarts_in_picture(name):
    """The children that a picture marks as restarting."""
    svg = (ROOT / "docs/pictures" / name).read_text(encoding="utf-8")
    return set(re.findall(r'<rect class="(?:killed|restarted)"[^>]*><text[^>]*>([^<]+)', svg))


def pids(shell):
    """The pids of the processes that are ready, by path."""
    done = shell("otp ps --json")
    assert done.returncode == 0, done.stderr
    return {row["path"]: row["pid"] for row in json.loads(done.stdout) if row["state"] == "running"}


def check_kill(shell, path, expected):
    """Kills a child. Exactly the `expected` paths must get a new process."""
    before = pids(shell)
    assert shell(f"otp kill {path}").returncode == 0

    def check():
        new = {path for path, pid in pids(shell).items() if pid and pid != before.get(path, pid)}
        assert new == expected
        return True

    eventually(check, within=SECONDS_MAX, ignoring=(AssertionError,))


def alike(output):
    """Removes what differs between runs: times, pids, and the order within a group of replicas."""
    output = re.sub(
        r"\d\d:\d\d(:\d\d)?|(?:(?<=pid )|(?<=^local ))\d+|[\d.,]+ m?s\b(?! \()", "N", output
    )
    output = re.sub(
        r"/\d(?=: started, pid N$|: exited, pid N \(shutdown|,|$)", "/N", output, flags=re.M
    )
    return [line.split() for line in output.splitlines()]


class Reader:
    def __init__(self):
        self.node = None  # a pidfd
        self.last_events = None

    def shell(self, line):
        words = line.split()
        if words[1] in ("call", "events", "kill", "ps"):  # an interpreter for each is too costly
            with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as error:
                code = main(words[1:])
            return subprocess.CompletedProcess(words, code, out.getvalue(), error.getvalue())
        return subprocess.run(
            words,
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )

    def check(self, line, shown):
        done = self.shell(line)
        is_error = re.match(r"otp \w+: ", shown) is not None
        printed = done.stderr if is_error else done.stdout
        assert (done.returncode != 0) == is_error, f"{line}\n{done.stdout}{done.stderr}"
        if line.startswith("otp kill"):
            assert printed.strip().isdigit()
        else:
            assert alike(printed) == alike(shown), f"{line}\n{printed}"
        return printed

    def type(self, line, shown):
        command = line.split()[1]
        if command in ("kill", "stop") and self.last_events:
            self.check(*self.last_events)  # nothing else has restarted since
            self.last_events = None
        if command == "run":
            self.wait_for_exit()
        if command in ("events", "tree"):  # a reader is slower than a restart, but a test is not
            eventually(
                lambda: self.check(line, shown), within=SECONDS_MAX, ignoring=(AssertionError,)
            )
            self.last_events = (line, shown) if command == "events" else None
            return
        printed = self.check(line, shown)
        if command == "run":
            self.node = open_pidfd(int(printed.split()[1]))

    def wait_for_exit(self):
        if self.node is not None:
            poller = select.poll()
            poller.register(self.node, select.POLLIN)
            assert poller.poll(SECONDS_MAX * 1000), "the node is still running"
            os.close(self.node)
            self.node = None


@pytest.fixture
def reader(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory(prefix="otp") as runs:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        monkeypatch.setenv("OTP_RUNS_DIR", runs)
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
        reader = Reader()
        try:
            yield reader
        finally:
            reader.shell("otp stop")
            reader.wait_for_exit()


@pytest.mark.long
def test_every_step_prints_what_the_page_shows(reader):
    """Each file is saved under the last name before its block."""
    text = TEXTS[PAGE]
    for block in (block for block in BLOCKS if block.page == PAGE):
        if block.language == "console":
            for step in re.split(r"^\$ ", block.code, flags=re.M)[1:]:
                line, _, shown = step.partition("\n")
                reader.type(line, shown)
            continue
        above = "\n".join(text.splitlines()[: block.line - 1])
        name = re.findall(r"`(\w+\.(?:py|yaml))`", above)[-1]
        Path(name).write_text(block.code)

    answers = {
        "ledger": {"shop/ledger"},
        "desk/printer": {"shop/desk/printer", "shop/desk/clerk/0", "shop/desk/clerk/1"},
        "desk/clerk/1": {"shop/desk/clerk/1"},
        "mailer/0": {"shop/mailer/0"},
    }
    assert re.findall(r"^\| `(.+?)` ", text.partition("| kill |")[2], re.M) == list(answers)
    reader.type("otp run -d shop.yaml", "local 1\n")
    for path, expected in answers.items():
        check_kill(reader.shell, path, expected)


def test_each_picture_shows_the_restarts_of_the_session_after_it():
    found = re.findall(r"/pictures/([\w-]+\.svg)\).*?```console\n(.*?)```", TEXTS[PAGE], re.S)
    assert len(found) == 4
    for name, session in found:
        assert restarts_in_picture(name) == set(re.findall(r"(\w+): started", session)), name
