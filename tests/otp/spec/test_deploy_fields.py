"""`socket`, `update`, `watch` and `env_file`: what the loader makes of them, and mistakes."""

from __future__ import annotations

import glob
import os
from pathlib import Path

import msgspec
import pytest

from otp.core.errors import SpecError
from otp.core.tree import EnvFile, WireChild
from otp.spec import encode
from otp.spec.environment import complete
from otp.spec.loader import loads
from otp.spec.tree import ChildSpec, Supervisor
from otp.spec.tree_warnings import missing_programs_and_folders

PROGRAM, WORKER = "id: a, command: [x]", "id: a, start: 'm:C'"
TCP, FIRST = "ready: {tcp: '127.0.0.1:80'}", "update: {order: start_first}"


def tree(*children: str, above: str = "", file: str = "t.yaml") -> Supervisor:
    lines = ["id: root", above, "children:", *(f"- {{{child}}}" for child in children)]
    return loads("\n".join(lines), file=file, imports=False)


def problem(*children: str, above: str = "") -> tuple[str, str]:
    """Returns the only problem: the text of the last child from its column on, and the message."""
    with pytest.raises(SpecError) as info:
        tree(*children, above=above)
    (found,) = info.value.problems
    assert found.line == 3 + len(children) and found.column is not None
    return children[-1][found.column - 4 :], found.message


@pytest.mark.parametrize(
    ("child", "at", "message"),
    [
        (f"{WORKER}, socket: a.sock", "a.sock", "only a program can have a `socket`"),
        (f"{WORKER}, {FIRST}, per_key: {{idle: 1}}", "start_first", "use stop_first"),
        (f"{WORKER}, {FIRST}, {TCP}", "start_first", "use stop_first"),
        (f"{PROGRAM}, watch: '*.py'", "'*.py'", "is not a list of patterns"),
        (f"{PROGRAM}, watch: ['']", "watch", "is not a list of patterns"),
        (f"{PROGRAM}, socket: a.sock, {TCP}", "'127", "with `socket`, `tcp` succeeds even if"),
        (f"{PROGRAM}, socket: a, update: {{order: stop_first}}, {TCP}", "'127", "with `socket`"),
        (f"{PROGRAM}, {FIRST}, ready: {{http: 'http://localhost'}}", "'http", "the old process"),
        (f"{PROGRAM}, update: {{order: first}}", "first", "is not a valid order"),
        (f"{PROGRAM}, update: {{pause: -1}}", "-1", "is not a valid time"),
        (f"{PROGRAM}, update: start_first", "start_first", "use a mapping such as"),
        (f"{PROGRAM}, env_file: [a, [b]]", "[b]", "is not text: use a path, or"),
        (f"{PROGRAM}, env_file: [{{required: false}}]", "{req", "needs `path:`"),
        (f"{PROGRAM}, env_file: [{{path: a, required: no}}]", "no", "is not a boolean"),
        (f"{PROGRAM}, env_file: [{{path: a, optional: true}}]", "true", "is not a key of an env"),
        (f"{PROGRAM}, replicas: '2'", "'2'", "remove the quotes"),
        (f"{PROGRAM}, autostart: 'false'", "'false'", "remove the quotes"),
        (f"{PROGRAM}, replicas: 'two'", "'two'", "is not a valid number of replicas"),
        (f"{PROGRAM}, socket: [a]", "socket", "is not text"),
        (f"{PROGRAM}, socket: 'example.org:80'", "'ex", "use a numeric address or localhost"),
        (f"{PROGRAM}, socket: '127.0.0.1:0'", "'127", "is not of the form host:port"),
        (f"{PROGRAM}, socket: run/", "run/", "is a folder"),
        (f"{PROGRAM}, socket: /{'a' * 106}", "/a", "is 107 bytes long"),
        (f"{PROGRAM}, socket: '/{{replica}}'", "'/", "only works in a child with `replicas`"),
        (f"{PROGRAM}, replicas: 11, socket: 'localhost:800{{replica}}'", "'lo", "localhost:80010"),
        *(
            (f"{PROGRAM}, socket: '{value}'", f"'{value}'", "is neither HOST:PORT nor a path")
            for value in ("", "8000", ":8000", "localhost", "unix:/run/a", "tcp://a:80", "@a")
        ),
    ],
)
def test_a_mistake_has_its_line_and_column(child: str, at: str, message: str) -> None:
    rest, text = problem(child)
    assert rest.startswith(at) and message in text


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("127.0.0.1:80", "localhost:80"),
        ("0.0.0.0:80", "127.0.0.1:80"),
        ("127.0.0.1:80", "[::]:80"),
        ("/run/a.sock", "/run/./a.sock"),
        ("127.0.0.1:8{replica}", "127.0.0.1:81"),
    ],
)
def test_two_children_cannot_have_one_address(first: str, second: str) -> None:
    one = f"{PROGRAM}, replicas: 2, socket: '{first}'"
    assert "'a' already listens on" in problem(one, f"id: b, command: [x], socket: '{second}'")[1]


def test_one_port_can_be_on_several_hosts() -> None:
    hosts = ("127.0.0.1", "127.0.0.2", "[::1]")
    tree(*(f"id: a{n}, command: [x], socket: '{host}:80'" for n, host in enumerate(hosts)))


def test_the_order_of_a_supervisor_counts_for_the_programs_below_it() -> None:
    tree(WORKER, above=FIRST)
    tree(f"{PROGRAM}, {TCP}, update: {{order: stop_first}}", above=FIRST)
    nested = f"id: s, update: {{pause: 1}}, children: [{{{PROGRAM}, update: {{pause: 2}}, {TCP}}}]"
    assert "with `order: start_first` of 'root'" in problem(nested, above=FIRST)[1]


def test_paths_are_relative_to_the_file(tmp_path: Path) -> None:
    (child,) = tree(f"{PROGRAM}, socket: a.sock", file="shop/t.yaml").children
    assert encode.child(child).socket == os.path.abspath("shop/a.sock")  # type: ignore[union-attr]
    folder = tmp_path / "shop [old]"
    folder.mkdir()
    (folder / "a.py").touch()
    (child,) = tree(f"{PROGRAM}, watch: ['*.py', /etc/*]", file=f"{folder}/t.yaml").children
    assert isinstance(child, ChildSpec) and child.watch[1] == "/etc/*"
    assert glob.glob(child.watch[0]) == [str(folder / "a.py")]


def test_the_mark_without_a_socket_is_a_warning_with_its_place() -> None:
    (warning,) = missing_programs_and_folders(tree("id: a, command: [sh, 'fd://{socket}']"))
    assert str(warning).startswith("t.yaml:4:25: {socket} is not replaced")
    assert not list(
        missing_programs_and_folders(tree("id: a, command: [sh, '{socket}'], socket: a"))
    )


def wire(fields: str, folder: Path) -> WireChild:
    text = f"id: root\nchildren: [{{{PROGRAM}, {fields}}}]"
    child = encode.child(loads(text, file=f"{folder}/t.yaml").children[0])
    assert isinstance(child, WireChild)
    return child


def test_the_later_env_file_wins_at_each_start(tmp_path: Path) -> None:
    base, local = tmp_path / ".env", tmp_path / ".env.local"
    base.write_text("A=1\nB=1")
    child = wire("env_file: [.env, {path: .env.local, required: false}]", tmp_path)

    def start() -> tuple[dict[str, str], str]:
        started, problem = complete(child, "node")
        assert started.env_file is not None
        assert started.env == {"OTP_NODE": "node", **started.env_file.values}
        return started.env_file.values, problem

    local.write_text("B=2")
    assert start() == ({"A": "1", "B": "2"}, "")
    local.write_text("B 2")
    assert start()[1] == f"{local}:1: this line is not KEY=VALUE; using its previous values"
    local.unlink()
    assert start() == ({"A": "1", "B": "1"}, "")
    base.unlink()
    assert start()[0] == {"A": "1", "B": "1"} and "cannot be read" in start()[1]
    with pytest.raises(SpecError, match=r"t.yaml:2:45: .*/.env cannot be read"):
        wire("env_file: [.env]", tmp_path)
    assert complete(WireChild("a", env_file=EnvFile("", {"A": "0"})), "node")[0].env == {"A": "0"}


@pytest.mark.parametrize("written", [".env", "[.env]", "{path: .env}"])
def test_one_env_file_is_sent_as_its_path(tmp_path: Path, written: str) -> None:
    (tmp_path / ".env").write_text("A=1")
    sent = msgspec.to_builtins(wire(f"env_file: {written}", tmp_path).env_file)
    assert sent == {"path": f"{tmp_path}/.env", "values": {"A": "1"}}


def test_a_quoted_variable_is_a_number_or_a_boolean_only_where_one_is_expected() -> None:
    fields = 'replicas: "${N}", autostart: "${ON}", success_codes: ["${N}"], nice: "${NO:-}"'
    texts = 'args: {n: "${N}"}, env: {ON: "${ON}", NO: "${NO:-}"}'
    text = f"id: root\nchildren: [{{{WORKER}, {fields}, {texts}}}]"
    (child,) = loads(text, environ={"N": "2", "ON": "false"}, imports=False).children
    assert isinstance(child, ChildSpec)
    assert (child.replicas, child.autostart, child.success_codes) == (2, False, (2,))
    assert (child.nice, child.args, child.env) == (None, {"n": "2"}, {"ON": "false", "NO": ""})
