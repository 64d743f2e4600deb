"""`otp install-service` writes units that systemd accepts."""

from __future__ import annotations

import json
import math
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import msgspec
import pytest

import otp
from otp.cli.service import TreeSummary, programs, systemd_variables
from otp.client.service.systemd_unit import MARK, SYSTEM_PATH, Unit, stop_seconds
from otp.client.service.volumes import mount_unit, used_paths
from tests.otp.programs import SECONDS_MAX, Command
from tests.support.forks import forks_with_threads
from tests.support.systemd_units import verify_unit

TREE = (
    "id: shop\nmax_restarts: 5\nchildren:\n  - {id: web, command: [sleep, '60'], shutdown: 20s}\n"
)
ODD_NAME = '50% $HOME "tree".yaml'
GENERATOR = Path("/usr/lib/systemd/user-environment-generators/30-systemd-environment-d-generator")
"""A program of systemd that reads files in the format of `EnvironmentFile`, and prints them."""


@pytest.fixture(autouse=True)
def no_volumes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The command lists volumes, and those of this machine must not matter."""
    monkeypatch.setattr("otp.client.service.volumes.MOUNT_TABLES", [])


@pytest.fixture
def config(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """The folder for the configuration of the user, and a tree with an odd name next to it."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    (tmp_path / ODD_NAME).write_text(TREE)
    return tmp_path / "config"


def test_systemd_accepts_the_unit(config: Path, otp_main: Command, tmp_path: Path) -> None:
    done = otp_main("install-service", str(tmp_path / ODD_NAME), "--json")
    unit = config / "systemd" / "user" / "shop.service"
    assert json.loads(done.stdout)["unit"] == str(unit)
    text = unit.read_text()
    assert f'run "{tmp_path}/50%% $$HOME \\"tree\\".yaml"\n' in text
    assert " -P -m otp run " in text and "\nRestartSec=2\n" in text
    assert "TimeoutStopSec=30\n" in text
    assert "\nOOMPolicy=continue\n" in text
    assert f'Environment="PATH={Path(sys.executable).parent}:/usr/local/sbin:' in text
    verify_unit(unit, user=True)


def test_systemd_accepts_a_unit_of_the_system(
    config: Path, otp_main: Command, tmp_path: Path
) -> None:
    variables = tmp_path / "shop [1].env"
    variables.write_text("A=1\n")
    words = ("install-service", "--system", "--print", "--env-file", str(variables))
    unit = tmp_path / "shop.service"
    unit.write_text(otp_main(*words, str(tmp_path / ODD_NAME)).stdout)
    assert f"\nEnvironmentFile={tmp_path}/shop [[]1].env\n" in unit.read_text()  # it is a pattern
    verify_unit(unit, user=False)


def test_only_units_of_otp_are_overwritten(config: Path, otp_main: Command, tmp_path: Path) -> None:
    words = ("install-service", str(tmp_path / ODD_NAME), "--name", "other")
    assert otp_main(*words).returncode == 0
    assert "enable --now other" in otp_main(*words).stdout
    unit = config / "systemd" / "user" / "other.service"
    unit.write_text("[Unit]\n")
    done = otp_main(*words)
    assert done.returncode == 1
    assert f"{unit} already exists and was not written by otp: choose another --name" in done.stderr
    assert unit.read_text() == "[Unit]\n"


def test_a_unit_of_another_project_is_kept(config: Path, otp_main: Command, tmp_path: Path) -> None:
    for folder in ("a", "b"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "tree.yaml").write_text(TREE)
    first, second = (("install-service", str(tmp_path / x / "tree.yaml")) for x in "ab")
    assert otp_main(*first).returncode == otp_main(*first).returncode == 0
    done = otp_main(*second)
    assert (done.returncode, done.stdout) == (1, "")
    assert (
        f"already exists and runs {tmp_path}/a/tree.yaml: choose another --name, or" in done.stderr
    )
    unit = config / "systemd" / "user" / "shop.service"
    assert f"{tmp_path}/a/tree.yaml\n" in unit.read_text()
    assert otp_main(*second, "--force").returncode == 0
    assert f"{tmp_path}/b/tree.yaml\n" in unit.read_text()


def test_a_node_without_a_name_has_that_of_its_unit(otp_main: Command, tmp_path: Path) -> None:
    """Two nodes of a user need two names."""
    words = ("install-service", "--print", str(tmp_path / "tree.yaml"), "--name", "blog")
    (tmp_path / "tree.yaml").write_text(TREE)
    assert "/tree.yaml --name blog\n" in otp_main(*words).stdout
    (tmp_path / "tree.yaml").write_text(f"{TREE}node: {{name: shop}}\n")
    assert "/tree.yaml\n" in otp_main(*words).stdout


def test_a_service_finds_the_programs_that_the_shell_finds(
    otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Version managers have their own folders, and programs that the system has, too."""
    for folder, program in (("shims", "bundle"), ("node", "env"), ("unused", "other")):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / program).write_text("#!/bin/sh\n")
        (tmp_path / folder / program).chmod(0o755)
    folders = [str(tmp_path / name) for name in ("unused", "node", "shims")]
    monkeypatch.setenv("PATH", ":".join([*folders, SYSTEM_PATH]))
    file = tmp_path / "tree.yaml"
    children = [
        "{id: a, command: [sh, -c, 'cd / && PORT=1 exec bundle exec puma']}",
        "{id: b, command: [env, sleep, '1']}",
        "{id: c, command: [nowhere]}",
    ]
    file.write_text(f"id: shop\nproduction: true\nchildren: [{', '.join(children)}]\n")
    own = os.path.dirname(sys.executable)
    done = otp_main("install-service", "--print", str(file))
    assert f'"PATH={own}:{tmp_path}/node:{tmp_path}/shims:{SYSTEM_PATH}"\n' in done.stdout
    assert done.stderr == (
        "otp: the service will not find nowhere: put a PATH=... line that includes its folder in "
        "a file, and add --env-file FILE\n"
    )
    (tmp_path / "shop.env").write_text(f"PATH={SYSTEM_PATH}\n")
    done = otp_main("install-service", "--print", str(file), "--env-file", f"{tmp_path}/shop.env")
    assert (
        f"will not find bundle, nowhere: put a PATH=... line that includes its folder in {tmp_path}"
        in done.stderr
    )


def test_a_unit_of_the_system_is_printed(otp_main: Command, tmp_path: Path) -> None:
    (tmp_path / "tree.yaml").write_text(TREE)
    words = ("install-service", "--system", "--run-as", "shop", "--print")
    text = otp_main(*words, str(tmp_path / "tree.yaml")).stdout
    assert text.startswith(MARK)
    for line in ("User=shop", "OOMScoreAdjust=-900", "WantedBy=multi-user.target"):
        assert f"\n{line}\n" in text


def test_a_unit_has_the_variables_that_its_file_uses(
    config: Path, otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SHOP_MODE", "production")
    file, variables = tmp_path / "tree.yaml", tmp_path / "shop.env"
    child = "{id: web, command: [sleep, '60'], env: {MODE: '${SHOP_MODE}', PLACE: '${HOME}'}}"
    file.write_text(f"id: shop\nchildren: [{child}]\n")
    words: tuple[str, ...] = ("install-service", "--print", str(file))
    message = "will not have: SHOP_MODE; put them in a file of KEY=VALUE lines, and add --env-file"
    assert message in otp_main(*words).stderr
    variables.write_text("OTHER=1\n")
    words = (*words, "--env-file", str(variables))
    assert f"SHOP_MODE; add them to {variables}" in otp_main(*words).stderr
    variables.write_text("SHOP_MODE=staging\n")
    assert f"\nEnvironmentFile={variables}\n" in otp_main(*words).stdout
    monkeypatch.delenv("SHOP_MODE")  # as under sudo
    assert f"\nEnvironmentFile={variables}\n" in otp_main(*words).stdout
    variables.write_text("OTHER=1\n")
    assert "SHOP_MODE is not set" in otp_main(*words).stderr


@pytest.mark.parametrize(
    "line",
    ["export SHOP_MODE=on", "SHOP_MODE=on # note", 'SHOP_MODE="on" # note', 'SHOP_MODE="\\n"'],
)
def test_an_env_file_that_systemd_reads_otherwise_is_refused(
    otp_main: Command, tmp_path: Path, line: str
) -> None:
    (tmp_path / "tree.yaml").write_text(TREE)
    variables = tmp_path / "shop.env"
    variables.write_text(f"# export A=1\nFIRST='a # b'\n{line}\n")
    words = ("install-service", "--print", str(tmp_path / "tree.yaml"))
    done = otp_main(*words, "--env-file", str(variables))
    assert (done.returncode, done.stdout) == (1, "")
    assert f"{variables}: systemd reads SHOP_MODE differently; write NAME=VALUE" in done.stderr


def test_variables_are_read_as_systemd_does(tmp_path: Path) -> None:
    text = """\
; a comment, which continues \\
A=0
export B=1
C = two words   # note
D="a\\n\\"b" 'c' d
E=one \\
line
F=
G=a\rH=1
"""
    expected = {
        "export B": "1",
        "C": "two words   # note",
        "D": 'a\\n"bcd',
        "E": "one line",
        "F": "",
        "G": "a",
        "H": "1",
    }
    assert systemd_variables(text) == expected
    if not GENERATOR.exists():
        pytest.skip("systemd is not installed")
    (tmp_path / "environment.d").mkdir()
    (tmp_path / "environment.d" / "a.conf").write_text(text, newline="")
    done = subprocess.run(
        [GENERATOR],
        env={"XDG_CONFIG_HOME": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    found = dict(shlex.split(line)[0].split("=", 1) for line in done.stdout.splitlines())
    # It leaves out empty variables and invalid names. The machine may have files of its own.
    # Newer versions read A, since their comments never continue. Our check must suit the old too.
    assert {name: found.get(name, "") for name in "CDEFGH"} | {"export B": "1"} == expected


@pytest.mark.parametrize("name", ["café", "a+b", "-shop", "a" * 248])
def test_names_that_systemd_refuses(otp_main: Command, tmp_path: Path, name: str) -> None:
    (tmp_path / "tree.yaml").write_text(TREE)
    words = ("install-service", "--print", str(tmp_path / "tree.yaml"), f"--name={name}")
    done = otp_main(*words)
    assert (done.returncode, done.stdout) == (1, "")
    assert "cannot be used as a unit name: use --name with letters from a to z" in done.stderr


def test_a_name_may_have_the_suffix_of_units(
    config: Path, otp_main: Command, tmp_path: Path
) -> None:
    (tmp_path / "tree.yaml").write_text(TREE)
    done = otp_main("install-service", str(tmp_path / "tree.yaml"), "--name", "web.service")
    assert "enable --now web.service\n" in done.stdout
    assert (config / "systemd/user/web.service").exists()


def test_a_unit_of_root_has_the_variables_of_a_login(
    monkeypatch: pytest.MonkeyPatch, otp_main: Command, tmp_path: Path
) -> None:
    monkeypatch.delenv("SUDO_USER", raising=False)
    (tmp_path / "tree.yaml").write_text(TREE)
    text = otp_main("install-service", "--system", "--print", str(tmp_path / "tree.yaml")).stdout
    assert "\nUser=root\n" in text  # without it, systemd sets no HOME, USER and SHELL


def test_only_units_of_the_system_name_a_user(
    monkeypatch: pytest.MonkeyPatch, otp_main: Command, tmp_path: Path
) -> None:
    monkeypatch.setenv("SUDO_USER", "ann")
    (tmp_path / "tree.yaml").write_text(TREE)
    words = ("install-service", str(tmp_path / "tree.yaml"), "--print")
    assert "\nUser=ann\n" in otp_main(*words, "--system").stdout
    assert "User=" not in otp_main(*words).stdout  # systemd refuses it there
    refused = otp_main(*words, "--run-as", "ann")
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "--run-as requires --system" in refused.stderr


def test_systemd_waits_until_all_children_have_stopped() -> None:
    def child(id: str, shutdown: float | str) -> otp.ChildSpec:
        return otp.ChildSpec(id, command=["true"], shutdown=shutdown)

    slow = [child("a", 20), child("b", 5), child("c", "brutal_kill")]
    assert stop_seconds(otp.Supervisor("root", slow)) == 25
    assert stop_seconds(otp.Supervisor("root", slow[:1] * 3, parallel=True)) == 20
    chain = [
        otp.ChildSpec("web", command=["true"], shutdown=3, depends_on=["b", "worker"]),
        otp.ChildSpec("worker", command=["true"], shutdown=600, depends_on=["a", "b"]),
    ]
    assert stop_seconds(otp.Supervisor("root", [*chain, *slow], parallel=True)) == 623
    inner = otp.Supervisor("inner", slow, shutdown=10)
    assert stop_seconds(otp.Supervisor("root", [inner, child("d", 1)])) == 11
    assert stop_seconds(otp.Supervisor("root", [child("a", "infinity")])) == math.inf


def test_no_value_spills_into_another_line() -> None:
    def lines(folder: str) -> list[str]:
        odd = "a\nb\\"
        unit = Unit(
            name="x",
            description=odd,
            command=[odd],
            stop_seconds=0,
            folder=folder,
            path=odd,
        )
        return unit.text().splitlines()

    assert {"Description=a b", r'ExecStart="a\x0ab\\"', r'Environment="PATH=a\x0ab\\"'} <= {
        *lines("/")
    }
    with pytest.raises(otp.OtpError, match="line break"):
        lines("/a\nb")


def values(unit: str, key: str) -> list[str]:
    return [line.partition("=")[2] for line in unit.splitlines() if line.startswith(f"{key}=")]


def test_a_unit_waits_for_its_volumes(
    otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "fstab").write_text("a /mnt/my\\040disk nfs nofail\nb /mnt/unused ext4 rw\n")
    monkeypatch.setattr("otp.client.service.volumes.MOUNT_TABLES", [tmp_path / "fstab"])
    monkeypatch.setenv("LOGS", "/of/shell")
    (tmp_path / "env").write_text("LOGS=/of/service\n")
    (tmp_path / "link").symlink_to("/mnt/my disk/5%")
    child = f"{{id: a, command: [/opt/a/run], cwd: {tmp_path}/link, stdin: /dev/null}}"
    file = tmp_path / "tree.yaml"
    file.write_text(f"id: shop\nchildren: [{child}]\nnode: {{logs: {{dir: '${{LOGS}}'}}}}\n")
    text = otp_main("install-service", "--print", str(file), f"--env-file={tmp_path}/env").stdout
    wanted = {'"/mnt/my disk/5%%"', f"{tmp_path}/link", "/opt/a/run", "/of/service", str(file)}
    assert wanted <= {*values(text, "RequiresMountsFor")} and "/dev/null" not in text
    assert [shlex.split(line)[1] for line in values(text, "ExecStartPre")] == ["/mnt/my disk"]
    (tmp_path / "shop.service").write_text(text)
    verify_unit(tmp_path / "shop.service", user=True)


@pytest.fixture
def install_with_volumes(otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Prints the unit of a tree that has data on one volume, and backups on another."""
    (tmp_path / "fstab").write_text(
        f"a /mnt/my-nas nfs noauto\nb /mnt/data ext4 nofail\nc {tmp_path} ext4 rw\n"
        "d /mnt/my-nas/old nfs rw\n"
    )
    monkeypatch.setattr("otp.client.service.volumes.MOUNT_TABLES", [tmp_path / "fstab"])
    (tmp_path / "backups").symlink_to("/mnt/my-nas/old/backups")
    children = "{id: a, command: [sh], cwd: /mnt/data/a}, {id: b, command: [sh], cwd: backups}"
    (tmp_path / "tree.yaml").write_text(f"id: shop\nchildren: [{children}]")
    return lambda *words: otp_main("install-service", "--print", f"{tmp_path}/tree.yaml", *words)


def test_required_volumes_are_listed(install_with_volumes, tmp_path: Path) -> None:
    done = install_with_volumes("--system")
    assert f"volumes: /mnt/data, /mnt/my-nas, /mnt/my-nas/old, {tmp_path}; " in done.stderr
    assert done.returncode == 0 and ".mount" not in done.stdout


@pytest.mark.parametrize("kind", [["--system"], []])
def test_an_optional_volume_is_not_required(install_with_volumes, tmp_path: Path, kind) -> None:
    done = install_with_volumes(*kind, "--optional-volume", "/mnt/my-nas/")
    assert f"volumes: /mnt/data, {tmp_path}; " in done.stderr
    assert "/mnt/data/a" in values(done.stdout, "RequiresMountsFor")
    assert "/mnt/my-nas" not in done.stdout
    for key in ("After", "Wants"):
        units = r"mnt-my\x2dnas.mount mnt-my\x2dnas-old.mount"
        assert (units in values(done.stdout, key)) == bool(kind)
    (tmp_path / "shop.service").write_text(done.stdout)
    verify_unit(tmp_path / "shop.service", user=not kind)


def test_only_a_volume_of_the_children_can_be_optional(install_with_volumes, tmp_path) -> None:
    advice = {"/mnt/data/a": "use one of /mnt/data, ", "/": "own files", tmp_path: "own files"}
    for path, text in advice.items():
        done = install_with_volumes(f"--optional-volume={path}")
        assert (done.returncode, done.stdout) == (1, "") and text in done.stderr


@pytest.mark.skipif(not shutil.which("systemd-escape"), reason="needs systemd-escape")
def test_mount_units_have_the_names_that_systemd_gives_them() -> None:
    paths = ["/mnt/nas", "/.a/.b", "/my disk/5%-ü_:\\@"]
    names = subprocess.check_output(["systemd-escape", "-p", "--suffix=mount", *paths], text=True)
    assert [*map(mount_unit, paths)] == names.split()


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("text=$(otp status --strict) || mail ops", ["otp", "mail"]),
        ('text="$(otp status)"; mail ops', ["otp", "mail"]),
        ("text=`otp status`", ["otp"]),
        ("A='x y z' B=\"x y z\" C=1 exec run it", ["run"]),
        ("n=$((n + 1)); run it", ["run"]),
    ],
)
def test_an_assignment_is_not_a_program(line: str, found: list[str]) -> None:
    tree = otp.Supervisor("shop", [otp.ChildSpec("a", command=["/bin/sh", "-c", line])])
    assert [*programs(tree)] == found


def test_two_services_need_two_node_names(config: Path, otp_main: Command, tmp_path: Path) -> None:
    for _ in range(2):
        assert otp_main("install-service", str(tmp_path / ODD_NAME)).stderr == ""
    unit = config / "systemd/user/shop.service"
    unit.write_text(unit.read_text().replace("X-OtpNodeName=local\n", ""))  # as written by 0.3.0
    (tmp_path / "blog.yaml").write_text(TREE.replace("shop", "blog"))
    words = ("install-service", str(tmp_path / "blog.yaml"))
    done = otp_main(*words)
    assert done.returncode == 0 and f"{unit} also names its node 'local'" in done.stderr
    assert otp_main(*words, "--name", "blog").stderr == ""


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
@pytest.mark.parametrize("file", ["tree.yaml", "sudo_shop:tree"])
@forks_with_threads
def test_sudo_imports_as_the_user_of_the_service(
    otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str
) -> None:
    monkeypatch.setattr("otp.client.service.systemd_unit.SYSTEM_FOLDER", tmp_path)
    monkeypatch.setenv("SUDO_USER", "nobody")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        shutil.chown(folder, "nobody")
        monkeypatch.chdir(folder)
        Path("tree.yaml").write_text("{id: shop, children: [{id: a, start: 'sudo_shop:work'}]}")
        Path("sudo_shop.py").write_text(
            "import otp\nopen('log', 'w').close()\ndef work(): ...\n"
            "tree = otp.Supervisor('shop', [otp.ChildSpec('a', work)])\n"
        )
        for name in ("tree.yaml", "sudo_shop.py"):
            shutil.chown(name, "nobody")
        done = otp_main("install-service", "--system", file)
        assert Path("log").owner() == "nobody"
    assert "  sudo systemctl enable --now shop.service\n" in done.stdout
    assert "  sudo loginctl enable-linger nobody " in done.stdout


@pytest.mark.long
def test_the_commands_of_a_unit_follow_the_running_tree(otp_main: Command, tmp_path: Path) -> None:
    file = tmp_path / "my tree.yaml"
    file.write_text(TREE)
    install = ("install-service", "--print", str(file), "--name", "unit-test")
    unit = otp_main(*install).stdout
    with (
        tempfile.TemporaryDirectory() as short,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
    ):
        systemd.bind(f"{short}/notify")
        systemd.settimeout(SECONDS_MAX)
        tree = f"node: {{run_dir: {short}/run}}\n{TREE}"
        file.write_text(tree)
        environ = {**os.environ, "NOTIFY_SOCKET": f"{short}/notify"}
        node = subprocess.Popen(shlex.split(values(unit, "ExecStart")[0]), env=environ)
        reload = shlex.split(values(unit, "ExecReload")[0].replace("$MAINPID", str(node.pid)))
        try:
            assert systemd.recv(100) == b"READY=1"
            assert f"`otp stop --run-dir {short}/run`" in otp_main(*install).stderr
            file.write_text(tree + "  - {id: slow}\n")
            assert subprocess.call(reload) == 2
            slow = "{id: slow, command: [sleep, '60'], stop_signal: SIGWINCH, shutdown: 10m}"
            file.write_text(f"{tree}  - {slow}\n")
            assert subprocess.call(reload) == 0
            node.terminate()
            assert systemd.recv(100) == systemd.recv(100) == b"EXTEND_TIMEOUT_USEC=60000000"
        finally:
            node.terminate()
            node.wait(SECONDS_MAX)


def test_a_program_is_looked_for_in_the_folder_that_it_inherits() -> None:
    web = otp.ChildSpec("web", command=["bin/serve"])
    tree = otp.Supervisor("shop", [web], cwd="/srv/a")
    assert TreeSummary.of(tree).used_paths == ("/srv/a/bin/serve", "/srv/a")


def test_the_request_of_a_probe_stays_out_of_the_unit() -> None:
    class Request(msgspec.Struct):
        key: str = "secret"
        command: int = 1

    child = otp.ChildSpec("a", print, ready=otp.Ready(call=Request()), cwd="/srv/a")
    assert list(used_paths(otp.Supervisor("shop", [child]))) == ["/srv/a"]


@pytest.fixture
def package_of_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A package in the working directory, which is installed with sudo for the user nobody."""
    if os.getuid() != 0:
        pytest.skip("needs root")
    monkeypatch.setattr("otp.client.service.systemd_unit.SYSTEM_FOLDER", tmp_path)
    monkeypatch.setenv("SUDO_USER", "nobody")
    monkeypatch.delattr(os, "memfd_create", raising=False)  # as in conda's Python
    # These load after the switch of user otherwise, and this Python may be in root's home.
    for module in ("sqlite3", "otp.releases.save", "otp.spec.check_process"):
        import_module(module)
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        monkeypatch.chdir(folder)
        Path("tree.yaml").write_text("{id: shop, children: [{id: a, start: 'root_app:work'}]}")
        package = Path("root_app")
        package.mkdir()
        (package / "__init__.py").write_text(
            "import otp, sqlite3\nsqlite3.connect('db')\ndef work(): ...\n"
            "tree = otp.Supervisor('shop', [otp.ChildSpec('a', work)])\n"
        )
        yield package


@pytest.mark.long
@pytest.mark.parametrize(("mode", "cause"), [(0o700, "root_app"), (0o755, "database file")])
@forks_with_threads
def test_access_may_be_granted_after_the_installation(
    otp_main: Command, package_of_root: Path, tmp_path: Path, mode: int, cause: str
) -> None:
    package_of_root.chmod(mode)
    note = otp_main("install-service", "--system", "tree.yaml").stderr
    assert "skipped importing" in note and cause in note
    assert (tmp_path / "shop.service").exists()
    assert not Path("db").exists()


@pytest.mark.long
@forks_with_threads
def test_an_unreadable_python_tree_keeps_its_unit(
    otp_main: Command, package_of_root: Path, tmp_path: Path
) -> None:
    package_of_root.chmod(0o700)
    install = ("install-service", "--system", "root_app:tree")
    assert "skipped importing" in otp_main(*install).stderr
    unit = (tmp_path / "root_app.service").rename(tmp_path / "shop.service")
    assert f"wrote {unit};" in otp_main(*install).stdout
    assert "--name" not in unit.read_text()
