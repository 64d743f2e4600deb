"""Runs commands of `otp` with `--json`, and collects their exit codes and keys."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from otp.testing import eventually
from tests.compat.surface.files import Name, Surface
from tests.compat.surface.shapes import json_lines, shape
from tests.otp.programs import run_otp

SECONDS_MAX = 90


class Output(NamedTuple):
    code: int
    lines: list[Any]

    @property
    def value(self) -> Any:
        return self.lines[0] if len(self.lines) == 1 else self.lines


class Runner:
    """Runs commands in a folder. The name of an output is `COMMAND` or `COMMAND: SITUATION`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.found: Surface = {}

    def ask(self, line: str) -> Output:
        """Runs a command, and collects nothing."""
        words = shlex.split(line)
        done = run_otp(*words, "--json", cwd=self.folder, timeout=SECONDS_MAX, input="")
        return Output(done.returncode, json_lines(done.stdout))

    def run(self, line: str, name: str = "") -> Any:
        return self._collect(name or line.split(maxsplit=1)[0], self.ask(line))

    def run_until(self, line: str, name: str, is_wanted: Callable[[Output], object]) -> Any:
        """Collects only the wanted output, since those before it depend on the machine's speed."""
        return self._collect(name, self.wait(line, is_wanted))

    def wait(self, line: str, is_wanted: Callable[[Output], object]) -> Output:
        """Repeats a command that only reads, until it has the wanted output."""

        def wanted_output() -> Output | None:
            output = self.ask(line)
            return output if is_wanted(output) else None

        return eventually(wanted_output, within=SECONDS_MAX, what=f"a state of `otp {line}`")

    def keep_value(self, name: Name, value: object) -> None:
        """Collects a value itself, which must be the same in every run."""
        if value is not None:
            self.found.setdefault(name, {})["value"] = value

    @contextmanager
    def node(self, file: str) -> Iterator[None]:
        try:
            done = run_otp("run", "-d", file, cwd=self.folder, timeout=SECONDS_MAX, input="")
            assert done.returncode == 0, f"{file} has not started: {done.stderr}"
            yield
        finally:
            self.ask("stop")

    def _collect(self, name: str, output: Output) -> Any:
        if output.lines:
            self.found |= shape((name,), output.value)
        else:
            self.found[(name,)] = {"prints": ["nothing"]}
        self.found[(name,)]["exit"] = output.code
        return output.value
