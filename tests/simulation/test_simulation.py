"""Runs the simulator. `python -m tests.simulation --seed N --trace` replays a failing seed."""

from __future__ import annotations

import itertools
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from ballot.election.messages import CreateElection, OpenElection
from otp.replication.messages import Ack
from otp.replication.writer import WriterMachine
from tests.ballot.samples import definition
from tests.simulation.runs import ballot, command, run
from tests.simulation.world import CALM, CHANGING, Shape, World

SEEDS, SEEDS_LONG = range(40), range(40, 250)
"""`make simulate` runs 2,000."""
ROOT = Path(__file__).resolve().parents[2]
EVENTS = (
    *(
        "crash",
        "writer crash",
        "freeze",
        "wipe",
        "partition",
        "store down",
        "killed between effects",
        "sent but never saved",
    ),
    *("new members", "other members", "hand-over", "ring change", "pending epoch replaced"),
    *("dismissed", "replaced", "cut off", "lost quorum", "killed after 21 days", "passed on"),
    "recovered from a journal",
    *("Promise", "Refuse", "FetchChunk", "Gap", "Adopt", "NoCopy", "HeartbeatOk", "PreVoteGranted"),
    *("answer Recorded", "answer Refused", "answer Outcome", "answer Projected", "answer Retry"),
)
"""What must happen at least once. A simulation without faults proves nothing."""
RARE_EVENTS = ("recovered from a copy", "recovered without the last ballots")
"""What only the long run must show."""
LATER_STARTS = ("follower begins later", "writer begins later", "empty copy begins later")
TRIMMED_EVENTS = {
    1: ("lost quorum", "killed between effects"),
    3: (*LATER_STARTS, "lost quorum", "other members", "wipe", "cut off"),
    5: (*LATER_STARTS, "lost quorum", "other members", "wipe", "cut off"),
    CHANGING: tuple(f"from {a} to {b} copies" for a, b in ((1, 3), (3, 5), (5, 3), (3, 1), (5, 1))),
}
"""What the long runs with trimming must show, for each number of copies."""


@pytest.mark.parametrize(
    ("seeds", "events"),
    [
        pytest.param(SEEDS, EVENTS, id="quick"),
        pytest.param(
            SEEDS_LONG,
            EVENTS + RARE_EVENTS,
            id="long",
            marks=[pytest.mark.long, pytest.mark.very_long],
        ),
    ],
)
def test_every_guarantee_holds(seeds: Sequence[int], events: Sequence[str]) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds:
        result = run(seed, copies=5, trims=False, far=False, lasting=False)
        replay = f"--seed {seed} --copies 5 --no-trim --no-far --no-lasting --trace"
        assert result.problem is None, f"{replay}: {result.problem}"
        seen.update(result.counts)
    assert [event for event in events if not seen[event]] == []
    assert not seen["Trimmed"]


@pytest.mark.parametrize(
    "is_thorough", [False, pytest.param(True, marks=pytest.mark.long)], ids=["quick", "long"]
)
@pytest.mark.parametrize("copies", [1, 3, 5, CHANGING])
def test_every_guarantee_holds_for_trimmed_logs(copies: int | str, is_thorough: bool) -> None:
    """Runs seeds until all events have happened. `make simulate` runs many more."""
    missing = {"answer Recorded", "writer crash", *(TRIMMED_EVENTS[copies] if is_thorough else ())}
    for seed in range(50):
        result = run(seed, copies=copies, trims=True, far=False, lasting=False)
        replay = f"--seed {seed} --copies {copies} --trim --no-far --no-lasting --trace"
        assert result.problem is None, f"{replay}: {result.problem}"
        missing -= {*result.counts}
        if seed and not missing:
            break
    assert missing == set()


def test_seeds_draw_all_kinds_of_logs() -> None:
    drawn = {Shape.drawn(seed, None, None) for seed in range(200)}
    assert drawn == {*itertools.starmap(Shape, itertools.product((1, 3, 5), *[(False, True)] * 2))}


@pytest.mark.long
def test_a_seed_reproduces_its_run() -> None:
    one, two, other = run(7, tracing=True), run(7, tracing=True), run(8, tracing=True)
    assert one == two
    assert len(one.trace) > 100
    assert one.trace != other.trace


@pytest.mark.long
def test_the_command_replays_a_seed() -> None:
    command = [sys.executable, "-m", "tests.simulation", "--seed", "7", "--seeds", "2", "--trace"]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert lines[-1] == "2 passed, 0 failed"
    assert lines[-2] == "seeds 7 to 8"
    assert lines[:-2] == run(7, tracing=True).trace + run(8, tracing=True).trace


def test_acknowledgements_after_the_commit_wait_for_the_next_step(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They must not delay the next ballot."""
    steps: list[tuple[bool, list[Any]]] = []
    step = WriterMachine.step

    def recorded(machine: WriterMachine, inputs: Any, now: float) -> Any:
        steps.append((machine.idle, [*inputs]))
        return step(machine, inputs, now)

    monkeypatch.setattr(WriterMachine, "step", recorded)
    world = World(1)
    world.conditions = CALM
    requests = [command(CreateElection, 1, definition=definition()), command(OpenElection, 2)]
    for number, request in enumerate([*requests, *(ballot(n, f"v{n}") for n in range(3, 40))]):
        world.submit(request.command_id, request)
        assert world.run(10.0, until=lambda: not world.waiting), number
    assert world.run(1.0) is False and not world.writer.copy.busy  # they came with a tick
    late = [inputs for idle, inputs in steps if idle and any(isinstance(i, Ack) for i in inputs)]
    assert late and not any(all(isinstance(i, Ack) for i in inputs) for inputs in late)
