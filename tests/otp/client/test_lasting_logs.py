"""The default log folder of `otp run` and `production: true`, and `otp logs` after a stop."""

import errno
import fcntl
import json
import os
from pathlib import Path

import pytest

import otp
from otp.client.projects import production_logs, project
from otp.client.service import systemd_unit
from otp.client.start import make_config
from otp.core.node_files import run_marker
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, is_one_line, run_otp

CHILDREN = "children: [{id: web, command: [sh, -c, 'echo hi; exec sleep 99'], ready: {log: hi}}]"


@pytest.fixture(autouse=True)
def state(home, tmp_path, monkeypatch):
    """`home` is the state folder too. No services are installed."""
    monkeypatch.setattr(systemd_unit, "SYSTEM_FOLDER", tmp_path / "system")
    monkeypatch.setattr(systemd_unit, "user_folder", lambda: tmp_path / "units")


@pytest.fixture
def logs_in(otp_main, monkeypatch):
    def run(folder, *words):
        monkeypatch.chdir(folder)
        return otp_main("logs", *words)

    return run


def tree_in(folder, node="{}", production="true"):
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / project.FILE
    file.write_text(f"id: shop\nproduction: {production}\nnode: {node}\n{CHILDREN}\n")
    return file


def configure(file, **options):
    return make_config(otp.load(file), file=str(file), **options)


def ran(file, text="hi", **options):
    """Leaves what a node would leave after writing `text`. Returns its log folder."""
    config = configure(file, **options)
    folder = Path(config.logs.folder)
    folder.mkdir(exist_ok=True)
    line = {"at": 1, "node": config.name, "path": "shop/web", "stream": "stdout", "line": text}
    (folder / "shop@web.log").write_text(json.dumps(line) + "\n")
    run_marker.remove(config.run_dir)
    return folder


def switch(link, target):
    link.unlink(missing_ok=True)
    link.symlink_to(target)


@pytest.mark.parametrize("production", ["false", pytest.param("true", marks=pytest.mark.long)])
def test_logs_outlast_a_stop_and_still_reach_stdout(tmp_path, logs_in, otp_main, production):
    shop = tree_in(tmp_path / "shop", production=production).parent
    assert run_otp("run", "-d", "--log", "out", cwd=shop).returncode == 0
    try:
        diff = run_otp("diff", cwd=shop)
        assert "logs" not in diff.stdout + diff.stderr
    finally:
        otp_main("stop", "--name", "shop")
    done = logs_in(shop)
    assert done.returncode == 0
    assert "| hi\n" in done.stdout
    assert '"hi"' in (shop / "out").read_text()


@pytest.mark.long
def test_two_running_nodes_of_one_tree_have_their_own_folders(tmp_path, otp_start):
    tree = otp.load(tree_in(tmp_path))
    files = {Path(run_marker.read(otp_start(tree).run_dir).log_dir, "shop@web.log") for _ in "ab"}
    assert len(files) == 2
    eventually(lambda: all(file.exists() for file in files), within=SECONDS_MAX)


def test_a_starting_node_keeps_others_out(tmp_path):
    file = tree_in(tmp_path)
    first = configure(file, run_dir=f"{os.environ['OTP_RUNS_DIR']}-own")
    assert str(ran(file)) == f"{first.logs.folder}@2"
    run_marker.remove(first.run_dir)
    assert str(ran(file)) == first.logs.folder


def test_a_folder_that_is_being_taken_is_skipped(tmp_path, request):
    file = tree_in(tmp_path)
    folder = ran(file)
    lock = os.open(folder, os.O_RDONLY)
    request.addfinalizer(lambda: os.close(lock))
    fcntl.flock(lock, fcntl.LOCK_EX)
    assert ran(file) != folder


def test_the_folder_is_private_and_in_the_state_folder(tmp_path, home):
    folder = ran(tree_in(tmp_path))
    assert folder.parent == home / "logs"
    assert not (folder.stat().st_mode | folder.parent.stat().st_mode) & 0o077


def test_projects_and_names_are_kept_apart(tmp_path, logs_in):
    a, b = tree_in(tmp_path / "a"), tree_in(tmp_path / "b")
    ran(a, "of a")
    ran(b, "of b")
    staging = ran(a, "of staging", name="staging")
    assert logs_in(a.parent).stdout == "web | of a\n"
    assert f"--dir {staging}" in logs_in(a.parent).stderr
    assert logs_in(b.parent).stdout == "web | of b\n"
    assert logs_in("/", "--name", "staging").stdout == "web | of staging\n"
    is_one_line(logs_in(tmp_path), 1, "no node is running", "--name: local, staging")
    is_one_line(logs_in(a.parent, "--name", "other"), 1)


def test_the_node_of_another_copy_does_not_hide_the_logs(tmp_path, logs_in):
    a, b = tree_in(tmp_path / "a"), tree_in(tmp_path / "b")
    ran(a, "of a")
    ran(b, "of b")
    run_marker.record_exit(configure(b).run_dir, "it gave up", ())
    assert logs_in(a.parent).stdout == "web | of a\n"
    assert "it gave up" in logs_in(b.parent).stderr


@pytest.mark.parametrize(
    ("name", "node"), [("current", "{}"), ("live", "{release: .}"), ("live", "{}")]
)
def test_releases_behind_a_link_share_a_folder(tmp_path, logs_in, name, node):
    link = tmp_path / "shop" / name
    folders = set()
    for release in ("abc", "def"):
        switch(link, tree_in(link.parent / "releases" / release, node).parent)
        folders.add(ran(link / project.FILE))
    assert len(folders) == 1
    assert logs_in(link).stdout == "web | hi\n"
    assert logs_in(link.resolve()).stdout == "web | hi\n"
    if name == "current":
        assert logs_in(link.parent).stdout == "web | hi\n"
        assert logs_in(link.parent / "releases/abc").stdout == "web | hi\n"


def test_a_name_that_comes_from_a_release_folder_does_not_count(tmp_path):
    first = ran(tree_in(tmp_path / "41"), name="41", is_project=True)
    assert ran(tree_in(tmp_path / "42")) == first


@pytest.mark.parametrize("systemd", ["252", "254", "254 after 252"])
def test_the_logs_of_a_service_are_found(tmp_path, logs_in, monkeypatch, systemd):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    old = tmp_path / ".config/shop"
    new = tmp_path / ".local/state/shop"
    if systemd == "254 after 252":
        old.mkdir(mode=0o700, parents=True)
        new.parent.mkdir(parents=True)
        new.symlink_to(old)
    file = tree_in(tmp_path / "app")
    os.utime(ran(file, "by hand") / "shop@web.log", (1, 1))
    environ = {"STATE_DIRECTORY": str(new if systemd == "254" else old)}
    ran(file, "as a service", name="shop", environ=environ)
    (tmp_path / "units").mkdir()
    unit = f"[Service]\nExecStart=python -m otp run {file} --name shop\nStateDirectory=shop\n"
    (tmp_path / "units/shop.service").write_text(unit)
    assert logs_in(file.parent).stdout == "web | as a service\n"


@pytest.mark.parametrize("production", ["true", "false"])
@pytest.mark.parametrize("written", ["out", "'${NOT_SET:-out}'"])
def test_a_written_folder_wins_and_is_found(tmp_path, logs_in, production, written):
    file = tree_in(tmp_path / "a", f"{{logs: {{dir: {written}}}}}", production)
    is_one_line(logs_in(file.parent), 1, "no node is running", "--dir")
    folder = ran(file, name="n")
    assert folder == file.parent / "out"
    assert logs_in(folder).stdout == logs_in(folder, "--name", "n").stdout == "web | hi\n"
    is_one_line(logs_in(folder, "--name", "other"), 1)


@pytest.mark.parametrize("node", ["{}", "{logs: {dir: out}}"])
def test_logs_are_found_although_the_tree_does_not_load(tmp_path, logs_in, node):
    file = tree_in(tmp_path, node)
    ran(file)
    file.write_text(file.read_text() + "wrong: field\n")
    assert logs_in(tmp_path).stdout == "web | hi\n"


@pytest.mark.parametrize("logs", ["{files: 0}", "{output: inherit}"])
def test_a_node_without_log_files_needs_no_folder(tmp_path, home, logs):
    run_marker.remove(configure(tree_in(tmp_path, f"{{logs: {logs}}}")).run_dir)
    assert not (home / "logs").exists()


def test_an_unusable_state_folder_names_the_field(tmp_path):
    file = tree_in(tmp_path)
    with pytest.raises(otp.StartError, match=r"logs\.dir"):
        configure(file, environ={"XDG_STATE_HOME": str(file)})


def test_without_a_usable_state_folder_otp_run_starts_and_says_so(
    tmp_path, home, logs_in, otp_main
):
    shop = tree_in(tmp_path / "shop", production="false").parent
    home.mkdir(mode=0o700, exist_ok=True)
    (home / "logs").touch()

    started = run_otp("run", "-d", cwd=shop)
    try:
        eventually(lambda: "| hi\n" in logs_in(shop).stdout, within=SECONDS_MAX)
    finally:
        otp_main("stop", "--name", "shop")

    assert started.returncode == 0
    assert "a stop will delete the logs" in started.stderr
    assert "`logs.dir`" in started.stderr


def test_a_folder_that_has_become_read_only_is_not_used(tmp_path, monkeypatch):
    file = tree_in(tmp_path, "{logs: {}}", production="false")
    folder = ran(file, keeps_logs=True)
    monkeypatch.setattr(os, "access", lambda path, _: path != str(folder))  # root may always write
    warnings = []

    config = configure(file, keeps_logs=True, warn=warnings.append)
    mark = run_marker.read(config.run_dir)
    run_marker.remove(config.run_dir)

    assert config.logs.folder == mark.log_dir == os.path.join(config.run_dir, "logs")
    assert "not writable" in warnings[0]


def test_a_node_of_a_program_leaves_no_logs(tmp_path, home):
    ran(tree_in(tmp_path, "{logs: {}}", production="false"))
    assert not (home / "logs").exists()


def test_the_folder_is_never_in_a_release(tmp_path):
    link = tmp_path / "current"
    switch(link, tree_in(tmp_path / "1").parent)
    with pytest.raises(otp.StartError, match=r"inside the release.*logs\.dir"):
        configure(link / project.FILE, environ={"HOME": str(link)})


def test_a_full_disk_does_not_prevent_a_restart(tmp_path, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "full")

    file = tree_in(tmp_path)
    folder = ran(file)
    monkeypatch.setattr(production_logs, "write_file", full)
    assert ran(file) == folder


def test_following_a_stopped_node_fails(tmp_path, logs_in):
    ran(tree_in(tmp_path))
    is_one_line(logs_in(tmp_path, "-f"), 1, "no node is running", "omit -f")


def test_two_files_in_one_folder_are_kept_apart(tmp_path):
    prod = tree_in(tmp_path).rename(tmp_path / "prod.yaml")
    staging = tree_in(tmp_path).rename(tmp_path / "staging.yaml")
    assert ran(prod) != ran(staging)


def test_a_linked_home_is_no_release(tmp_path):
    link = tmp_path / "ann"
    switch(link, tree_in(tmp_path / "disk").parent)
    assert ran(link / project.FILE, environ={"HOME": str(link)}).exists()
