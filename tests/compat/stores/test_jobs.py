"""What `jobs.py` has saved still counts."""

import json

import pytest

from tests.compat.releases import archives
from tests.compat.stores.jobs import last_alert, successes, watched
from tests.compat.stores.nodes import wait_for

pytestmark = pytest.mark.parametrize("archive", archives("-stores", after="39bb7efe"))


def test_the_state_files_keep_the_last_successes_and_the_open_alert(data):
    folder = data / "jobs"
    saved = json.loads((folder / "successes.json").read_text())
    with watched(folder):
        wait_for(successes, saved)
        wait_for(lambda: last_alert(folder), "recovery")


def test_the_record_of_a_cluster_keeps_the_last_success_of_a_singleton(data):
    folder = data / "jobs"
    saved = json.loads((folder / "successes.json").read_text())
    (state_file,) = folder.glob("jobs-*.json")
    state_file.unlink()
    with watched(folder):
        wait_for(successes, saved | {"local": None})
