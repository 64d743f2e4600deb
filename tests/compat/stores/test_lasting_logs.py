"""The logs that `lasting_logs.py` has saved are found after a stop, and continued by a new node."""

import contextlib
import os
from pathlib import Path

import pytest

from otp.client.projects.production_logs import default_folder
from otp.spec.tree import NodeOptions
from tests.compat.releases import archives
from tests.compat.stores.lasting_logs import OLD_LINE, log_and_stop
from tests.compat.stores.nodes import command


def log_folder(project):
    file = f"{project}/supervisors.yaml"
    return Path(default_folder("shop", NodeOptions(name="p"), file, os.environ))


def install_logs(project):
    """A log folder belongs to the path of its project, so the archive's path is replaced."""
    state = Path(os.environ["OTP_RUNS_DIR"])
    state.mkdir(mode=0o700)
    (project / "logs").rename(state / "logs")

    origin = (project / "origin.txt").read_text()
    old = log_folder(origin)
    assert old.is_dir(), "an upgraded node would choose another log folder"
    new = old.rename(log_folder(project))
    owner = Path(f"{old}.json").rename(f"{new}.json")
    owner.write_text(owner.read_text().replace(origin, str(project)))


@pytest.mark.parametrize("archive", archives("-stores", after="3b931fd4"))
def test_the_logs_of_a_stopped_project_are_found_and_continued(data):
    project = (data / "lasting-logs").resolve()
    install_logs(project)

    assert OLD_LINE in command("logs", "--name", "p", "web")
    with contextlib.chdir(project):
        assert OLD_LINE in command("logs", "web")
    assert OLD_LINE in log_and_stop(project, "after the upgrade")
