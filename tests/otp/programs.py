"""Programs and trees as a user would write them, and running them."""

from __future__ import annotations

import os
import re
import select
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import otp

ROOT = Path(__file__).resolve().parents[2]
Command = Callable[..., subprocess.CompletedProcess[str]]
ONLY_OUR_PLUGIN = ("--disable-plugin-autoload", "-p", "otp.testing", "-p", "no:cacheprovider")
"""Options for a pytest inside a test. The plugins of other packages take seconds to load."""
SECONDS_MAX = 30.0
"""How long a command may take on a busy machine; it takes a tenth of a second on a quiet one."""
PAGE_SECONDS_MAX = 120
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()\n"

COUNTER = """\
import otp


class Add(otp.Request[int], frozen=True):
    n: int


class Counter(otp.GenServer):
    def __init__(self, start: int = 0) -> None:
        self.count = start

    def handle_call(self, request: Add, sender: otp.From[int]) -> int:
        self.count += request.n
        return self.count


class Broken(otp.GenServer):
    def __init__(self) -> None:
        raise SystemExit("no licence")


tree = otp.Supervisor("root", children=[otp.ChildSpec("counter", Counter)])
"""

SUPERVISORS = """\
id: root
strategy: one_for_one
children:
  - {id: counter, start: "counter:Counter", args: {start: 10}}
  - id: pool
    max_restarts: 10
    max_seconds: 60
    children:
      - {id: w1, start: "counter:Counter"}
"""


def write(folder: Path, **files: str) -> None:
    """`counter_py="..."` becomes counter.py."""
    for name, text in files.items():
        (folder / name.replace("_", ".")).write_text(text, encoding="utf-8")


def environ(**more: str) -> dict[str, str]:
    """Ours, with this very checkout to import from."""
    return os.environ | {"PYTHONPATH": str(ROOT)} | more


def otp_command(*arguments: str) -> list[str]:
    return [sys.executable, "-W", "error", "-m", "otp", *arguments]


def run_otp(*arguments: str, cwd: Path = ROOT, **options: Any) -> subprocess.CompletedProcess[str]:
    return run_python("-m", "otp", *arguments, cwd=cwd, **options)


def is_under_gevent() -> bool:
    """Whether gevent has patched this process. Then it patches the programs of tests, too."""
    return hasattr(select, "poll") and "gevent" in select.poll.__module__  # Windows has none


def run_python(
    *arguments: str, cwd: Path = ROOT, timeout: float = SECONDS_MAX, **options: Any
) -> subprocess.CompletedProcess[str]:
    if is_under_gevent() and "-c" in arguments:
        code = arguments.index("-c") + 1
        arguments = (*arguments[:code], GEVENT + arguments[code], *arguments[code + 1 :])
    return subprocess.run(
        [sys.executable, "-W", "error", *arguments],
        cwd=cwd,
        env=environ(),
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
        **options,
    )


class Idle(otp.GenServer):
    """Does nothing, which is all that some tests need."""


class Fragile(otp.GenServer):
    """Starts as long as its file is there."""

    def __init__(self, file: str) -> None:
        os.stat(file)


class ClearsTheScreen(otp.GenServer):
    """Crashes with a message that a terminal would interpret, once somebody opens `gate`."""

    def __init__(self, gate: str) -> None:
        self.continue_with(gate)

    def handle_continue(self, message: str) -> None:
        Path(message).read_text()
        raise ValueError("\x1b[2Jgone")


def tree() -> otp.Supervisor:
    """A root with one worker and a supervisor below it."""
    pool = otp.Supervisor("pool", max_restarts=10)
    return otp.Supervisor("root", children=[otp.ChildSpec("counter", Idle), pool])


def is_one_line(
    done: subprocess.CompletedProcess[str], code: int, *texts: str, problems: int = 1
) -> None:
    """One clear line for each problem, nothing else, and the right exit code."""
    assert done.returncode == code, done.stderr
    assert done.stdout == ""
    assert done.stderr.count("\n") == problems, done.stderr
    assert "Traceback" not in done.stderr
    for text in texts:
        assert text in done.stderr


def page_runner(path, folder):
    """Writes the files of a docs page. Returns a function that runs Python among them."""
    page = (ROOT / path).read_text(encoding="utf-8")
    for name, code in re.findall(r"```\w+\n# (\S+)\n(.*?)```", page, re.DOTALL):
        (folder / name).write_text(code)

    def run(*arguments):
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            timeout=PAGE_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run
