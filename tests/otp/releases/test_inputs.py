"""What counts as an input of a release, and how git is asked for it."""

from __future__ import annotations

import os
import signal
import tempfile
import time
from pathlib import Path

import pytest

from otp.releases import git, inputs, packages, save
from otp.releases.comparison import Inputs, compare, is_saved
from tests.otp.releases.disk import commit, run_git


def changed(disk, code, old):
    names = compare(old, inputs.read(code), exempt=()).names
    return [name.removeprefix(f"{disk.folder}/") for name in names]


def fake_git(monkeypatch, folder, script):
    monkeypatch.setenv("PATH", str(folder))
    if script:
        (folder / "git").write_text(f"#!/bin/sh\n{script}\n")
        (folder / "git").chmod(0o755)


def test_documents_sources_and_local_changes_are_no_inputs(disk):
    files = ["README.md", "docs/a", ".github/a", "kiosk.py", "web/docs/a", "caf\udce9"]
    files = [f"app/{name}" for name in files]
    disk.write(*files, "app/db")
    commit(disk / "app")
    code = disk.save()
    old = inputs.record(code)
    disk.write(*files, text="new")
    commit(disk / "app")
    disk.write("app/db", "app/untracked", "app/.env", text="new")
    assert changed(disk, code, old) == ["app/.env", "app/caf\\xe9", "app/web/docs/a"]


@pytest.mark.long
def test_a_restored_file_may_have_been_cached_unlike_a_database_or_dotenv(disk):
    disk.write("app/db", "app/.env", "app/mail.html")
    commit(disk / "app")
    code = disk.save()
    old = inputs.record(code)
    disk.write("app/db", text="rows")
    os.utime(disk / "app/.env", (1, 1))
    assert not inputs.may_have_differed(old, inputs.record(code), exempt=())
    os.utime(disk / "app/mail.html", (1, 1))
    assert inputs.may_have_differed(old, inputs.record(code), exempt=())
    assert changed(disk, code, old) == []


@pytest.mark.long
def test_worktrees_and_submodules_are_listed_without_a_monitor(disk, monkeypatch):
    commit(disk / "app")
    run_git(disk / "app", "worktree", "add", "--detach", "../tree")
    disk.write("tree/theme/a.css")
    commit(disk / "tree/theme")
    run_git(disk / "tree", "add", "theme")
    run_git(disk / "tree", "config", "core.fsmonitor", f"touch {disk / 'ran'}")
    monkeypatch.setenv("GIT_DIR", "elsewhere")
    assert [*git.tracked(str(disk / "tree"), time.monotonic() + 60)] == [
        b"kiosk.py",
        b"theme/a.css",
    ]
    assert not (disk / "ran").exists()


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "cause"),
    [("", "not installed"), ("exit 1", "failed"), ("/bin/sleep 100", "took more than")],
)
def test_a_git_that_does_not_answer_is_not_an_empty_list(disk, monkeypatch, script, cause):
    disk.write("app/mail.html")
    commit(disk / "app")
    code = disk.save()
    old = inputs.record(code)
    fake_git(monkeypatch, disk.folder, script)
    if "sleep" in script:
        monkeypatch.setattr(git, "GIT_SECONDS_MAX", 0.05)
    handler = signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # exit codes are lost, as in a node
    try:
        new = inputs.record(code)
    finally:
        signal.signal(signal.SIGCHLD, handler)
    difference = compare(old, new, exempt=())
    assert cause in difference.skipped
    assert (difference.names, difference.compared) == ([], ("Python sources", "installed packages"))
    assert inputs.may_have_differed(new, old, exempt=())


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("owned", [".", "repository"])
def test_root_runs_git_as_the_owner(monkeypatch, owned):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "repository").mkdir()
        (folder / ".git").write_text("gitdir: repository\n")
        os.chown(folder / owned, 54321, 0)
        monkeypatch.setenv("SECRET", "leaked")
        script = r'printf "$(/usr/bin/id -u) $(/usr/bin/id -G)$SECRET\ta\000"'
        fake_git(monkeypatch, folder, script)
        assert git.tracked(name, time.monotonic() + 60) == {b"a": b"54321 65534"}
        monkeypatch.setattr(os, "geteuid", lambda: 1000)
        with pytest.raises(git.GitError, match="as the owner"):
            git.tracked(name, time.monotonic() + 60)


def test_included_files_belong_to_the_tree(disk):
    disk.write("a.yaml", text="children:\n- include: sub/b.yml\n# - include: other.yaml")
    disk.write("sub/b.yml", text='[{"include": "../a.yaml"}, {include: c.yaml, tree: c}]')
    disk.write("sub/c.yaml", "other.yaml")
    wanted = {str(disk / name) for name in ("a.yaml", "sub/b.yml", "sub/c.yaml")}
    assert inputs.tree_files(str(disk / "a.yaml")) == wanted


def test_a_repeated_install_is_no_change_but_other_files_or_another_python_are(disk):
    info = packages.site_of("env/bin/python") + "/a-1.dist-info"
    disk.write("env/bin/python", f"{info}/direct_url.json")
    (disk / "env/bin/python").chmod(0o755)
    disk.write("env/pyvenv.cfg", text="version_info = 3.11.2")
    disk.write(f"{info}/RECORD", text="a.py,1\na-1.dist-info/uv_cache.json,1")
    code = disk.save(python="env/bin/python")
    old = inputs.record(code)
    disk.write(f"{info}/RECORD", text="a.py,1\na-1.dist-info/uv_cache.json,2")
    assert not (save.differs(code) or changed(disk, code, old))
    disk.write(f"{info}/RECORD", text="a.py,2")
    disk.write("env/pyvenv.cfg", text="version_info = 3.11.9")
    assert changed(disk, code, old) == ["package a", "the Python interpreter"]


def test_git_uses_only_the_repository_whose_owner_was_checked(disk):
    commit(disk.folder)
    (disk / "app/.git").mkdir()
    with pytest.raises(git.GitError, match="failed"):
        git.tracked(str(disk / "app"), time.monotonic() + 60)


def test_a_submodule_of_the_same_name_does_not_make_a_module_saved():
    saved = Inputs(sources={b"/app/tests/__init__.py", b"/app/tests/shop.py"})
    assert not is_saved("shop", saved, ["/app"])
    assert is_saved("tests.shop", saved, ["/app"])
    assert is_saved("shop", saved, ["/app/tests"])
