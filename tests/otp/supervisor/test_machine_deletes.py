"""Children that an operator deletes while their supervisor is still starting."""

from __future__ import annotations

from collections import Counter

import pytest

from otp.core.requests import DeleteChild, RestartChild, StopChild, TerminateChild
from otp.supervisor import events as e
from tests.otp.supervisor.test_machine_random_updates import STRATEGIES, World
from tests.otp.supervisor.test_machine_ready import Slow, slow

STEPS = 12


def test_startup_ends_after_the_stopped_child_that_blocked_it_is_deleted() -> None:
    shell = Slow(slow("db"), slow("web"))
    assert shell.run(e.Begin()) == ["+db"]
    shell.run(e.Call(1, TerminateChild("db")))
    shell.run(e.Call(2, RestartChild("web")))
    shell.run(e.Call(3, DeleteChild("db")))

    assert shell.run(shell.ready("web")) == ["started"]


class Startup(World):
    """An operator stops, starts and deletes children at random, before all are ready."""

    def feed(self, incoming):
        effects = super().feed(incoming)
        self.seen["started"] += e.SupervisorStarted() in effects
        return effects

    def ask(self, request):
        self.seen["requests"] += 1
        number = self.seen["requests"]
        self.calls[number] = request
        has_started = self.seen["started"]
        effects = self.feed(e.Call(number, request))
        if isinstance(request, DeleteChild) and not has_started:
            self.seen["deleted during startup"] += e.Reply(number, e.Ok()) in effects

    def run(self):
        self.feed(e.Begin())
        for _ in range(STEPS):
            if self.processes and self.random.random() < 0.3:
                self.crash_or_obey()
            else:
                kind = self.random.choice([DeleteChild, RestartChild, StopChild, TerminateChild])
                self.ask(kind(self.random.choice([*self.specs])))

        # A stopped child may hold up startup, but a deleted one must not.
        self.settle()
        while stopped := [entry for entry in self.machine.entries() if entry.pid is None]:
            first = stopped[0]
            assert not first.waits, "it waits for a deleted child"
            self.ask(DeleteChild(first.id))
            assert self.machine.entry(first.id) is None
            self.settle()
        assert self.machine.exited or self.seen["started"] == 1
        self.end()


@pytest.mark.parametrize("strategy", STRATEGIES[:3])
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(40), id="few"),
        pytest.param(range(40, 400), marks=pytest.mark.long, id="many"),
    ],
)
def test_startup_ends_once_every_child_is_ready_or_deleted(strategy, seeds):
    seen = Counter()
    for seed in seeds:
        world = Startup(seed, strategy)
        try:
            world.run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        seen += world.seen
    assert seen["deleted during startup"] > 0
