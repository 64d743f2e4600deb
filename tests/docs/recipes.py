"""Finds a recipe on its page. The fixture `machine` has a shell in which to follow it."""

from __future__ import annotations

import subprocess
import tempfile
import time

import pytest

from otp.testing import eventually
from tests.docs.pages import BLOCKS
from tests.shop.deployment import shell_environment

SECONDS_MAX = 120
BANK = """
import otp

class Account(otp.Durable):
    balance: int = 0
    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance
    def read(self) -> int:
        return self.balance
"""


def wait_until(condition, **options):
    """Polls slowly, since most conditions here start a process."""

    def after_a_pause():
        time.sleep(0.5)  # noqa: TID251 - the pause between two polls
        return condition()

    options.setdefault("what", getattr(condition, "__name__", ""))
    return eventually(after_a_pause, within=SECONDS_MAX, **options)


def recipe(page, words):
    """Returns the first block of code on a page of docs/otp that has these words."""
    found = [one.code for one in BLOCKS if one.page == f"docs/otp/{page}" and words in one.code]
    assert found, f"{page} has no block with {words!r}"
    return found[0]


class Machine:
    """A project folder, and a shell that sees no other nodes."""

    def __init__(self, folder, runs):
        self.folder = folder
        self.env = shell_environment(runs)
        self.env["PATH"] = f"{folder / 'bin'}:{self.env['PATH']}"
        self.env |= {"XDG_STATE_HOME": str(folder / "state"), "no_proxy": "127.0.0.1"}
        (folder / "bin").mkdir()
        (folder / "bank.py").write_text(BANK)

    def install(self, name, script):
        """Puts a stand-in for a program on the PATH."""
        file = self.folder / "bin" / name
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    def attempt(self, script):
        return subprocess.run(
            ["sh", "-ec", script],
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )

    def type(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout

    def write_tree(self, text):
        (self.folder / "supervisors.yaml").write_text(text)

    def wait_for_mail(self, text):
        mails = self.folder / "mails"
        wait_until(lambda: mails.exists() and text in mails.read_text(), what=text)


@pytest.fixture
def machine(otp_disk_path):
    with tempfile.TemporaryDirectory(prefix="otp") as runs:
        made = Machine(otp_disk_path, runs)
        made.install("mail", f'echo "$*: $(cat)" >> {otp_disk_path}/mails')
        made.install("gunicorn", f"test -e {otp_disk_path}/broken && exit 1; exec sleep 1000")
        yield made
        made.attempt("cd shop; otp stop")
        made.attempt("otp stop || true; test ! -d rehearsal || otp stop --name rehearsal")
