"""Two dead ends: the previous release is broken too, or the data is ahead of it."""

from __future__ import annotations

import pytest

from tests.going_back.judge import commands_in
from tests.system.releases.test_going_back import (
    MIGRATE,
    MODEL,
    PREPARE,
    deploy_up_to,
    linked,
    migration_notes,
    release,
    restart,
    runs,
)

pytestmark = pytest.mark.long
BREAKS_LATER = """
class Model(Plain):
    def __init__(self):
        assert not os.path.exists({broken!r})
"""


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_rollback_to_a_broken_release_names_the_ones_before_it(project, has_restarted):
    broken = project.folder / "broken"
    deploy_up_to(project, 2, MODEL)
    third = release(project, 3, BREAKS_LATER.format(broken=str(broken)))
    assert project.deploy(third).state == "done"
    assert project.deploy(release(project, 4)).state == "done"
    if has_restarted:
        restart(project)
    broken.touch()

    (note,) = [line for line in project.otp("rollback").stderr.splitlines() if "too" in line]
    nearest, oldest = commands_in(note)
    project.otp(*nearest)

    assert oldest[-1].endswith("releases/1")
    assert linked(project) == "2"
    assert project.versions("model") == [2]


def test_a_start_after_an_offline_rollback_skips_the_old_migration(project):
    deploy_up_to(project, 2, MIGRATE, MODEL)
    project.stop()
    project.otp("rollback", "--offline")

    project.run()

    assert project.versions("model") == [1]
    assert runs(project) == ["1", "2"]
    assert "release 2 may have changed the data" in migration_notes(project)[0]


def test_a_start_without_the_migration_does_not_end_its_skip(project):
    deploy_up_to(project, 2, PREPARE, MIGRATE, MODEL)
    project.rollback()
    project.stop()
    assert project.otp("run", "-d", "--only", "prepare,model").returncode == 0
    project.otp("stop")

    project.run()

    assert project.versions("model") == [1]
