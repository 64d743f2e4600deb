"""Runs the steps of a check that have not passed yet, or those that you name."""

from __future__ import annotations

import argparse
import fcntl
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import IO, NamedTuple

RESULTS = Path("build/checks")
KEEPER = Path(__file__).with_name("keeper.py")
PASSED = "passed"
FAILED = "failed"
NOT_RUN = "not run"
CANNOT_RUN = 77
MAKE_CANNOT_RUN = re.compile(rf"make: \*\*\* \[.*\] \w+ {CANNOT_RUN}")
"""make exits with 2 after any error, but its last line has the exit code of the recipe."""
SKIPPED = re.compile(r"^SKIPPED \[(\d+)\] (?!.*got empty parameter set)", re.MULTILINE)
"""The test of a new format has no parameters until a release has recorded an archive with it."""
NARROWING = re.compile(
    r"MAKE\w+|MFLAGS|(DURABLE_)?ARGS|(SHARD_)?SEEDS|PYTEST_ADDOPTS|FORCE_COLOR|PY_COLORS"
)
"""Steps do not inherit these variables, with which they could pass without checking everything.
Colours would hide the lines of skipped tests."""


class Step(NamedTuple):
    name: str
    command: str
    """A script for bash. The exit code 77 means that it cannot run here; its last line says why."""
    minutes_max: float
    always_runs: bool = False
    """Whether it runs again after it has passed, because it reads a result that can change."""


class Check(NamedTuple):
    name: str
    """Its target in the Makefile, and the folder of its results."""
    steps: Sequence[Step]
    since: str | None = None
    """If set, a result counts on all commits that follow its own, provided that it is later than
    this one. Otherwise, it counts only on its own commit."""
    may_skip_tests: bool = False


class Result(NamedTuple):
    outcome: str
    note: str = ""
    seconds: int | None = None
    commit: str = ""


class Tree(NamedTuple):
    commit: str
    changes: list[str]
    written_at: dict[str, int]
    """The times of the tracked files. They reveal a change that was undone during a step."""


def read_tree(root: Path) -> Tree:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", "--no-optional-locks", *words], cwd=root, text=True)

    files = [name for name in git("ls-files", "-z").split("\0") if (root / name).is_file()]
    return Tree(
        commit=git("rev-parse", "HEAD").strip(),
        changes=git("status", "--porcelain", "--untracked-files=normal").splitlines(),
        written_at={name: (root / name).stat().st_mtime_ns for name in files},
    )


def describe_change(before: Tree, after: Tree) -> str:
    """Returns "" if the tree is the same."""
    if after.commit != before.commit:
        return "the commit changed during the check"
    files = [line[3:] for line in after.changes]
    files += [name for name, at in before.written_at.items() if after.written_at.get(name) != at]
    return f"{files[0]} changed during the check" if files else ""


def is_ancestor(root: Path, commit: str, of: str) -> bool | None:
    """A commit is its own ancestor. Returns None if this clone lacks one of the two."""
    command = ["git", "merge-base", "--is-ancestor", commit, of]
    code = subprocess.run(command, cwd=root, capture_output=True, check=False).returncode
    return {0: True, 1: False}.get(code)


def counts_for(check: Check, root: Path, result: Result, commit: str) -> bool:
    if check.since is None:
        return result.commit == commit
    is_new = is_ancestor(root, result.commit, of=check.since) is False
    return is_new and is_ancestor(root, result.commit, of=commit) is True


def load(check: Check, step: Step, root: Path, commit: str) -> Result:
    """Returns the step's latest result, if it counts for this commit."""
    file = root / RESULTS / check.name / f"{step.name}.json"
    try:
        result = Result(**json.loads(file.read_text("utf-8")))
    except FileNotFoundError:
        return Result(NOT_RUN, "not started")
    except ValueError, TypeError:
        return Result(NOT_RUN, "its saved result is damaged")
    if not counts_for(check, root, result, commit):
        return Result(NOT_RUN, f"its result of {result.commit[:8]} does not count for this commit")
    return result


def save(folder: Path, step: Step, result: Result) -> None:
    unfinished = folder / f"{step.name}.new"
    with unfinished.open("w", encoding="utf-8") as file:
        json.dump(result._asdict(), file)
        file.flush()
        os.fsync(file.fileno())
    unfinished.replace(folder / f"{step.name}.json")


def execute(step: Step, root: Path, log: Path, lock: IO[str]) -> int | None:
    """Returns the exit code, or None at the time limit. No process of the step is left."""
    with log.open("wb") as output:
        keeper = subprocess.Popen(
            [sys.executable, "-P", KEEPER, step.command],
            cwd=root,
            env={name: text for name, text in os.environ.items() if not NARROWING.fullmatch(name)},
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            # If we are killed, the keeper survives, and holds the lock until the step has stopped.
            start_new_session=True,
            pass_fds=[lock.fileno()],
        )
    try:
        return keeper.wait(60 * step.minutes_max)
    except subprocess.TimeoutExpired:
        return None
    finally:
        keeper.stdin.close()
        keeper.wait()


def judge(check: Check, step: Step, code: int | None, output: str) -> Result:
    lines = output.strip().splitlines()
    if code == 2 and lines and MAKE_CANNOT_RUN.fullmatch(lines[-1]):
        code = CANNOT_RUN
        lines.pop()

    last_line = lines[-1] if lines else ""
    if code is None:
        return Result(FAILED, f"it exceeded its limit of {step.minutes_max:g} minutes")
    if code == CANNOT_RUN:
        return Result(NOT_RUN, last_line or "it cannot run here")
    if code != 0:
        return Result(FAILED, f"exit code {code}: {last_line.strip('= ')}".removesuffix(": "))
    if skipped := sum(map(int, SKIPPED.findall(output))):
        outcome = PASSED if check.may_skip_tests else FAILED
        return Result(outcome, f"skipped tests: {skipped}; its log says why")
    return Result(PASSED)


def choose(check: Check, names: Sequence[str], root: Path, commit: str) -> list[Step]:
    if names:
        return [step for step in check.steps if step.name in names]
    return [
        step
        for step in check.steps
        if step.always_runs or load(check, step, root, commit).outcome != PASSED
    ]


def run_steps(check: Check, steps: Sequence[Step], root: Path, tree: Tree, lock: IO[str]) -> None:
    folder = root / RESULTS / check.name
    folder.mkdir(exist_ok=True)
    for step in steps:
        log = folder / f"{step.name}.log"
        print(f"{time.strftime('%T')} {step.name}: {log.relative_to(root)}", flush=True)

        # This result remains if we are stopped, in whichever way.
        save(folder, step, Result(NOT_RUN, "interrupted, or still running", commit=tree.commit))
        began = time.monotonic()
        code = execute(step, root, log, lock)
        seconds = round(time.monotonic() - began)

        if change := describe_change(tree, read_tree(root)):
            save(folder, step, Result(NOT_RUN, change, seconds, tree.commit))
            return
        result = judge(check, step, code, log.read_text("utf-8", errors="replace"))
        save(folder, step, result._replace(seconds=seconds, commit=tree.commit))
        print(f"{time.strftime('%T')} {step.name}: {result.outcome}", flush=True)


def print_table(check: Check, root: Path, commit: str) -> bool:
    """Returns whether all steps have passed."""
    width = max(16, *(len(step.name) for step in check.steps))
    print(f"\n{'step':<{width}} {'result':<8} {'commit':<8} {'seconds':>7}")
    outcomes = []
    for step in check.steps:
        result = load(check, step, root, commit)
        seconds = "-" if result.seconds is None else result.seconds
        row = f"{step.name:<{width}} {result.outcome:<8} {result.commit[:8] or '-':<8}"
        print(f"{row} {seconds:>7}  {result.note}".rstrip())
        outcomes.append(result.outcome)

    counts = ", ".join(f"{outcomes.count(each)} {each}" for each in (PASSED, FAILED, NOT_RUN))
    print(f"commit {commit[:8]}: {counts}. The logs are in {RESULTS / check.name}")
    return outcomes.count(PASSED) == len(check.steps)


def main(check: Check, root: Path, words: Sequence[str]) -> int:
    names = [step.name for step in check.steps]
    program = f"python -m tests.release_check {check.name}"
    parser = argparse.ArgumentParser(prog=program, description=__doc__)
    about = f"run only these, even if they have passed: {', '.join(names)}"
    parser.add_argument("steps", nargs="*", metavar="STEP", help=about)
    parser.add_argument("--table", action="store_true", help="only print the saved results")
    arguments = parser.parse_args(words)
    if unknown := [name for name in arguments.steps if name not in names]:
        parser.error(f"there is no step {unknown[0]}; choose from {', '.join(names)}")

    tree = read_tree(root)
    if check.since is not None and not is_ancestor(root, check.since, of=tree.commit):
        raise SystemExit(f"the history lacks the last release, {check.since}: use a full clone")
    if tree.changes:
        if arguments.table:
            print_table(check, root, tree.commit)
        advice = "A release is a commit: commit or remove these changes first."
        raise SystemExit("\n".join([*tree.changes, advice]))
    if arguments.table:
        return 0 if print_table(check, root, tree.commit) else 1

    (root / RESULTS).mkdir(parents=True, exist_ok=True)
    with (root / RESULTS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SystemExit("another release check is running here: wait for it") from None

        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            run_steps(check, choose(check, arguments.steps, root, tree.commit), root, tree, lock)
        except KeyboardInterrupt:
            print(f"\nInterrupted. `make {check.name}` runs the steps that have not passed.")
    return 0 if print_table(check, root, tree.commit) else 1
