"""Fixed seeds of the judge. `make soak` draws new ones."""

from __future__ import annotations

from collections import Counter

import pytest

from otp.supervisor.releases.file import ReleaseFile
from otp.supervisor.releases.memory import ReleaseMemory
from otp.updates import migrations
from otp.updates.migrations import MigrationWatch
from otp.updates.next_step import NextStep
from otp.updates.update import Update
from tests.going_back import bad_days, simulated
from tests.going_back.draws import draw_tree
from tests.going_back.judge import WayBackLost
from tests.otp.updates.simulated_node import ignore


def play(seeds, part=simulated):
    seen = Counter()
    for seed in seeds:
        print(f"python -m tests.going_back --seed {seed}")
        seen += part.play(seed, tell=ignore)
    return seen


def test_the_messages_lead_back_to_the_last_good_release():
    seen = play([20])

    assert seen["rollback"]
    assert seen["rollback --offline"]
    assert seen["deploy --no-migrate"]


@pytest.mark.parametrize("seed", [5000046, 37560300])
def test_a_node_that_is_doomed_before_a_repair_goes_back_offline(seed):
    story = []
    simulated.play(seed, tell=story.append)

    repairs = [step for step in "\n".join(story).split("\n--- ") if step.startswith("repair")]
    assert any("$ otp rollback --offline" in step for step in repairs)


def test_a_repair_passes_although_the_old_migration_fails_and_its_group_crashes():
    assert play([882508176])["repairs"]


def test_a_way_back_never_waits_for_the_outgoing_migration(monkeypatch):
    def draw_without_followers(choices, *, slowness):
        tree = draw_tree(choices, slowness=slowness)
        tree.fields["update"] = {"group": False}
        return tree

    monkeypatch.setattr(simulated, "draw_tree", draw_without_followers)
    story = []
    simulated.play(704130281, tell=story.append)

    assert not any("waits for" in one or "is waiting for" in one for one in story)


@pytest.mark.long
@pytest.mark.very_long
def test_many_trees_and_defects_never_lose_the_way_back():
    seen = play([*range(1, 151), 8421500])  # in the last one, nothing retries the old migration

    assert seen["repairs"]
    assert seen["releases behind the data"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "method", "problem"),
    [
        (ReleaseFile, "write", "no advice leads to|an old migration|survive a reboot"),
        (MigrationWatch, "note", "status is silent"),
        (ReleaseMemory, "skips", "an old migration|survive a reboot|no advice|has exited"),
    ],
)
def test_the_judge_notices_a_node_that_forgets(monkeypatch, cls, method, problem):
    monkeypatch.setattr(cls, method, ignore)

    with pytest.raises(WayBackLost, match=problem):
        play(range(1, 151))


BAD_DAYS = [*range(1, 101), 184, 198, 249, 365, 421, 666]
"""The last ones have groups, and nested supervisors that give up."""


def test_on_bad_days_the_last_lines_lead_to_a_tree_that_serves():
    seen = play([4, 34], bad_days)  # an outage, and a migration that hangs

    assert seen["bad days: rollback"]
    assert seen["bad days: deploy --no-migrate"]


@pytest.mark.long
def test_many_bad_days_have_a_way_out():
    seen = play(BAD_DAYS, bad_days)

    for command in ("deploy --no-migrate", "rollback", "stop", "stop --keep", "start"):
        assert seen[f"bad days: {command}"]


def test_a_rollback_that_fails_between_two_crashes_names_the_release_before():
    assert play([9101259], bad_days)["bad days: deploy --no-migrate"]


def test_skipping_a_migration_names_the_child_that_then_fails_to_start():
    assert play([125646246, 125646691], bad_days)["bad days: deploy --no-migrate"]


def sleep_through_run(update, path, seconds):
    return update.until(lambda: not update.supervisors.process_at(path), seconds)


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "name", "mistake", "problem"),
    [
        (migrations, "await_run", sleep_through_run, "nobody has woken|has taken"),
        (NextStep, "_past_migration", lambda *_, **__: "", "no command|does not serve"),
        (NextStep, "_without", lambda *_: "", "no command|does not serve"),
        (Update, "wake_soon", ignore, "nobody has woken"),
    ],
)
@pytest.mark.very_long
def test_the_judge_notices_a_dead_end(monkeypatch, owner, name, mistake, problem):
    monkeypatch.setattr(owner, name, mistake)

    with pytest.raises(AssertionError, match=problem):
        play(BAD_DAYS, bad_days)


@pytest.mark.long
@pytest.mark.parametrize("part", [simulated, bad_days])
def test_production_trees_never_lose_the_way_back(part):
    for seed in range(1, 21):
        print(f"python -m tests.going_back --production --seed {seed}")
        part.play(seed, tell=ignore, production=True)
