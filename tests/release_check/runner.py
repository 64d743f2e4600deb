"""Runs the checks of a release that the current commit has not passed yet."""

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

from tests.release_check.steps import Step

RESULTS = Path("build/release-check")
KEEPER = Path(__file__).with_name("keeper.py")
PASSED = "passed"
FAILED = "failed"
NOT_RUN = "not run"
LEFT_OUT = "left out"
CANNOT_RUN = 77
MAKE_CANNOT_RUN = re.compile(rf"make: \*\*\* \[.*\] \w+ {CANNOT_RUN}")
"""make exits with 2 after any error, but its last line has the exit code of the recipe."""
NARROWING = re.compile(r"MAKE\w+|MFLAGS|(DURABLE_)?ARGS|(SHARD_)?SEEDS|SOAK_\w+|PYTEST_ADDOPTS")
"""Steps do not inherit these variables, with which they could pass without checking everything."""


class Result(NamedTuple):
    outcome: str
    note: str = ""
    seconds: int | None = None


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


def load(folder: Path, step: Step) -> Result:
    try:
        return Result(**json.loads((folder / f"{step.name}.json").read_text("utf-8")))
    except FileNotFoundError:
        return Result(NOT_RUN, "not started")
    except ValueError, TypeError:
        return Result(NOT_RUN, "its saved result is damaged")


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


def judge(step: Step, code: int | None, output: str) -> Result:
    lines = output.strip().splitlines()
    if code == 2 and lines and MAKE_CANNOT_RUN.fullmatch(lines[-1]):
        code = CANNOT_RUN
        lines.pop()

    if code is None:
        return Result(FAILED, f"it exceeded its limit of {step.minutes_max:g} minutes")
    if code == CANNOT_RUN:
        outcome = LEFT_OUT if step.is_optional else NOT_RUN
        return Result(outcome, lines[-1] if lines else "it cannot run here")
    if code != 0:
        return Result(FAILED, f"exit code {code}")
    if skipped := sum(map(int, re.findall(r"^SKIPPED \[(\d+)\]", output, re.MULTILINE))):
        return Result(PASSED, f"skipped tests: {skipped}; its log says why")
    return Result(PASSED)


def run_steps(steps: Sequence[Step], root: Path, tree: Tree, lock: IO[str]) -> None:
    folder = root / RESULTS / tree.commit
    folder.mkdir(exist_ok=True)
    for step in steps:
        if load(folder, step).outcome == PASSED:
            continue
        log = folder / f"{step.name}.log"
        print(f"{time.strftime('%T')} {step.name}: {log.relative_to(root)}", flush=True)

        # This result remains if we are stopped, in whichever way.
        save(folder, step, Result(NOT_RUN, "interrupted, or still running"))
        began = time.monotonic()
        code = execute(step, root, log, lock)
        seconds = round(time.monotonic() - began)

        if change := describe_change(tree, read_tree(root)):
            save(folder, step, Result(NOT_RUN, change, seconds))
            return
        result = judge(step, code, log.read_text("utf-8", errors="replace"))
        save(folder, step, result._replace(seconds=seconds))
        print(f"{time.strftime('%T')} {step.name}: {result.outcome}", flush=True)


def print_table(steps: Sequence[Step], root: Path, commit: str) -> bool:
    """Returns whether all steps have passed, apart from optional ones that cannot run here."""
    print(f"\n{'step':<16} {'result':<8} {'seconds':>7}")
    outcomes = []
    for step in steps:
        result = load(root / RESULTS / commit, step)
        seconds = "-" if result.seconds is None else result.seconds
        print(f"{step.name:<16} {result.outcome:<8} {seconds:>7}  {result.note}".rstrip())
        outcomes.append(result.outcome)

    counts = ", ".join(f"{outcomes.count(each)} {each}" for each in (PASSED, FAILED, NOT_RUN))
    if left_out := outcomes.count(LEFT_OUT):
        counts += f", {left_out} {LEFT_OUT}"
    print(f"commit {commit[:8]}: {counts}. The logs are in {RESULTS / commit}")
    return outcomes.count(PASSED) + left_out == len(steps)


def main(steps: Sequence[Step], root: Path, words: Sequence[str]) -> int:
    names = [step.name for step in steps]
    parser = argparse.ArgumentParser(prog="python -m tests.release_check", description=__doc__)
    about = f"run only these: {', '.join(names)}"
    parser.add_argument("steps", nargs="*", metavar="STEP", default=names, help=about)
    parser.add_argument("--table", action="store_true", help="only print the saved results")
    arguments = parser.parse_args(words)
    if unknown := [name for name in arguments.steps if name not in names]:
        parser.error(f"there is no step {unknown[0]}; choose from {', '.join(names)}")

    tree = read_tree(root)
    if tree.changes:
        if arguments.table:
            print_table(steps, root, tree.commit)
        advice = "A release is a commit: commit or remove these changes first."
        raise SystemExit("\n".join([*tree.changes, advice]))
    if arguments.table:
        return 0 if print_table(steps, root, tree.commit) else 1

    (root / RESULTS).mkdir(parents=True, exist_ok=True)
    with (root / RESULTS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SystemExit("another release check is running here: wait for it") from None

        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            run_steps([step for step in steps if step.name in arguments.steps], root, tree, lock)
        except KeyboardInterrupt:
            print("\nInterrupted. The same command continues the check.")
    return 0 if print_table(steps, root, tree.commit) else 1
