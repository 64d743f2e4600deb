"""A short run of `random_deploys`, with each action and accident. `make soak` has all pairs."""

from __future__ import annotations

import pytest

from tests.system.releases.random_deploys import play, play_broken

pytestmark = pytest.mark.long
STEPS = (
    ("deploy", "nothing"),
    ("broken deploy", "kill fork servers"),
    ("nothing", "kill a worker"),
    ("rollback", "nothing"),
    ("deploy", "cancel"),
    ("deploy", "kill a worker"),
    ("deploy", "kill fork servers"),
    ("broken deploy", "nothing"),
    ("rollback", "cancel"),
    ("deploy", "kill the node"),
)


def test_release_folders_under_load_and_kills(otp_disk_path):
    play(otp_disk_path, 1, STEPS, in_place=False)


def test_files_that_change_in_place_under_load_and_kills(otp_disk_path):
    play(otp_disk_path, 2, STEPS[:4], in_place=True)


@pytest.mark.very_long
def test_the_messages_lead_back_from_broken_releases_and_restarts():
    play_broken(seed=1, steps=10)
