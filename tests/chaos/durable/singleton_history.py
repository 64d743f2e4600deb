"""Checks the records that the singletons have written themselves. It asks no node."""

from collections import Counter
from typing import NamedTuple

from tests.system.singletons import witness

JUMP_SECONDS = 3
"""A run this soon after a jump of the clock may have been due before the jump."""


class JobRun(NamedTuple):
    """One line of job.sh. `minute` is by the node's own clock."""

    node: str
    minute: int
    seconds_since_jump: int


def read_runs(folder):
    lines = (folder / "runs").read_text().splitlines()
    return [JobRun(node, int(minute), int(age)) for node, minute, age in map(str.split, lines)]


def count_moves(starts):
    """Returns how often "program", "job" and any "key" started on another node than before."""
    moves = Counter()
    nodes = {}
    for start in starts:
        if nodes.get(start.label, start.node) != start.node:
            moves[start.label.partition("-")[0]] += 1
        nodes[start.label] = start.node
    return moves


def violations(starts, runs):
    """Yields overlaps, wrong fences, and due times with several runs."""
    yield from witness.violations(starts)
    yield from (f"no fence: {start}" for start in starts if start.fence <= 0)
    minutes = Counter(run.minute for run in runs if run.seconds_since_jump > JUMP_SECONDS)
    for minute, count in minutes.items():
        if count > 1:
            yield f"one due time ran {count} times: {[run for run in runs if run.minute == minute]}"


def omissions(starts, runs, *, minutes, must_move):
    """Yields what should have happened. A cluster that starts nothing has no overlap either."""
    moves = count_moves(starts)
    for kind in ("program", "key"):
        if not any(start.label.startswith(kind) for start in starts):
            yield f"no {kind} has run"
        elif must_move and not moves[kind]:
            yield f"no {kind} has moved"
    if len(runs) < minutes / 2:  # faults and wrong clocks may cost some due times
        yield f"the job ran only {len(runs)} times in {minutes:g} minutes"
