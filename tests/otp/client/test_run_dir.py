from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import pytest

import otp
from otp import OtpError
from otp.client import async_client, client
from otp.client.nodes import run_dir
from otp.client.nodes.run_dir import EXITED_MAX, RUNS_DIR, make_run_dir, runs_home, runs_homes
from otp.core.network import transport
from otp.core.node_files import run_marker
from otp.core.node_files.run_marker import Marker
from otp.core.system.linux import identity
from otp.core.system.safe_paths import UnsafePath
from tests.support.errors import raises

DEAD_PID = 2**22 + 1  # the kernel gives none above 2**22


@pytest.fixture
def listening(home: Path, request: pytest.FixtureRequest) -> list[str]:
    """Run directories with sockets, for the nodes a, b and another b."""
    names = ["b.1.00", "a.1.01", "b.1.02"]
    for name in names:
        folder = Path(runs_home(), name)
        folder.mkdir()
        sock = socket.socket(socket.AF_UNIX)
        sock.bind(str(folder / "control.sock"))
        sock.listen()
        request.addfinalizer(folder.rmdir)
        request.addfinalizer((folder / "control.sock").unlink)
        request.addfinalizer(sock.close)
    return [os.path.join(runs_home(), name) for name in names]


def test_nodes_are_found_by_their_sockets(listening: list[str]) -> None:
    assert [(run.name, run.run_dir) for run in run_dir.running()] == [
        ("a", listening[1]),
        ("b", listening[0]),
        ("b", listening[2]),
    ]


def test_a_node_is_chosen_by_its_name(listening: list[str]) -> None:
    assert run_dir.choose("a").run_dir == listening[1]


@pytest.mark.parametrize(
    ("name", "message"),
    [
        (None, r"3 nodes are running; choose one with --run-dir: .*a\.1\.01, .*b\.1\.00, .*"),
        ("b", r"2 nodes named 'b' are running; choose one with --run-dir: .*b\.1\.00, .*"),
        ("c", r"no node 'c' is running; running: a, b$"),
    ],
)
def test_an_ambiguous_choice_lists_the_nodes(
    listening: list[str], name: str | None, message: str
) -> None:
    with pytest.raises(OtpError, match=message):
        run_dir.choose(name)


def test_no_node_to_choose(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(OtpError, match="no node is running; start one with `otp run FILE`"):
        run_dir.choose(None)
    monkeypatch.setenv("SUDO_USER", "anna")
    with pytest.raises(OtpError, match=r"no node is running as this user \(try it without sudo\)"):
        run_dir.choose(None)


def test_only_directories_of_killed_nodes_are_removed(home: Path) -> None:
    folder = Path(runs_home())
    dead, silent, foreign = f"a.{DEAD_PID}.00", f"b.{os.getpid()}.00", "something else"
    for name in (dead, silent, foreign):
        (folder / name).mkdir()
        run_marker.write(str(folder / name), Marker("a", creator=identity(os.getpid())))
    refusing = socket.socket(socket.AF_UNIX)
    refusing.bind(str(folder / dead / "control.sock"))
    refusing.close()
    assert run_dir.running() == []
    assert {entry.name for entry in folder.iterdir()} == {silent, foreign}
    for name in (silent, foreign):
        run_marker.remove(str(folder / name))


def test_a_node_that_gets_ready_while_others_look_keeps_its_sockets(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = Path(make_run_dir(otp.NodeOptions(name="shop")))
    control, sock = path / "control.sock", socket.socket(socket.AF_UNIX)

    def get_ready(check: Callable[..., bool], *arguments: str) -> bool:
        answer = check(*arguments)
        if not control.exists():
            sock.bind(str(control))
            sock.listen()
            os.utime(control, (1, 1))  # long ago, as when the second check comes late
        return answer

    for name in ("_is_starting", "is_running"):
        monkeypatch.setattr(run_dir, name, partial(get_ready, getattr(run_dir, name)))
    with sock:
        assert [node.name for node in run_dir.running()] == ["shop"]
        assert control.exists()
    run_marker.remove(str(path))


def test_an_interrupt_waits_until_the_run_dir_is_complete(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write, mask = run_marker.write, signal.pthread_sigmask(signal.SIG_BLOCK, ())

    def interrupted(path: str, mark: Marker, **options: bool) -> None:
        signal.raise_signal(signal.SIGINT)
        write(path, mark, **options)

    monkeypatch.setattr(run_marker, "write", interrupted)
    with pytest.raises(KeyboardInterrupt):
        make_run_dir(otp.NodeOptions())
    (left,) = home.iterdir()
    assert run_marker.read(str(left)) is not None
    run_marker.remove(str(left))
    assert signal.pthread_sigmask(signal.SIG_BLOCK, ()) == mask


@pytest.mark.skipif(os.getuid() != 0, reason="only root can make links of another user")
def test_a_run_dir_that_another_user_has_replaced_by_a_link(home: Path, tmp_path: Path) -> None:
    app, secret = tmp_path / "app", tmp_path / "secret"
    for folder in (app, secret, secret / "run"):
        folder.mkdir(mode=0o755)
    os.chown(app, 64321, 64321)
    options = otp.NodeOptions(run_dir=str(app / "own" / "run"))
    path = make_run_dir(options)
    (app / "own").rename(app / "away")
    (app / "own").symlink_to(secret)
    os.chown(app / "own", 64321, 64321, follow_symlinks=False)
    with raises(UnsafePath, str(app / "own"), "64321", str(secret)):
        run_marker.write(path, Marker("local"))
    with raises(otp.StartError, str(app / "own"), "64321", str(secret)):
        make_run_dir(options)
    assert os.listdir(secret / "run") == []
    run_marker.remove(str(app / "away" / "run"))


@pytest.mark.parametrize(
    "written", [(), (run_marker.TEMPORARY,), (run_marker.MARKER, run_marker.TEMPORARY)]
)
def test_a_program_killed_while_it_marks_its_run_dir_leaves_nothing(
    home: Path, written: tuple[str, ...]
) -> None:
    path = Path(runs_home(), f"local.{DEAD_PID}.00")
    path.mkdir()
    if run_marker.MARKER in written:
        run_marker.write(str(path), Marker("local"))
    if run_marker.TEMPORARY in written:
        (path / run_marker.TEMPORARY).write_bytes(b"half")
    assert run_dir.running() == []
    assert not path.exists()


def test_a_node_too_busy_to_accept_counts_as_running(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_dir, "CONNECT_SECONDS_MAX", 0.05)
    folder = Path(runs_home(), f"a.{DEAD_PID}.00")
    folder.mkdir()
    path = str(folder / "control.sock")
    with socket.socket(socket.AF_UNIX) as busy, socket.socket(socket.AF_UNIX) as waiting:
        busy.bind(path)
        busy.listen(0)
        waiting.connect(path)
        assert [run.name for run in run_dir.running()] == ["a"]
    os.unlink(path)
    folder.rmdir()


def test_a_name_in_use_is_rejected(listening: list[str]) -> None:
    name = run_dir.running()[0].name
    with pytest.raises(OtpError, match=f"a node named {name!r} is already .*another --name"):
        run_dir.require_unused_name(name)
    run_dir.require_unused_name("nobody")


# ---------------------------------------------------------------- places, and exited nodes


def test_all_logins_and_services_use_the_same_place(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(RUNS_DIR, raising=False)
    name = f"otp-{os.getuid()}"
    monkeypatch.setenv("XDG_RUNTIME_DIR", "/run/elsewhere")
    assert runs_homes()[0] == f"/tmp/{name}"
    assert f"/run/elsewhere/{name}" in runs_homes()
    monkeypatch.delenv("XDG_RUNTIME_DIR")
    assert runs_homes()[0] == f"/tmp/{name}"


def test_a_read_only_container_can_use_its_shared_memory(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def gettempdir() -> str:
        raise FileNotFoundError("No usable temporary directory found")

    monkeypatch.setattr("tempfile.gettempdir", gettempdir)
    monkeypatch.delenv(RUNS_DIR, raising=False)
    assert runs_homes()[-1] == f"/dev/shm/otp-{os.getuid()}"
    folders = [home.parent / "read-only", home.parent / "writable"]
    monkeypatch.setattr(run_dir, "runs_homes", lambda: list(map(str, folders)))
    monkeypatch.setattr(os, "access", lambda path, mode: path == str(folders[1]))
    assert runs_home() == str(folders[1])
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    with raises(otp.StartError, "not writable", RUNS_DIR):
        runs_home()


def test_a_place_that_another_user_has_occupied_is_skipped(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    occupied, free = home.parent / "occupied", home.parent / "free"
    occupied.symlink_to(home.parent)
    monkeypatch.setattr(run_dir, "runs_homes", lambda: [str(occupied), str(free), str(home)])
    assert runs_home() == str(free)
    home.mkdir(mode=0o700)
    for folder in (home / "a.1.00", free / "b.1.00"):
        folder.mkdir()
        with socket.socket(socket.AF_UNIX) as sock:
            sock.bind(str(folder / "control.sock"))
            sock.listen()
            assert [run.run_dir for run in run_dir.running()] == [str(folder)]
        run_marker.write(str(folder), Marker("a"))
        run_marker.remove(str(folder))


def test_only_the_last_nodes_that_exited_are_kept(home: Path) -> None:
    for number in range(EXITED_MAX + 3):
        path = make_run_dir(otp.NodeOptions(name=f"n{number}"))
        run_marker.record_exit(path, "web exited", [])
    names = [f"n{number}" for number in range(EXITED_MAX + 3)][::-1]
    assert [node.name for node in run_dir.exited()] == names[: EXITED_MAX + 1]
    assert run_dir.choose(None).name == names[0]
    assert run_dir.choose(names[1]).name == names[1]


@pytest.mark.parametrize("elsewhere", [False, True])
def test_the_logs_of_a_killed_node_stay(home: Path, tmp_path: Path, elsewhere: bool) -> None:
    path = Path(runs_home(), f"shop.{DEAD_PID}.00")
    path.mkdir()
    logs = tmp_path if elsewhere else path / run_marker.LOGS
    logs.mkdir(exist_ok=True)
    (logs / "web.log").touch()
    run_marker.write(str(path), Marker("shop", log_dir=str(logs)))
    assert run_dir.running() == []
    assert "it was killed (SIGKILL)" in run_dir.exit_text(run_dir.choose("shop").run_dir)
    assert (logs / "web.log").exists()


@pytest.mark.parametrize("same_program", [False, True])
def test_a_killed_node_does_not_keep_its_name(home: Path, same_program: bool) -> None:
    """In a container, each node has the pid 1. A program that has started a node may live on."""
    options = otp.NodeOptions(name="shop")
    killed = Path(make_run_dir(options))
    bind(killed / "control.sock")
    if same_program:
        os.utime(killed / "control.sock", (1, 1))
    else:
        found = run_marker.read(str(killed))
        assert found is not None
        run_marker.write(str(killed), msgspec.structs.replace(found, creator="an earlier process"))
    assert run_dir.running() == []
    assert not killed.exists()
    killed.mkdir()
    run_marker.write(str(killed), Marker("shop", creator="an earlier process"))
    run_marker.remove(make_run_dir(options, unique_name=True))
    run_marker.remove(str(killed))


@pytest.mark.parametrize(
    "other_view",
    [
        {"otp.core.system.linux._boot_id": lambda: ""},
        {
            "otp.client.nodes.run_dir.identity": lambda pid: "",
            "otp.client.nodes.run_dir.identity_scope": lambda: "container",
        },
    ],
    ids=["without /proc/sys", "in a container"],
)
def test_a_command_that_cannot_see_a_starting_node_leaves_its_directory(
    home: Path, monkeypatch: pytest.MonkeyPatch, other_view: dict[str, Callable[..., str]]
) -> None:
    starting = Path(make_run_dir(otp.NodeOptions(name="shop")))
    for name, function in other_view.items():
        monkeypatch.setattr(name, function)
    assert run_dir.running() == []
    assert starting.exists()
    # A container that was killed during its start gets its name back at once.
    run_marker.remove(make_run_dir(otp.NodeOptions(name="shop"), unique_name=True))
    os.utime(starting / run_marker.MARKER, (1, 1))
    assert run_dir.running() == []
    assert not starting.exists()


def test_a_later_node_of_the_same_name_replaces_the_report_of_an_exit(home: Path) -> None:
    run_marker.record_exit(make_run_dir(otp.NodeOptions(name="shop")), "web exited", [])
    run_marker.remove(make_run_dir(otp.NodeOptions(name="other")))
    assert run_dir.choose("shop").name == "shop"
    run_marker.remove(make_run_dir(otp.NodeOptions(name="shop")))  # it was stopped in order
    with pytest.raises(OtpError, match="no node is running"):
        run_dir.choose("shop")


def test_only_one_of_several_nodes_gets_a_unique_name(home: Path) -> None:
    """They start at the same time, so neither accepts connections yet."""
    options = otp.NodeOptions(name="shop")
    first = make_run_dir(options, unique_name=True)
    with pytest.raises(OtpError, match="a node named 'shop' is already running"):
        make_run_dir(options, unique_name=True)
    assert os.listdir(home) == [os.path.basename(first)]
    run_marker.remove(make_run_dir(options))  # `otp.start` needs no unique name
    run_marker.remove(make_run_dir(otp.NodeOptions(name="other"), unique_name=True))
    run_marker.remove(first)


# ---------------------------------------------------------------- attacks by other users


def test_a_link_in_place_of_the_run_directories_is_not_followed(home: Path) -> None:
    folder = Path(runs_home(), f"a.{DEAD_PID}.00")
    folder.mkdir()
    run_marker.write(str(folder), Marker("a"))
    victim = home.rename(home.parent / "victim")
    home.symlink_to(victim)
    assert run_dir.running() == []
    with pytest.raises(otp.StartError, match="must be a directory, not a link"):
        runs_home()
    assert contents(victim / folder.name) == {"otp-node"}
    home.unlink()


@pytest.mark.parametrize("mode", [0o700, 0o770, 0o777])
def test_a_run_dir_of_another_user_is_refused(
    home: Path, monkeypatch: pytest.MonkeyPatch, mode: int
) -> None:
    app = home.parent / "app"
    app.mkdir()
    app.chmod(mode)
    if mode == 0o700:
        monkeypatch.setattr(os, "getuid", lambda: 12345)
    problem = "belongs to user" if mode == 0o700 else f"mode {mode:04o} is open to other users"
    with pytest.raises(otp.StartError, match=problem):
        make_run_dir(otp.NodeOptions(run_dir=str(app)))
    assert contents(app) == set()


def test_a_fifo_in_place_of_the_marker_does_not_block(tmp_path: Path) -> None:
    """The owner of a directory could put it there for whoever looks at it."""
    os.mkfifo(tmp_path / run_marker.MARKER)
    assert run_marker.read(str(tmp_path)) is None


def test_clients_decode_nothing_that_another_user_sends(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = str(home.parent / "mailroom.sock")
    monkeypatch.setattr(transport, "peer_uid", lambda sock: 12345)
    decoders = (client, "decode_envelope"), (client, "decode_frame"), (async_client, "decode_frame")
    for module, name in decoders:
        monkeypatch.setattr(module, name, lambda frame: pytest.fail("decoded"))
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(path)
        server.listen()
        with pytest.raises(otp.NotRunning, match="runs as user 12345, not as you"):
            otp.Client(path).call("a", 1)
        with pytest.raises(otp.NotRunning, match="runs as user 12345, not as you"):
            asyncio.run(otp.AsyncClient(path).call("a", 1))


# ---------------------------------------------------------------- a run directory of the user


def bind(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))


def contents(folder: Path) -> set[str]:
    return {str(path.relative_to(folder)) for path in folder.rglob("*")}


def test_a_run_dir_with_other_files_is_refused_and_keeps_them(home: Path) -> None:
    app = home.parent / "app"
    app.mkdir(mode=0o755)
    (app / "logs").mkdir()
    (app / "logs" / "web.log").touch()
    bind(app / "mailroom.sock")
    before = contents(app)
    with pytest.raises(otp.StartError, match=r"app did not start: .* contains other files"):
        otp.start(otp.Supervisor("root"), run_dir=str(app))
    assert contents(app) == before


def test_a_marked_run_dir_keeps_the_files_of_the_user(home: Path) -> None:
    app = home.parent / "app"
    options = otp.NodeOptions(run_dir=str(app), logs=otp.LogOptions(dir=str(app / "logs")))
    for _ in range(3):  # the last round starts after an exit, the second after a `kill -9`
        make_run_dir(options)
        (app / "logs").mkdir(exist_ok=True)
        (app / "logs" / "web.log").touch()
        for name in ("app.sock", "notify-me", "notify-7", "control.sock"):
            (app / name).unlink(missing_ok=True)
            bind(app / name)
        found = run_marker.read(str(app))
        if found is None or found.own_logs or found.log_dir != str(app / "logs"):
            pytest.fail("the log folder belongs to the user")
    run_marker.remove(str(app))
    assert contents(app) == {"logs", "logs/web.log", "app.sock", "notify-me", "otp-node"}


def test_a_node_removes_only_the_log_folder_that_it_created(home: Path) -> None:
    app = home.parent / "app"
    options = otp.NodeOptions(run_dir=str(app), logs=otp.LogOptions())
    make_run_dir(options)
    (app / "logs").mkdir()
    (app / "notes").touch()
    make_run_dir(options)  # after a `kill -9`
    assert contents(app) == {"logs", "notes", "otp-node"}
    run_marker.remove(str(app))
    assert contents(app) == {"notes", "otp-node"}
    (app / "logs").mkdir()  # by the user
    make_run_dir(options)
    run_marker.remove(str(app))
    assert contents(app) == {"logs", "notes", "otp-node"}
