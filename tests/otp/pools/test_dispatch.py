"""The take-back of calls: no item runs twice, none is lost, and a crash fails only its own."""

from collections import Counter

import pytest

from otp.pools import dispatch
from otp.pools.dispatch import AHEAD_MAX, LOSSES_MAX, Backlog, Call, Dispatcher
from tests.otp.pools.simulation import World

EVENTS = {"ahead", "taken back", "timeout", "recycled", "killed", "chunk goes on"}


def simulate(seeds):
    seen = Counter()
    for seed in seeds:
        try:
            seen += World(seed).run()
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
    return seen


@pytest.mark.parametrize(
    "seeds", [range(150), pytest.param(range(150, 1500), marks=pytest.mark.long)]
)
def test_simulated_workers_die_at_every_step(seeds):
    assert simulate(seeds).keys() == EVENTS | {"done", "failed", "cancelled"}


def forget_skips(dispatcher, backlog, tickets, take_back=Dispatcher.take_back):
    take_back(dispatcher, backlog, tickets)
    backlog.skips -= tickets


@pytest.mark.parametrize(
    "bugs",
    [
        {"Dispatcher.take_back": forget_skips, "Dispatcher.skipped": lambda *_: None},
        {"Backlog.runs": lambda backlog, call: call in backlog.calls},
        {"Dispatcher.cancel": lambda dispatcher, call: dispatcher.remove(call) or True},
    ],
    ids=["new calls before the skips", "a kill for an ended call", "a late cancel"],
)
def test_the_simulation_finds_a_planted_bug(monkeypatch, bugs):
    for name, bug in bugs.items():
        monkeypatch.setattr(f"{dispatch.__name__}.{name}", bug)

    with pytest.raises(AssertionError):
        simulate(range(1500))


def waiting(count):
    dispatcher = Dispatcher()
    dispatcher.add(Call(0, abs, (), None, print, number) for number in range(count))
    return dispatcher


def fill(dispatcher, backlog, workers=1):
    backlog.is_open = True
    count = dispatcher.room(backlog, workers)
    for _ in range(count):
        dispatcher.sent(backlog, dispatcher.pop(), 0.0)
    return count


@pytest.mark.parametrize(("microseconds", "depth"), [(1, AHEAD_MAX), (2_400, 5), (50_000, 1)])
def test_a_worker_gets_about_ten_milliseconds_of_work(microseconds, depth):
    dispatcher, backlog = waiting(1000), Backlog(None)
    for _ in range(10):
        fill(dispatcher, backlog)
        while backlog.calls:
            dispatcher.answered(backlog, microseconds)

    assert fill(dispatcher, backlog) == depth


def test_a_fast_worker_leaves_the_others_their_share():
    backlog = Backlog(None)
    backlog.depth = AHEAD_MAX

    assert fill(waiting(4), backlog, workers=4) == 1


def test_a_call_whose_reading_kills_each_worker_fails_in_the_end():
    dispatcher = waiting(2)
    lost = []
    for _ in range(LOSSES_MAX):
        backlog = Backlog(None)
        tickets = fill(dispatcher, backlog)
        lost.append(
            [loss.call.key for loss in dispatcher.exited(backlog, tickets, -1, is_killed=False)]
        )

    assert lost == [[]] * (LOSSES_MAX - 1) + [[0]]
    assert [call.key for call in dispatcher.queue] == [1]


def test_calls_whose_answers_died_with_the_worker_fail_and_do_not_run_again():
    dispatcher, backlog = waiting(3), Backlog(None)
    backlog.depth = 3
    fill(dispatcher, backlog)

    losses = dispatcher.exited(backlog, 1, -1, is_killed=False)

    assert [loss.call.key for loss in losses] == [0, 1]
    assert [call.key for call in dispatcher.queue] == [2]
