"""The file of remembered releases, and `otp rollback --offline`, on folders without a node."""

from __future__ import annotations

import errno
import json
import os
import pwd
import shutil
import tempfile
from pathlib import Path

import pytest

from otp.cli.main import main
from otp.client.control.offline_rollback import go_back
from otp.client.service import systemd_unit
from otp.releases.remembered import Folder, History, LinkMoved, Unusable, decode, encode
from otp.supervisor.releases.file import ReleaseFile
from tests.support.forks import forks_with_threads
from tests.support.process_settings import umask

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")


@pytest.fixture
def shop(monkeypatch):
    """A project that other users can reach. Its link leads to the last of three releases."""
    with tempfile.TemporaryDirectory() as name:
        top = Path(name).resolve()
        top.chmod(0o755)
        with umask(0o022):
            for version in "123":
                (top / "shop/releases" / version).mkdir(parents=True)
        (top / "shop/current").symlink_to("releases/3")
        (top / "shop/supervisors.yaml").write_text("{{{")
        monkeypatch.setenv("OTP_RUNS_DIR", str(top / "runs"))
        monkeypatch.setenv("XDG_CONFIG_HOME", str(top / "config"))
        monkeypatch.delenv("OTP_NODE", raising=False)
        monkeypatch.setattr(systemd_unit, "SYSTEM_FOLDER", top / "system")
        with monkeypatch.context() as inside:
            inside.chdir(top / "shop")
            yield top / "shop"


def remember(shop, state=""):
    file = ReleaseFile(str(shop / "current"), str(state))
    *earlier, current = (str(shop / "releases" / version) for version in "123")
    folders = tuple(Folder(path, file.owner_of(path)) for path in earlier)
    file.save(History(Folder(current, file.owner_of(current)), folders))
    return file


def linked(shop):
    return (shop / "current").resolve().name


def offline(*words):
    return main(["rollback", "--offline", *map(str, words)])


def test_offline_goes_back_one_folder_at_a_time_without_a_tree(shop, capsys):
    remember(shop)
    assert [(offline(), linked(shop)) for _ in range(3)] == [(0, "2"), (0, "1"), (1, "1")]
    assert "no earlier release" in capsys.readouterr().err


@pytest.mark.parametrize("step", range(3))
def test_a_kill_after_any_step_keeps_the_way_back(shop, step):
    steps = iter(range(3))

    class Killed(ReleaseFile):
        def write(self, content):
            super().write(content)
            self.may_die()

        def move_link(self, folder):
            super().move_link(folder)
            self.may_die()

        def may_die(self):
            if next(steps) == step:
                raise SystemExit

    file = remember(shop)
    with pytest.raises(SystemExit):
        go_back(Killed(file.link))
    before = int(linked(shop))

    go_back(file)

    assert int(linked(shop)) == before - 1


def test_a_full_disk_does_not_block_the_way_back(shop):
    class Full(ReleaseFile):
        def write(self, content):
            raise OSError(errno.ENOSPC, "No space left on device")

    notes = go_back(Full(remember(shop).link)).notes

    assert linked(shop) == "2"
    assert "No space" in notes[1]


@pytest.mark.parametrize("target", ["releases/3", "releases/1"])
def test_a_link_that_was_moved_by_hand_has_no_history(shop, target):
    file = remember(shop)
    go_back(file)
    (shop / "current").unlink()
    (shop / "current").symlink_to(target)
    with pytest.raises(LinkMoved):
        file.load()


def test_another_link_inherits_nothing(shop):
    file = remember(shop)
    (shop / "staging").symlink_to("releases/3")
    other = ReleaseFile(str(shop / "staging"))
    assert other.load() is None

    shutil.copy(file.path, other.path)
    with pytest.raises(Unusable, match="belongs to the link"):
        other.load()


def test_a_project_below_another_does_not_move_its_link(shop):
    remember(shop)
    (shop / "blog").mkdir()
    (shop / "blog/supervisors.yaml").write_text("id: blog")
    os.chdir(shop / "blog")
    assert offline() == 2
    assert offline("") == 2
    assert linked(shop) == "3"

    os.chdir(shop)
    assert offline("--name", "blog") == 2


@pytest.mark.parametrize(
    "content",
    [b"", b"\0" * 9, b"\xff", b"[" * 10_000, b'{"format": 2}', b'{"format": 1}', "fifo", "folder"],
    ids=range(8),
)
def test_a_damaged_file_is_named(shop, capsys, content):
    path = remember(shop).path
    os.unlink(path)
    if isinstance(content, bytes):
        Path(path).write_bytes(content)
    else:
        {"fifo": os.mkfifo, "folder": os.mkdir}[content](path)

    assert offline("--json") == 1
    assert f"{path} is ignored" in json.loads(capsys.readouterr().out)["problem"]
    assert linked(shop) == "3"


@pytest.mark.parametrize("field", ["link", "path", "migrated"])
def test_a_name_that_a_node_could_not_send_counts_as_damage(field):
    names = {"link": "/current", "path": "/1", "migrated": "/3"} | {field: "/\udcff"}
    history = History(Folder("/2", 0), (Folder(names["path"], 0),), names["migrated"])

    with pytest.raises(Unusable, match="it is damaged"):
        decode(encode(names["link"], history), "/current", "/2")


def test_a_rollback_without_a_node_says_how_to_pass_a_deleted_folder(shop, capsys):
    remember(shop)
    (shop / "releases/2").rmdir()

    assert main(["rollback"]) == 1
    assert f"`ln -sfn {shop}/releases/1 {shop}/current`" in capsys.readouterr().err


@needs_root
@pytest.mark.parametrize("what", ["file", "folder"])
def test_another_owner_is_refused(shop, capsys, what):
    file = remember(shop)
    os.chown(file.path if what == "file" else shop / "releases/2", 1234, 1234)

    assert offline() == 1
    assert "belongs to user 1234" in capsys.readouterr().err
    assert linked(shop) == "3"


def install(folder, drop_in):
    (folder / "shop.service.d").mkdir(parents=True)
    (folder / "shop.service").write_text("ExecStart=/bin/python -m otp run supervisors.yaml\n")
    (folder / "shop.service.d/override.conf").write_text(drop_in)


def test_offline_finds_the_file_of_a_service_and_names_where_it_looked(shop, capsys):
    state = shop.parent / "service state"
    install(systemd_unit.user_folder(), f'Environment=A=1 "OTP_RUNS_DIR={state}"\n')
    assert offline() == 1
    assert f"{shop.parent}/runs, {state};" in capsys.readouterr().err

    remember(shop, state)
    assert offline() == 0
    assert linked(shop) == "2"


@needs_root
@forks_with_threads
def test_root_goes_back_as_the_user_of_the_service(shop):
    state = shop.parent / "state"
    install(systemd_unit.SYSTEM_FOLDER, f"User=nobody\nEnvironment=OTP_RUNS_DIR={state}\n")
    file = remember(shop, state)
    nobody = pwd.getpwnam("nobody").pw_uid
    for path in (shop, state, file.path):
        os.chown(path, nobody, -1)

    assert offline() == 0
    assert linked(shop) == "2"
    assert os.stat(file.path).st_uid == nobody


def test_the_list_has_the_newest_folder_first_and_moves_nothing(shop, capsys):
    remember(shop)
    folders = [str(shop / "releases" / version) for version in "321"]
    os.rmdir(folders[2])

    assert main(["rollback", "--list"]) == 1
    assert "`otp rollback --list --offline`" in capsys.readouterr().err

    assert offline("--list") == 0
    printed = capsys.readouterr()
    assert printed.out.splitlines() == folders
    assert f"{folders[2]} no longer exists" in printed.err
    assert linked(shop) == "3"

    assert offline(str(shop / "current"), "--list", "--json") == 0
    listed = json.loads(capsys.readouterr().out)
    assert (listed["current"], listed["earlier"]) == (folders[0], folders[1:])


def test_an_unusable_file_gives_no_list(shop, capsys):
    Path(remember(shop).path).write_text("{")

    assert offline("--list") == 1
    printed = capsys.readouterr()
    assert printed.out == ""
    assert "it is damaged" in printed.err
