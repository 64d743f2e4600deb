"""Release 2 is on trial, while the link `current` still leads to release 1."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from otp.core.tree import WireChild
from otp.releases import packages, save
from otp.releases.wrong_release import NewChild, ReleaseFolders, check_imports, check_processes

WAIT = "echo; read line"
PYTHON = "bin/python -Sc 'print(flush=True); open(0).read()'"


@pytest.fixture
def top(tmp_path):
    for name in ("1", "2", "shared"):
        folder = tmp_path / name
        for inner in ("src", ".venv/bin", site(folder)):
            (folder / inner).mkdir(parents=True)
        (folder / "run.sh").write_text(WAIT)
        (folder / ".venv/pyvenv.cfg").touch()
        (folder / ".venv/bin/python").symlink_to(os.path.realpath(sys.executable))
    (tmp_path / "current").symlink_to("1")
    (tmp_path / "1/uploads").mkdir()
    (tmp_path / "2/media").symlink_to("../1/uploads")
    return tmp_path


def site(folder):
    return Path(packages.site_of(f"{folder}/.venv/bin/python"))


def folders(top):
    return ReleaseFolders(str(top / "2"), known=[str(top)], link=str(top / "current"))


def problem_of(top, script, cwd="2"):
    spec = WireChild("web", kind="program", command=("sh", "-c", script), cwd=str(top / cwd))
    pipe = subprocess.PIPE
    with subprocess.Popen(spec.command, cwd=spec.cwd, stdin=pipe, stdout=pipe) as process:
        assert process.stdout.readline()
        return check_processes([NewChild("web", spec, [process.pid])], folders(top)).problem


@pytest.mark.parametrize(
    "script", [f"cd ../current; {WAIT}", f"(cd ../1/src; {WAIT}); true", "sh -eu ../current/run.sh"]
)
def test_a_process_in_another_release_is_found(top, script):
    assert f"web runs from {top}/1" in problem_of(top, script)


def test_a_worker_in_another_release_may_have_been_sent_there_by_a_web_server(top):
    assert "web server" in problem_of(top, f"(cd ../current; {WAIT}); true")
    assert "web server" not in problem_of(top, f"cd ../current; {WAIT}")


@pytest.mark.parametrize(
    ("script", "cwd"),
    [
        ("sh run.sh ../current/run.sh", "2"),
        (f"cd media; {WAIT}", "2"),
        ("cd ../shared; sh run.sh", "2"),
        (f"cd ..; {WAIT}", "2"),
        ("sh ../2/run.sh", "1"),
    ],
)
def test_data_shared_folders_and_a_declared_cwd_are_accepted(top, script, cwd):
    assert not problem_of(top, script, cwd)


def test_the_old_environment_is_accepted_while_it_has_the_same_packages(top):
    assert not problem_of(top, f"../1/.venv/{PYTHON}")
    (site(top / "2") / "flask-3.dist-info").mkdir()
    assert f"packages of {top}/1/.venv" in problem_of(top, f"../1/.venv/{PYTHON}")


@pytest.mark.long
@pytest.mark.parametrize(("layout", "is_wrong"), [("src", True), (".", False)])
def test_a_copied_editable_install_is_found_unless_the_release_comes_first(top, layout, is_wrong):
    for name in "12":
        (top / name / layout / "shop.py").touch()
    (site(top / "2") / "shop.pth").write_text(str(top / "1" / layout))
    project = save.project_of([], ["shop"], f"{top}/current", f"{top}/current/.venv/bin/python")
    code = save.save(project, str(top / "shared"), str(top / "2"))
    assert bool(check_imports(code, folders(top)).problem) == is_wrong
    assert bool(problem_of(top, f".venv/{PYTHON}")) == is_wrong


@pytest.mark.long
def test_the_old_environment_is_refused_if_a_local_package_has_other_sources(top):
    def install(release, source):
        info = site(top / release) / "shop-1.dist-info"
        info.mkdir(exist_ok=True)
        (info / "direct_url.json").touch()
        (info / "RECORD").write_text(f"shop.py,{source}\n../../../bin/shop,{release}")

    install("1", "same")
    install("2", "same")
    assert not problem_of(top, f"../1/.venv/{PYTHON}")
    install("2", "other")
    assert f"packages of {top}/1/.venv" in problem_of(top, f"../1/.venv/{PYTHON}")
