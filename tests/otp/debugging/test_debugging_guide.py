"""The files of docs/otp/debugging.md run against Sentry and coverage.py; pdb gets a terminal."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from multiprocessing.connection import wait

import pytest

import otp
from tests.otp.debugging import stuck_workers as w
from tests.otp.programs import ONLY_OUR_PLUGIN, PAGE_SECONDS_MAX, ROOT, page_runner

pytestmark = pytest.mark.long
TRANSPORT = """
from sentry_sdk.transport import Transport

class ToFile(Transport):
    # Like the real transport, it loses what is not flushed.
    events = []
    def capture_envelope(self, envelope):
        self.events += filter(None, [envelope.get_event()])
    def flush(self, timeout, callback=None):
        with open("events", "a") as file:
            while self.events:
                error = self.events.pop().get("exception")
                print(error["values"][0]["value"] if error else "a log record", file=file)
"""
DEBUGGED = """
import otp
from concurrent.futures import ThreadPoolExecutor
from tests.otp.debugging import stuck_workers as w
tree = otp.Supervisor("root", [otp.Pool("pool", w.Plain, size=2)])
with otp.start(tree, logs=otp.LogOptions()) as node, ThreadPoolExecutor(2) as threads:
    run = node.ref(w.Plain, "pool", timeout=60).run
    print("results", sorted(threads.map(run, [w.debugged] * 2)))
"""


@pytest.fixture
def python(tmp_path):
    return page_runner("docs/otp/debugging.md", tmp_path)


@pytest.mark.parametrize("on_import", [False, True])
def test_a_crash_is_one_event_in_sentry(python, tmp_path, monkeypatch, on_import):
    monkeypatch.delenv("SENTRY_DSN", raising=False)
    mailer = tmp_path / "mailer.py"
    init = "init(transport=ToFile(), auto_enabling_integrations=False)"
    code = TRANSPORT + mailer.read_text().replace("init()", init)
    mailer.write_text(code + "setup()\ndef setup(): pass\n" * on_import)
    python("send.py")
    assert (tmp_path / "events").read_text() == "no template welcome\n"


def test_coverage_includes_workers(python, tmp_path):
    plugins = (*ONLY_OUR_PLUGIN, "-p", "pytest_cov.plugin")
    python("-m", "pytest", *plugins, "--cov", "--cov-report=json")
    report = json.loads((tmp_path / "coverage.json").read_text())
    assert report["files"]["test_prices.py"]["missing_lines"] == []


def test_without_a_terminal_a_breakpoint_is_skipped(capfd, otp_start):
    node = otp_start(otp.Supervisor("root", [otp.ChildSpec("w", w.Plain)]))
    assert node.ref(w.Plain, "w").run(w.debugged) == 41
    assert "skipping breakpoint()" in capfd.readouterr().err


def test_workers_take_turns_at_the_terminal(home):
    ours, theirs = os.openpty()

    def read_until(text):
        seen = b""
        while not seen.endswith(text):
            assert wait([ours], PAGE_SECONDS_MAX), seen
            seen += os.read(ours, 1)

    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    with subprocess.Popen([sys.executable, "-c", DEBUGGED], cwd=ROOT, **streams) as program:
        os.close(theirs)
        try:
            for line in (b"total += 1", b"continue", b"total += 2", b"continue"):
                read_until(b"(Pdb) ")
                os.write(ours, line + b"\n")
            read_until(b"results [42, 43]")
            assert program.wait(PAGE_SECONDS_MAX) == 0
        finally:
            program.kill()
            os.close(ours)
