"""`ballot serve` up to the moment when it becomes the node: options, folder, errors, the unit."""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shutil
import socket
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

import otp
from ballot.cli import serve
from ballot.cluster.embedded import KEPT_LOCK_TEXT, LOCK, RAM, Cluster
from ballot.cluster.node import ClusterError, NodeFile, check_files, load_node
from ballot.server import folder as server_folder
from ballot.server.folder import open_folder
from ballot.server.options import ServerOptions, code_of
from ballot.server.service import server_unit
from otp.client.service import systemd_unit
from tests.support.ports import ports_in_a_row
from tests.support.systemd_units import verify_unit
from tests.system.elections.clusters import Done, ballot
from tests.system.server.servers import two_ports

pytest.importorskip("litestar")

URL = "https://vote.club.example"
FIRST = ("--url", URL, "--name", "Lindenhof owners")
Serve = Callable[..., Done]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "club" / "votes"


@pytest.fixture
def started() -> list[tuple[NodeFile, dict[str, str]]]:
    """The node file and the mail settings of each server that would have run."""
    return []


@pytest.fixture
def port() -> int:
    return two_ports()


@pytest.fixture
def run(folder, started, port, tmp_path, monkeypatch) -> Serve:
    monkeypatch.setattr(serve, "run_server", lambda _, file, __, mail: started.append((file, mail)))
    monkeypatch.setattr(server_folder, "LOCK_SECONDS_MAX", 0)
    monkeypatch.setattr(systemd_unit, "SYSTEM_FOLDER", tmp_path / "systemd" / "user")
    for name in ("XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.delenv("SMTP_URL", raising=False)

    def run(*options: str) -> Done:
        first = ("--port", str(port)) if "--name" in options else ()
        return ballot("serve", "--dir", str(folder), *first, *options)

    return run


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def refused(done: Done, text: str) -> bool:
    """Returns whether a command has failed with one line that has this text."""
    return done.returncode != 0 and done.stderr.count("\n") == 1 and text in done.stderr


def test_the_first_start_saves_its_options_and_prints_the_lines_for_caddy(
    run: Serve, folder, started, port
) -> None:
    first, second = run(*FIRST), run()
    assert f"\nvote.club.example {{\n\treverse_proxy 127.0.0.1:{port}\n}}\n" in first.stdout
    assert "Caddy" not in second.stdout and 'ballot officer "YOUR NAME"\n' in second.stdout
    (file, _), (again, _) = started
    assert file == again == load_node(folder / "node.yaml")
    kind = file.installation
    assert (kind.alone, kind.name, kind.lists_votes) == (True, "Lindenhof owners", False)
    assert (file.web.sites, file.web.public_name) == ({"LINDENHO": URL}, "vote.club.example")
    assert file.web.local == {"LINDENHO": f"http://127.0.0.1:{port}"}
    assert {path.stat().st_mode & 0o077 for path in (folder, *folder.iterdir())} == {0}


def test_later_options_change_only_their_fields(run: Serve, folder, started) -> None:
    run(*FIRST)
    file = folder / "node.yaml"
    file.write_text(file.read_text().replace("web:\n", "# ours\nweb:\n  language: pl\n"))
    before = contents(folder)
    run(*FIRST)
    assert contents(folder) == before
    done = run("--list-votes", "--name", "no: ${HOME} #1", "--url", "https://Wähl.example:8443/")
    assert "xn--whl-qla.example:8443 {" in done.stdout
    node = started[-1][0]
    assert (node.name, node.web.name, node.web.language) == ("LINDENHO-A-1", "no: ${HOME} #1", "pl")
    run()
    run("--no-list-votes")
    assert [file.web.list_votes for file, _ in started] == [False, False, True, True, False]
    assert refused(run("--code", "OTHER"), "--code cannot be changed")


def test_a_trial_on_this_computer_listens_at_its_address(run: Serve, folder, started, port) -> None:
    url = f"http://localhost:{port}"
    done = ballot("serve", "--dir", str(folder), "--name", "Trial", "--url", url)
    assert ("Caddy" in done.stdout, started[0][0].web.port) == (False, port)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (("--url", f"{URL}/votes"), "cannot be served under a path"),
        (("--url", f"{URL}/?a=1"), "more than a host name"),
        (("--url", "https://ann@vote.club.example"), "more than a host name"),
        (("--url", "http://vote.club.example"), f"unencrypted; use {URL}"),
        (("--url", "vote.club.example"), "not a valid web address"),
        (("--url", "https://vote club.example"), "not a valid web address"),
        (("--url", f"{URL}:99999"), "not a valid web address"),
        (("--name", "Шахматный клуб"), "add a short name such as --code CLUB"),
        (("--name", " "), "--name must be 1 to 100"),
        (("--name", "Chess\x1b[2J"), "--name must be 1 to 100"),
        (("--code", "A-1"), "must be 2 to 8 letters"),
        (("--port", "65535"), "is not between 1 and 65534"),
    ],
)
def test_a_wrong_option_gets_one_error_and_leaves_no_folder(
    run: Serve, folder, options, text
) -> None:
    assert refused(run(*FIRST, *options), text)
    assert not folder.parent.exists()


def test_a_first_start_needs_address_and_name(run: Serve) -> None:
    assert refused(run(), "--url and --name are required")


def test_a_name_in_another_script_works_with_a_code(run: Serve, started) -> None:
    run("--url", URL, "--name", "Шахматный клуб", "--code", "chess")
    assert (started[0][0].name, started[0][0].web.name) == ("CHESS-A-1", "Шахматный клуб")


def test_codes_have_the_letters_of_the_first_word_if_that_has_two() -> None:
    names = ("Chess club", "Überseeclub", "1. FC Köln", "A Capella")
    assert [code_of(name) for name in names] == ["CHESS", "UBERSEEC", "FCKOLN", "ACAPELLA"]


@pytest.fixture
def in_ram() -> Iterator[Path]:
    with TemporaryDirectory(dir=RAM) as ram:
        yield Path(ram)


def test_the_only_copy_is_never_in_ram(run: Serve, started, in_ram: Path) -> None:
    assert refused(ballot("serve", "--dir", str(in_ram / "votes"), *FIRST), "is in RAM")
    assert [*in_ram.iterdir()] == []
    run(*FIRST)
    with pytest.raises(ClusterError, match="choose a `memory_dir` on a disk"):
        check_files(replace(started[0][0], memory_dir=str(in_ram)))


def test_a_node_with_one_copy_joins_no_cluster(run: Serve, folder) -> None:
    run(*FIRST)
    file = folder / "node.yaml"
    etcd = "etcd: {endpoints: ['http://127.0.0.1:2379']}"
    file.write_text(file.read_text().replace("records_file: records.sqlite", etcd))
    with pytest.raises(otp.SpecError, match="`copies: 5`") as caught:
        load_node(file)
    (problem,) = caught.value.problems
    assert problem.file == str(file)
    assert file.read_text().splitlines()[problem.line - 1].startswith("copies:")


@pytest.mark.parametrize(
    ("name", "content", "text"),
    [
        (LOCK, KEPT_LOCK_TEXT, "belongs to a cluster"),
        (LOCK, b"of another program", "contains other files"),
        ("photo.jpg", b"", "contains other files"),
    ],
)
def test_the_folder_of_somebody_else_stays_as_it_is(run: Serve, folder, name, content, text):
    folder.mkdir(mode=0o700, parents=True)
    (folder / name).write_bytes(content)
    assert refused(run(*FIRST), text)
    assert contents(folder) == {name: content}


def test_a_cluster_refuses_the_folder_of_a_server(run: Serve, folder, tmp_path) -> None:
    run(*FIRST)
    cluster = Cluster(base_port=ports_in_a_row(9), run_dir=tmp_path / "runs", kept_dir=folder)
    with pytest.raises(ClusterError, match="other files"), cluster:
        pass


def test_a_folder_in_use_stays_as_it_is(run: Serve, folder) -> None:
    run(*FIRST)
    before = contents(folder)
    with (folder / LOCK).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert refused(run("--list-votes"), "is in use")
        assert run("--install").returncode == 0
    assert contents(folder) == before


def test_a_port_in_use_is_named(run: Serve, port) -> None:
    with socket.create_server(("127.0.0.1", port + 1)):
        assert refused(run(*FIRST), f"cannot listen on 127.0.0.1:{port + 1}")


def test_a_full_disk_gets_one_error_and_loses_nothing(run: Serve, folder, monkeypatch) -> None:
    def no_space(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    usage = shutil.disk_usage(folder.anchor)._replace(free=1 << 20)
    with monkeypatch.context() as full:
        full.setattr(shutil, "disk_usage", lambda _: usage)
        assert refused(run(*FIRST), "is full: 1 MiB are free")
    for options in (FIRST, ("--list-votes",)):
        before = contents(folder) if folder.exists() else None
        with monkeypatch.context() as full:
            full.setattr(os, "fsync", no_space)
            assert refused(run(*options), "is full; nothing has been lost")
        assert before is None or contents(folder) == before
        assert run(*options).returncode == 0


def test_an_interrupted_first_start_begins_again(run: Serve, folder) -> None:
    run(*FIRST)
    token = (folder / "officer.token").read_text()
    (folder / "node.yaml").rename(folder / "node.yaml.new")
    assert run(*FIRST).returncode == 0
    assert (folder / "officer.token").read_text() == token


def test_mail_settings_come_from_the_folder(run: Serve, folder, started) -> None:
    assert "no emails will be sent" in run(*FIRST).stdout
    file = folder / "mail.env"
    file.write_text(re.sub(r"^#(?=\w)", "", file.read_text(), flags=re.MULTILINE))
    assert "no emails" not in run().stdout
    assert [mail.get("MAIL_FROM") for _, mail in started] == [None, "vote@club.example"]
    file.write_text("SMTP_URL=mail.club.example\n")
    assert refused(run(), f"{file}: SMTP_URL")
    file.write_text("SMTP_URL\n")
    assert refused(run(), f"{file}:1: this line is not KEY=VALUE")


def test_sockets_have_a_short_path_wherever_the_folder_moves(tmp_path: Path) -> None:
    def sockets(folder: Path) -> Path:
        file, lock = open_folder(folder, ServerOptions(url=URL, name="Club"))
        os.close(lock)
        return Path(file.socket_dir)

    deep = tmp_path / ("long" * 25)
    first = sockets(deep)
    assert len(bytes(first)) < 60
    assert sockets(deep.rename(tmp_path / ("deep" * 25))) != first


@pytest.mark.long
@pytest.mark.parametrize("system", [False, True])
def test_systemd_accepts_the_unit(run: Serve, folder, tmp_path, system: bool) -> None:
    run(*FIRST)
    unit = tmp_path / "ballot.service"
    unit.write_text(server_unit(folder, load_node(folder / "node.yaml"), system=system).text())
    assert f"\nRequiresMountsFor={folder}/" in unit.read_text()
    verify_unit(unit, user=not system)


@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_install_with_sudo_leaves_no_files_of_root(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("otp.client.service.systemd_unit.SYSTEM_FOLDER", tmp_path)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        shutil.chown(folder, "nobody")
        assert ballot("serve", "--dir", folder, *FIRST, "--install").returncode == 0
        assert {file.owner() for file in Path(folder).rglob("*")} == {"nobody"}
    assert (tmp_path / "ballot-lindenho.service").owner() == "root"


def test_install_writes_a_unit_and_starts_nothing(run: Serve, folder, started, tmp_path) -> None:
    done = run(*FIRST, "--install")
    unit = tmp_path / "systemd" / "user" / "ballot-lindenho.service"
    assert f"enable --now {unit.name}" in done.stdout and started == []
    lines = unit.read_text().splitlines()
    assert f"ExecStart={sys.executable} -P -m ballot serve --dir {folder}" in lines
    assert {"Type=notify", "Restart=on-failure"} <= {*lines}
    other = ballot("serve", "--dir", str(tmp_path / "other"), *FIRST, "--install")
    assert refused(other, f"exists and runs {folder}")
    file = load_node(folder / "node.yaml")
    own, system = (server_unit(folder, file, system=each).text() for each in (False, True))
    assert "User=" not in own and f"User={folder.owner()}\n" in system
