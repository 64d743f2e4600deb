"""The chaos run's check of singletons catches planted violations, and a run that proves nothing."""

import pytest

from tests.chaos.durable.singleton_history import JobRun, omissions, violations
from tests.system.singletons.witness import Start


def start(label, node, fence, *, overlaps=False):
    return Start(label, node, pid=1, fence=fence, at=0.0, overlaps=overlaps)


FIRST = [start("program", "a", 5), start("key-1", "b", 3)]
MOVED = [*FIRST, start("program", "a", 5), start("program", "b", 8), start("key-1", "c", 7)]
RUNS = [JobRun("a", 100, 60), JobRun("b", 101, 60)]


def problems(starts, runs):
    return [*violations(starts, runs), *omissions(starts, runs, minutes=4, must_move=True)]


def test_a_right_history_passes():
    assert problems(MOVED, RUNS) == []


@pytest.mark.parametrize(
    ("starts", "runs", "text"),
    [
        ([*MOVED, start("program", "c", 9, overlaps=True)], RUNS, "overlap"),
        ([*MOVED, start("program", "c", 8)], RUNS, "did not grow"),
        ([*MOVED, start("program", "b", 7)], RUNS, "did not grow"),
        ([*MOVED, start("job", "b", 0)], RUNS, "no fence"),
        (MOVED, [*RUNS, JobRun("c", 100, 60)], "ran 2 times"),
        (MOVED, RUNS[:1], "the job ran only"),
        (MOVED[:-1], RUNS, "no key has moved"),
        (FIRST, RUNS, "no program has moved"),
        ([], RUNS, "no program has run"),
    ],
)
def test_a_planted_violation_is_caught(starts, runs, text):
    assert text in "\n".join(problems(starts, runs))
