from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.cli.importers.blocks import to_yaml
from otp.cli.importers.procfile import from_procfile
from otp.spec.loader import loads
from otp.spec.tree import ChildSpec, Ready
from tests.support.errors import raises


def children(text: str, **options: Any) -> list[ChildSpec]:
    tree = loads(to_yaml(from_procfile(text, **options).root), environ={}, imports=False)
    assert all(isinstance(child, ChildSpec) for child in tree.children)
    return list(tree.children)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("line", "command", "env"),
    [
        ("web: python app.py", ("python", "app.py"), {}),
        ('web: run --queue "a b"', ("run", "--queue", "a b"), {}),
        ("web: A=1 B=x/y run it", ("run", "it"), {"A": "1", "B": "x/y"}),
        ("web: run -p $PORT", ("sh", "-c", "exec run -p $PORT"), {}),
        ("web: run ${X:-1}", ("sh", "-c", "exec run ${X:-1}"), {}),
        ("web: run | tee log", ("sh", "-c", "run | tee log"), {}),
        ("web: cd x && run", ("sh", "-c", "cd x && run"), {}),
        ("web: run *.txt", ("sh", "-c", "exec run *.txt"), {}),
        ("web: A='1 2' run", ("sh", "-c", "A='1 2' run"), {}),
        ("web: echo it's", ("sh", "-c", "exec echo it's"), {}),
        ("web:   8080  ", ("8080",), {}),
        (
            "web: bundle exec puma -p $PORT",
            ("sh", "-c", "exec bundle exec puma -p $PORT"),
            {},
        ),
        ("web: exec run $X", ("sh", "-c", "exec run $X"), {}),
        ("web: exec run it", ("run", "it"), {}),
        ("web: exit 3", ("sh", "-c", "exit 3"), {}),
    ],
)
def test_a_line(line: str, command: tuple[str, ...], env: dict[str, str]) -> None:
    (child,) = children(line)
    assert (child.id, child.command, child.env) == ("web", command, {"PORT": "5000", **env})


@pytest.mark.parametrize(
    ("command", "stays"),
    [
        ("run it", False),
        ("bundle exec puma -p $PORT", False),
        ("run $X; true", True),
        ("cd x && bundle exec puma", True),
        ("run | tee log", True),
        ("A=$B run", True),
    ],
)
def test_a_shell_that_stays_above_the_program_shares_its_signals(command: str, stays: bool) -> None:
    (child,) = children(f"web: {command}")
    assert child.stop_group is stays


def test_what_is_no_line_is_told() -> None:
    found = from_procfile("# web: x\n\nweb: a\nweb: b\nrelease: migrate\nnonsense\n")
    assert len(found.warnings) == 3
    assert "\n  #   command: [migrate]\n" in to_yaml(found.root)
    assert [child.id for child in children("web: a\nrelease: b")] == ["web"]
    with raises(ValueError, "`name: command`"):
        from_procfile("# nothing")


def test_all_stop_at_once() -> None:
    """Then, one that takes long does not add to the time of the others."""
    assert from_procfile("web: a\nworker: b").root.fields["parallel"]
    assert [child.shutdown for child in children("web: a\nworker: b")] == [30.0, 30.0]
    assert "parallel" not in from_procfile("web: a\nrelease: b").root.fields


def test_a_file_of_variables_beside_it_is_used() -> None:
    text = to_yaml(from_procfile("web: a", env={}).root)
    assert "    env_file: .env\n" in text


PORTS = """\
web: echo $PORT
admin: printenv PORT
release: migrate
own: PORT=80 printenv PORT
last: sh -c 'echo $PORT'
"""


@pytest.mark.parametrize(
    ("file", "environ", "ports"),
    [
        (None, {}, ["5000", "5100", "80", "5400"]),
        (None, {"PORT": "8000"}, ["8000", "8100", "80", "8400"]),
        ({"PORT": "3000"}, {"PORT": "8000"}, ["3000", "3100", "80", "3400"]),
        ({"A": "1"}, {"PORT": "8000"}, ["8000", "8100", "80", "8400"]),
        ({}, {}, ["5000", "5100", "80", "5400"]),
    ],
)
def test_each_start_has_the_ports_of_foreman_and_honcho(
    file: dict[str, str] | None, environ: dict[str, str], ports: list[str]
) -> None:
    """PORT is read again at each start, from a file .env or the environment."""
    text = to_yaml(from_procfile(PORTS, env=file).root)
    found = []
    for child in loads(text, environ=environ, imports=False).children:
        assert isinstance(child, ChildSpec)
        assert child.command
        env = {"PATH": os.environ["PATH"], **environ, **(file or {}), **child.env}
        done = subprocess.run(child.command, env=env, capture_output=True, text=True, check=True)
        found.append(done.stdout.strip())
    assert found == ports


def test_a_port_that_is_no_number_is_told() -> None:
    found = from_procfile("web: x", env={"PORT": "web"})
    assert found.warnings == ["PORT is 'web' in .env, which is not a number"]


def test_release_can_run_before_the_others() -> None:
    text = to_yaml(from_procfile("web: x\nworker: y\nrelease: migrate it").root)
    block = re.findall(r"^  # ((?:- |  ).*)$", text, re.MULTILINE)
    lines = text.replace("parallel: true\n", "").partition("children:\n")
    with_release = "".join((*lines[:2], *(f"  {line}\n" for line in block), lines[2]))
    release, *others = loads(with_release, environ={}, imports=False).children
    assert isinstance(release, ChildSpec)
    assert (release.id, release.restart, release.ready) == ("release", "never", Ready(exit=True))
    assert [child.id for child in others] == ["web", "worker"]


PYTHON = shlex.quote(sys.executable)
STDIN_ENDS = "from multiprocessing.connection import wait; print(bool(wait([0], 0.2)))"


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "ends"),
    [
        (f"{PYTHON} -c '{STDIN_ENDS}'", "True"),
        (f"{PYTHON} -c '{STDIN_ENDS}' --watch", "False"),
        (f"cd / && {PYTHON} -c '{STDIN_ENDS}' css:watch", "False"),
    ],
)
def test_stdin_of_a_watcher_does_not_end(command: str, ends: str) -> None:
    """`tailwindcss --watch` exits when it does, and otp gives /dev/null."""
    (child,) = children(f"css: {command}")
    assert child.command
    with subprocess.Popen(
        child.command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, process_group=0, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == f"{ends}\n"
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # as otp does with what a program leaves


@pytest.mark.long
@given(st.lists(st.text(st.characters(exclude_categories=["Cs"]))), st.text(max_size=20))
def test_any_line_makes_a_tree_that_passes(lines: list[str], command: str) -> None:
    command = command.encode("utf-8", "ignore").decode()
    text = "\n".join(["web: run", *lines, f"x: {command}"])
    assert children(text)[0].id == "web"
