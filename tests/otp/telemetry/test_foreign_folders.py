"""Log files of root in a folder of another user, who replaces parts of the path by links."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from otp.core.node_files.log_names import LogLink, remove_logs
from otp.core.system.safe_paths import UnsafePath
from otp.core.tree import LogFile
from otp.telemetry.exporter import replace_file
from otp.telemetry.log_files import CHECK_SECONDS, LogFiles, LogFollower, find_logs, last_lines
from otp.telemetry.logger import DISK_PAUSE_SECONDS, LogStore
from tests.support.errors import raises

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root can write for another user")

USER, OTHER = 64321, 64322


@pytest.fixture
def app(tmp_path: Path) -> Path:
    """A folder of a user with `logs`, next to the folder `secret` of root."""
    for path in ("app", "app/logs", "secret"):
        (tmp_path / path).mkdir()
    for path in ("app", "app/logs"):
        os.chown(tmp_path / path, USER, USER)
    return tmp_path / "app"


@pytest.fixture
def open_path() -> Iterator[Path]:
    """A folder that all users can reach, unlike those of pytest."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


def link(path: Path, target: str) -> None:
    path.symlink_to(target)
    os.chown(path, USER, USER, follow_symlinks=False)


def replace(app: Path) -> None:
    (app / "logs").rename(app / "away")
    link(app / "logs", "../secret")


def restore(app: Path) -> None:
    (app / "logs").unlink()
    (app / "away").rename(app / "logs")


def files_for(app: Path, *, folder: str = "", max_bytes: int = 1000) -> LogFiles:
    files = LogFiles(folder, max_bytes=max_bytes, files=3)
    files.place("root/web", LogFile(str(app / "logs" / "web"), format="raw"))
    return files


def readable(file: Path, user: int) -> bool:
    """Whether this user can read a file, also through the folders above it."""
    command = ["setpriv", "--reuid", str(user), "--clear-groups", "test", "-r", str(file)]
    return subprocess.run(command, check=False).returncode == 0


def test_the_user_of_a_program_can_read_its_log_file(open_path: Path) -> None:
    """No other user can, also not one of the same group."""
    files = LogFiles("", max_bytes=8, files=3)
    web, all_, own = (open_path / "new" / name for name in ("web", "all", "own"))
    files.place("root/web", LogFile(str(web), format="raw"), USER)
    for line in (b"first\n", b"second\n"):  # the second one is in a new file
        files.append("root/web", line, now=0)
    assert readable(web, USER) and readable(open_path / "new" / "web.1", USER)
    assert not readable(web, OTHER)
    assert web.stat().st_uid == 0 and web.stat().st_mode & 0o027 == 0
    files.place("root/own", LogFile(str(own), mode=0o600), USER)
    files.append("root/own", b"x\n", now=0)
    assert not readable(own, USER), "its tree says so"
    for path, user in (("root/a", USER), ("root/b", OTHER)):
        files.place(path, LogFile(str(all_), format="raw"), user)
        files.append(path, b"x\n", now=0)
        assert readable(all_, USER) is (path == "root/a"), "the lines of b are not for a"
    assert not readable(all_, OTHER)


@pytest.mark.parametrize("max_bytes", [1000, 4])  # with 4, each line fills a file
def test_lines_are_not_written_through_a_link_to_a_folder_of_root(
    app: Path, max_bytes: int
) -> None:
    now, reports = 0.0, list[str]()
    files = files_for(app, max_bytes=max_bytes)
    store = LogStore(files, lambda: now, reports.append)
    store.append("root/web", b"1..\n")
    replace(app)
    for _ in range(3):
        now += CHECK_SECONDS * 1.1
        store.append("root/web", b"2..\n")
    assert os.listdir(app.parent / "secret") == []
    why = (
        f"{app}/logs is a link owned by user {USER} and leads to {app.parent}/secret, "
        "a folder owned by root"
    )
    advice = f"replace this link, or create it as root ({app}/logs)"
    assert reports == [f"cannot write log files: {why}: {advice}"]
    restore(app)
    now += DISK_PAUSE_SECONDS
    store.append("root/web", b"3..\n")
    assert reports[1:] == [f"log files are being written again; 3 lines were dropped ({app}/logs)"]
    written = b"".join(file.read_bytes() for file in sorted((app / "logs").iterdir())[::-1])
    assert written == b"1..\n3..\n"
    store.close("root/web")


@pytest.mark.parametrize("function", ["open", "rename", "unlink", "listdir"])
@pytest.mark.parametrize("call", range(1, 13, 2))
def test_a_folder_that_is_replaced_during_a_rotation(
    app: Path, monkeypatch: pytest.MonkeyPatch, function: str, call: int
) -> None:
    """Root goes on in the folder that it has opened, or sees the link."""
    (app.parent / "secret" / "web").write_text("of root")
    (app.parent / "secret" / "web.1").write_text("of root, too")
    files = files_for(app, max_bytes=4)
    for number in range(3):
        files.append("root/web", b"%d..\n" % number, 0.0)
    original, calls = getattr(os, function), iter(range(1, 1000))

    def replaced_before(*args: Any, **options: Any) -> Any:
        if next(calls) == call:
            replace(app)
        return original(*args, **options)

    monkeypatch.setattr(os, function, replaced_before)
    try:
        files.append("root/web", b"3..\n", 0.0)
    except PermissionError as error:
        assert "is a link owned by" in str(error)
    monkeypatch.undo()
    secret = {file.name: file.read_text() for file in (app.parent / "secret").iterdir()}
    assert secret == {"web": "of root", "web.1": "of root, too"}
    files.close("root/web")


def test_a_link_to_the_current_release_goes_on_working(app: Path) -> None:
    for release in ("7", "8"):
        (app / "releases" / release).mkdir(parents=True)
        os.chown(app / "releases" / release, USER, USER)
    link(app / "current", "releases/7")
    files = LogFiles("", max_bytes=4, files=3)
    files.place("root/web", LogFile(str(app / "current" / "logs" / "web"), format="raw"))
    files.append("root/web", b"1..\n", 0.0)  # root makes the folder `logs`
    files.append("root/web", b"2..\n", 0.0)
    (app / "current").unlink()
    link(app / "current", str(app / "releases" / "8"))
    files.append("root/web", b"3..\n", CHECK_SECONDS * 2)
    found = {str(file.relative_to(app)): file.read_text() for file in app.rglob("web*")}
    assert found == {
        "releases/7/logs/web.1": "1..\n",
        "releases/7/logs/web": "2..\n",
        "releases/8/logs/web": "3..\n",
    }
    assert (app / "releases" / "8" / "logs").stat().st_uid == 0
    files.close("root/web")


def test_a_link_of_another_user_leads_to_a_folder_of_the_child(app: Path, tmp_path: Path) -> None:
    """USER deploys the program, which runs as OTHER."""
    shared, folder = app / "shared" / "log", tmp_path / "folder"
    for path in (app / "releases" / "7", shared):
        path.mkdir(parents=True)
        os.chown(path, USER, USER)
    os.chown(shared, OTHER, OTHER)
    link(app / "current", "releases/7")
    link(app / "releases" / "7" / "log", "../../shared/log")
    files = LogFiles(str(folder), max_bytes=4, files=3)
    spec = LogFile(str(app / "current" / "log" / "web"), format="raw")
    files.place("root/web", spec, OTHER)
    files.append("root/web", b"1..\n", 0.0)
    follower = LogFollower(str(folder), lambda path: True)
    files.append("root/web", b"2..\n", 0.0)
    assert [line.line for line in follower.read()] == ["2.."]
    assert [line.line for line in last_lines(str(folder), ["root@web.link"], 9)] == ["1..", "2.."]
    shutil.rmtree(shared)  # and its user makes it again
    shared.mkdir()
    os.chown(shared, OTHER, OTHER)
    files.append("root/web", b"3..\n", CHECK_SECONDS * 2)
    assert {file.name: file.read_text() for file in shared.iterdir()} == {"web": "3..\n"}
    files.close("root/web")
    again = LogFiles(str(folder), max_bytes=4, files=3)  # a new logger
    again.append("root/web", b"4..\n", 0.0)
    assert [line.line for line in follower.read()] == ["3..", "4.."]
    again.close("root/web")
    (folder / "root@web.link").chmod(0o666)  # now anybody could have written the name of the user
    assert last_lines(str(folder), ["root@web.link"], 9) == []
    files.place("root/web", spec, USER)
    with raises(UnsafePath, str(shared), str(OTHER)):
        files.append("root/web", b"5..\n", 0.0)


def test_a_deleted_folder_is_not_made_again_in_a_folder_of_root(app: Path) -> None:
    files = LogFiles("", max_bytes=1000, files=3)
    files.place("root/web", LogFile(str(app / "logs" / "deep" / "web"), format="raw"))
    files.append("root/web", b"1\n", 0.0)
    replace(app)
    with pytest.raises(PermissionError):
        files.append("root/web", b"2\n", CHECK_SECONDS * 2)
    assert os.listdir(app.parent / "secret") == []


def test_files_behind_such_a_link_are_neither_read_nor_removed(app: Path, tmp_path: Path) -> None:
    folder = tmp_path / "folder"
    files = files_for(app, folder=str(folder))
    files.append("root/web", b"1\n", 0.0)
    files.close("root/web")
    follower = LogFollower(str(folder), lambda path: True)
    assert [line.line for line in last_lines(str(folder), ["root@web.link"], 9)] == ["1"]
    shutil.copytree(app / "logs", tmp_path / "secret", dirs_exist_ok=True)
    (tmp_path / "secret" / "web").write_text("secret\n")
    replace(app)
    assert last_lines(str(folder), ["root@web.link"], 9) == []
    assert follower.read() == []
    shutil.copytree(folder, tmp_path / "secret", dirs_exist_ok=True)
    before = sorted(os.listdir(tmp_path / "secret"))
    remove_logs(str(app / "logs"))
    assert sorted(os.listdir(tmp_path / "secret")) == before


@pytest.mark.parametrize("kind", ["folder", "file", "fifo"])
def test_a_user_cannot_stop_readers_of_other_logs(app: Path, tmp_path: Path, kind: str) -> None:
    """One file cannot be read, and does not matter to the others."""
    folder = tmp_path / "folder"
    files = files_for(app, folder=str(folder))
    files.place("root/own", LogFile(str(tmp_path / "own"), format="raw"))
    for path in ("root/web", "root/own"):
        files.append(path, b"1\n", 0.0)
        files.close(path)
    follower = LogFollower(str(folder), lambda path: True)
    if kind == "file":
        (app / "logs").rename(app / "away")
        (app / "logs").touch()
    else:
        (app / "logs" / "web").unlink()
        (os.mkdir if kind == "folder" else os.mkfifo)(app / "logs" / "web")
    files.append("root/own", b"2\n", 0.0)
    assert [line.line for line in follower.read()] == ["2"]
    assert "root/own" in find_logs(str(folder))
    names = ["root@web.link", "root@own.link"]
    assert [line.line for line in last_lines(str(folder), names, 9)] == ["1", "2"]
    files.close("root/own")


def test_another_user_cannot_say_where_the_lines_of_a_child_are(app: Path) -> None:
    """The log folder belongs to this user, who makes the file by which readers find a log."""
    (app.parent / "secret" / "file").write_text("secret\n")
    for file in ("file", "new"):
        target = str(app.parent / "secret" / file)
        forged = app / "logs" / "root@web.link"
        forged.write_bytes(msgspec.json.encode(LogLink("root/web", target, "raw")))
        os.chown(forged, USER, USER)
        files = LogFiles(str(app / "logs"), max_bytes=1000, files=3)
        files.append("root/web", b'{"path":"root/web","line":"1"}\n', 0.0)
        files.close("root/web")
        assert find_logs(str(app / "logs")).keys() <= {"root/web"}
        assert last_lines(str(app / "logs"), ["root@web.link"], 9) == []
    assert os.listdir(app.parent / "secret") == ["file"]
    assert (app.parent / "secret" / "file").read_text() == "secret\n"


def test_metrics_are_not_written_through_such_a_link(app: Path) -> None:
    replace_file(str(app / "logs" / "otp.prom"), "1\n")
    replace_file(str(app / "logs" / "otp.prom"), "2\n")
    replace(app)
    with raises(UnsafePath, str(app / "logs"), str(app.parent / "secret")):
        replace_file(str(app / "logs" / "otp.prom"), "3\n")
    assert os.listdir(app.parent / "secret") == []
    assert {file.name: file.read_text() for file in (app / "away").iterdir()} == {"otp.prom": "2\n"}
