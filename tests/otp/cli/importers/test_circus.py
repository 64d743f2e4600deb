"""The values are those that `circus.config.get_config` reads from the same files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.cli.importers.blocks import Imported, to_yaml
from otp.cli.importers.circus import from_circus, included, parse
from otp.cli.main import main
from otp.cli.run import AnyVariable
from otp.spec.loader import loads
from otp.spec.tree import ChildSpec, Supervisor, paths

FD = "args = --fd $(circus.sockets.web)"
WEB = f"{FD}\nuse_sockets = True\n[socket:Web]\n"


def imported(*texts: str) -> Imported:
    return from_circus(parse(texts), {"HOME": "/root"}, relays=True)


def tree(*texts: str) -> dict[str, ChildSpec | Supervisor]:
    text = to_yaml(imported(*texts).root)
    return dict(paths(loads(text, environ={"HOME": "/root", "PATH": "/bin"}, imports=False)))


def watcher(*lines: str) -> Any:
    return tree("\n".join(["[watcher:w]", "cmd = run it", *lines]))["w"]


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("", "command", ("run", "it")),
        ("", "restart", "permanent"),
        ("", "shutdown", 30.0),
        ("args = --a 'b c'", "command", ("run", "it", "--a", "b c")),
        ("args = $(circus.env.home)/x", "command", ("run", "it", "/root/x")),
        ("args = ((CIRCUS.ENV.HOME))", "command", ("run", "it", "/root")),
        ("args = 80$(circus.wid)", "command", ("run", "it", "801")),
        ("args = $NOT ${NOT}", "command", ("run", "it", "$NOT", "${NOT}")),
        ("executable = /bin/go", "command", ("/bin/go", "it")),
        ("graceful_timeout = 2.5", "shutdown", 2.5),
        ("stop_signal = 2", "stop_signal", "SIGINT"),
        ("stop_signal = quit", "stop_signal", "SIGQUIT"),
        ("stop_children = True", "stop_group", True),
        ("respawn = False", "restart", "never"),
        ("autostart = False", "autostart", False),
        ("numprocesses = 3", "replicas", 3),
        ("numprocesses = 0", "autostart", False),
        ("numprocesses = 3\nsingleton = True", "replicas", None),
        ("working_dir = /srv ; here", "cwd", "/srv"),
        ("uid = nobody\ngid = adm", "user", "nobody:adm"),
        ("uid = nobody", "inherit_env", True),
        ("rlimit_nofile = 500\nrlimit_core =", "rlimits", {"nofile": 500, "core": "infinity"}),
        ("virtualenv = /v", "env", {"VIRTUAL_ENV": "/v", "PATH": "/v/bin:/bin"}),
        ("[env]\nA = $HOME/x\n[env:w*,z]\nB = 1", "env", {"A": "/root/x", "B": "1"}),
        ("[env:z]\nC = 1", "env", {}),
        ("[env]\nPATH = /x:$(circus.env.PATH)\nE = \"\"", "env", {"PATH": "/x:/bin", "E": ""}),
        ("args = $(circus.env.a)\n[env]\nA = b", "command", ("run", "it", "b")),
        ("args = $(circus.uid)\nuid = u", "command", ("run", "it", "u")),
        ("[circus]\numask = 002", "umask", "002"),
    ],
)  # fmt: skip
def test_an_option(line: str, field: str, value: object) -> None:
    assert getattr(watcher(line), field) == value


def test_processes_with_a_number_are_children_of_their_own() -> None:
    found = tree("[watcher:w]\ncmd = run $(circus.wid)\nnumprocesses = 2")
    commands = {path: spec.command for path, spec in found.items() if isinstance(spec, ChildSpec)}
    assert commands == {"w/w-1": ("run", "1"), "w/w-2": ("run", "2")}


def test_higher_priorities_start_first_then_names() -> None:
    texts = [f"[watcher:{name}]\ncmd = x\n" for name in "cab"]
    assert list(tree(*texts, "[watcher:last]\ncmd = x\npriority = 1")) == ["last", "a", "b", "c"]


def test_a_log_file() -> None:
    options = "filename = /l\nstdout_stream.max_bytes = 1000000\nstdout_stream.backup_count = 2"
    logs = watcher(f"stdout_stream.class = FileStream\nstdout_stream.{options}").logs
    assert (logs.file, logs.max_bytes, logs.files) == ("/l", 1000000, 3)
    assert watcher("stdout_stream.class = StdoutStream").logs is None


def test_the_first_value_counts() -> None:
    found = tree("[watcher:w]\ncmd = first", "[watcher:w]\ncmd = second\nuid = nobody")["w"]
    assert isinstance(found, ChildSpec)
    assert (found.command, found.user) == (("first",), "nobody")


def test_patterns_of_further_files() -> None:
    text = "[circus]\ninclude = a.ini b/*.ini\ninclude_dir = more\n"
    assert included(parse([text])) == ["a.ini", "b/*.ini", "more/*.ini"]


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        ("max_retry = 2", "[watcher:w] max_retry: otp retries"),
        ("hooks.before_start = a.b", "[watcher:w] hooks.before_start ignored: no equivalent"),
        (
            "use_sockets = True\n[socket:a]",
            "[watcher:w] commented out: its command does not refer to a socket",
        ),
        ("stdin_socket = a\n[socket:a]", "[watcher:w] commented out: otp passes a socket as"),
        (FD, "[watcher:w] commented out: there is no [socket:web]"),
        (f"{FD} $(circus.sockets.b)", "[watcher:w] commented out: it uses the sockets b, web"),
        (f"{WEB}type = SOCK_DGRAM", "[watcher:w] commented out: otp cannot hold a socket of type"),
        (f"{WEB}host = example.org", "[watcher:w] commented out: its socket example.org:8080"),
        (f"{WEB}path = a\numask = 077", "[watcher:w] umask of socket web ignored"),
        (f"{WEB}interface = lo", "[watcher:w] interface of socket web ignored"),
        ("respawn = $(circus.env.home)", "[watcher:w] respawn is a variable"),
        ("args = 'x", "[watcher:w] cmd: No closing quotation; running it in a shell"),
        ("numprocesses = many", "[watcher:w] numprocesses is not a number; using 1"),
        ("graceful_timeout = soon", "[watcher:w] graceful_timeout is not a number; using 30"),
        ("[plugin:p]\nuse = a.b", "[plugin:p] ignored: otp has `memory_max:`"),
        ("[circus]\nhttpd = 1", "[circus] httpd: for a dashboard"),
        ("[circus]\nwarmup_delay = 1", "[circus] warmup_delay ignored"),
    ],
)
def test_what_has_no_equivalent_is_told_and_written(lines: str, warning: str) -> None:
    found = imported(f"[watcher:w]\ncmd = x\n{lines}")
    (told,) = found.warnings
    assert told.startswith(warning)
    text = to_yaml(found.root)
    assert f"# {told.removeprefix('[watcher:w] ')}\n" in text
    loads(text, environ={}, imports=False)


@pytest.mark.parametrize(
    ("lines", "address"),
    [
        ("", "localhost:8080"),
        ("host = 0.0.0.0\nport = 80\nbacklog = 5", "0.0.0.0:80"),
        ("host = ::\nfamily = AF_INET6", "[::]:8080"),
        ("port = $(circus.env.port)\n[env]\nPORT = 81", "localhost:81"),
        ("path = $(circus.env.home)/web.sock\nfamily = AF_UNIX", "/root/web.sock"),
    ],
)
def test_the_node_holds_the_socket_of_a_watcher(lines: str, address: str) -> None:
    child = watcher(WEB + lines)
    assert (child.socket, child.command) == (address, ("run", "it", "--fd", "{socket}"))


def test_only_replicas_share_a_socket() -> None:
    text = f"[watcher:a]\ncmd = x $(circus.wid)\nnumprocesses = 2\n{WEB}[watcher:b]\ncmd = x\n{FD}"
    (child,) = tree(text).values()
    assert isinstance(child, ChildSpec) and child.replicas == 2
    assert child.command == ("x", "{replica}", "--fd", "{socket}")
    assert "commented out: [watcher:a] already uses the socket web" in imported(text).warnings[1]


def test_a_variable_for_autostart_stays_one() -> None:
    text = to_yaml(imported("[watcher:w]\ncmd = x\nautostart = $(circus.env.ON)").root)
    assert [loads(text, environ={"ON": on}).children[0].autostart for on in ("true", "false")] == [
        True,
        False,
    ]


def test_what_is_no_configuration() -> None:
    with pytest.raises(ValueError, match=r"no \[watcher:\.\.\] section"):
        imported("[circus]\n")
    with pytest.raises(ValueError, match="line 2 is neither"):
        imported("[watcher:w]\ncmd\n")


VALUES = st.text(st.characters(exclude_categories=("Cs", "Cc")), max_size=30)


@given(VALUES, VALUES, VALUES)
def test_whatever_is_written_there_passes(cmd: str, value: str, folder: str) -> None:
    text = f"[watcher:w]\ncmd = x {cmd}\nworking_dir = {folder}\n[env]\nA = {value}\n"
    loads(to_yaml(imported(text).root), environ=AnyVariable(), imports=False)


def test_variables_that_are_no_numbers_leave_the_tree_valid() -> None:
    lines = f"autostart = $(circus.env.ON)\n{WEB}host = $(circus.env.HOST)"
    found = imported(f"[watcher:w]\ncmd = x\n{lines}")
    loads(to_yaml(found.root), environ=AnyVariable(found.examples))


@pytest.mark.parametrize(
    ("settings", "public", "private"),
    [
        ("host = 0.0.0.0\nport = 80", "0.0.0.0:80", "127.0.0.1:18000"),
        ("host = ::1\nport = 18000", "[::1]:18000", "[::1]:18001"),
        ("path = /run/w.sock", "/run/w.sock", "/run/w.sock.private"),
    ],
)
def test_on_demand_puts_a_relay_on_the_socket(settings: str, public: str, private: str) -> None:
    children: Any = tree(f"[watcher:w]\ncmd = run\non_demand = True\n{WEB}{settings}")

    assert list(children)[-2:] == ["w", "w-port"]
    assert children["w"].autostart is False
    assert children["w"].socket == private
    assert children["w-port"].socket == public
    assert children["w-port"].command == ("otp", "on-demand", "w", "--to", private)


def test_on_demand_without_a_socket_points_to_the_guide() -> None:
    (warning,) = imported("[watcher:w]\ncmd = run\non_demand = True").warnings

    assert "docs/otp/on-demand.md" in warning
    assert watcher("on_demand = True").autostart is True
    assert not imported("[watcher:w]\ncmd = run\non_demand = False").warnings


def test_only_the_flag_hides_the_clients_behind_a_relay(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "circus.ini"
    file.write_text(f"[watcher:w]\ncmd = run\non_demand = True\n{WEB}host = 0.0.0.0\nport = 80")

    assert main(["import", str(file)]) == 0
    printed = capsys.readouterr()
    children: Any = loads(printed.out, imports=False).children
    assert [(child.socket, child.autostart) for child in children] == [("0.0.0.0:80", True)]
    assert "--on-demand" in printed.err

    assert main(["import", str(file), "--on-demand"]) == 0
    assert "id: w-port" in capsys.readouterr().out
