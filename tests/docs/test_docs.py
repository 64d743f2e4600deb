"""README.md, CONTRIBUTING.md and docs/: the examples run, and all that they name exists.

`make docs` checks the links between pages. `<!-- not run: reason -->` before a block of Python or
YAML skips it. If a page has blocks in the language `output`, they are all that its Python prints.
"""

from __future__ import annotations

import argparse
import ast
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import jsonschema
import msgspec
import pytest
import yaml
from babel.messages.pofile import read_po

import ballot.cli.command_line
import otp
from ballot.client import CommandTimeout
from ballot.cluster.node import SiteOptions
from ballot.cluster.recovery import lost_record_text
from ballot.election.counting.tally import METHODS
from ballot.office.draft.election_file import ElectionFile, read_election_file
from ballot.requests import ERROR_MESSAGES
from otp.cli.main import parser
from otp.cli.schema import schema
from otp.core.errors import NotRestarted
from otp.core.messages import Reason
from otp.core.reports import report_text
from otp.spec.tree import ChildSpec, Ready, Supervisor
from otp.supervisor.spawner import open_files_text, unkillable_text
from otp.testing import eventually
from otp.values.compare import difference
from otp.web import hosting
from tests.docs.pages import (
    BLOCK,
    BLOCKS,
    ELECTION_FILES,
    ROOT,
    SITE_OPTIONS,
    TEXTS,
    TREES,
    Block,
    blocks,
    in_language,
    run,
)
from tests.otp.programs import ONLY_OUR_PLUGIN
from tests.support.ports import ports_in_a_row


def test_blocks_are_found_with_their_line_and_the_reason_not_to_run_them() -> None:
    python, yaml = "```python\nx = 1\n```\n", "```yaml\nid: a\n```\n"
    assert blocks(f"# A\n\n{python}<!-- not run: a cluster -->\n{yaml}```\nplain\n```\n") == [
        Block("page.md", 4, "python", "x = 1\n"),
        Block("page.md", 8, "yaml", "id: a\n", "a cluster"),
    ]


# ---------------------------------------------------------------- Python

# One process for each page. Each block is a `__main__` of its own, as if it were a script.
RUN_BLOCKS = """
import json, sys, types
for name, line, code in json.load(sys.stdin):
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    exec(compile("\\n" * (line - 1) + code, name, "exec"), vars(main))
"""


@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=() if page == "README.md" else pytest.mark.long)
        for page in sorted({block.page for block in in_language("python")})
    ],
)
def test_the_python_of_a_page_runs(page: str, tmp_path: Path) -> None:
    code = [b for b in in_language("python") if b.page == page and b.reason is None]
    scripts = [(b.page, b.line, b.code) for b in code if "def test_" not in b.code]
    printed = run(["-c", RUN_BLOCKS], tmp_path, json.dumps(scripts))
    if shown := [b.code for b in in_language("output") if b.page == page]:
        assert printed == "".join(shown)
    for number, block in enumerate(b for b in code if "def test_" in b.code):
        file = tmp_path / f"test_{number}.py"
        file.write_text(block.code, encoding="utf-8")
        run(["-m", "pytest", "-q", *ONLY_OUR_PLUGIN, str(file)], tmp_path)


@pytest.mark.long
def test_the_fastapi_app_of_the_guide_answers(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    (app,) = (b.code for b in BLOCKS if b.page == "docs/otp/embed.md" and "FastAPI(" in b.code)
    (tmp_path / "app.py").write_text(app)
    visit = (
        "from fastapi.testclient import TestClient\nfrom app import app\n"
        "with TestClient(app) as client:\n    print(client.get('/total/1000').text)"
    )
    answer = run(["-W", "default", "-c", visit], tmp_path)
    assert f"prints {answer}" in TEXTS["docs/otp/embed.md"] and answer.strip()


@pytest.mark.parametrize("block", in_language("python"), ids=str)
def test_python_compiles_even_if_it_is_not_run(block: Block) -> None:
    assert compile(block.code, str(block), "exec").co_names


# ---------------------------------------------------------------- trees


@pytest.mark.parametrize("block", ELECTION_FILES, ids=str)
def test_election_files_are_valid(block: Block, tmp_path: Path) -> None:
    (tmp_path / "site.yaml").write_text(block.code)
    file = read_election_file(tmp_path / "site.yaml")
    if isinstance(file, ElectionFile):
        assert (file.key, len(file.candidates)) == ("lake/site", 3)


@pytest.mark.parametrize("block", SITE_OPTIONS, ids=str)
def test_the_options_of_a_site_are_accepted(block: Block) -> None:
    options = msgspec.yaml.decode(block.code, type=dict[str, SiteOptions])["web"]
    assert options.public_name in options.sites["MI"]


@cache
def tree_validator() -> jsonschema.Draft202012Validator:
    return jsonschema.Draft202012Validator(schema())


@pytest.mark.parametrize("block", TREES, ids=str)
def test_trees_are_valid_for_otp_and_for_editors(block: Block) -> None:
    if block.reason is None:
        otp.loads(block.code, file=block.page, imports=False)
    tree_validator().validate(yaml.safe_load(block.code))


@pytest.mark.parametrize(
    ("heading", "spec", "elsewhere"),
    [
        ("A child", ChildSpec(""), set()),
        ("Durable children", otp.DurableOptions(), set()),
        ("Backoff", otp.Backoff(), set()),
        ("A supervisor", Supervisor("x"), {"id", "children", "node"}),
        ("The node", otp.NodeOptions(), set()),
        ("The cluster", otp.ClusterOptions(), set()),
        ("Alerts", otp.AlertOptions(), set()),
        ("Logs", otp.LogOptions(), set()),
    ],
)
def test_tables_have_the_fields_of_the_structs_with_their_defaults(
    heading: str, spec: Any, elsewhere: set[str]
) -> None:
    section = TEXTS["docs/otp/fields.md"].partition(f"# {heading}\n")[2]
    table = section[section.index("| field") :].partition("\n\n")[0]
    explained: set[str] = set()
    shown: dict[str, Any] = {}
    for row in table.splitlines()[2:]:
        fields, default, meaning = (cell.strip() for cell in row[1:].split(" |", 2))
        names = re.findall(r"`(\w+)`", fields)
        values = [yaml.safe_load(one) for one in re.findall(r"`([^`]+)`", default)]
        explained |= set(names)
        if default[:1] != "`":  # there is none, or it is that of another place
            assert "as for a child" in meaning or not any(getattr(spec, one) for one in names), row
        elif isinstance(values[0], dict):  # `insecure: false` in a row of several fields
            shown |= values[0]
        else:
            shown |= dict(zip(names, values, strict=True))
    assert explained | elsewhere == set(spec.__struct_fields__)
    assert msgspec.structs.replace(spec, **shown) == spec


def test_fields_without_a_table_are_explained() -> None:
    text = BLOCK.sub("", TEXTS["docs/otp/fields.md"])
    words = set(re.findall(r"\w+", " ".join(re.findall(r"`([^`]+)`", text))))
    for struct in (Ready, otp.Liveness, otp.MetricsSpec, otp.TlsFiles):
        assert set(struct.__struct_fields__) <= words, struct


# ---------------------------------------------------------------- commands


def command_lines() -> Iterator[tuple[Block, list[str]]]:
    """Each command of a shell block, as words. `$ ` before a command means that output follows."""
    for block in in_language("sh", "console", "text"):
        lines = block.code.splitlines()
        typed = [line[2:] for line in lines if line.startswith("$ ")]
        if block.language == "sh":
            typed = typed or lines
        for line in typed:
            words = shlex.shlex(line, posix=True, punctuation_chars=True)
            words.whitespace_split = True
            command: list[str] = []
            for word in [*words, ";"]:
                if set(word) <= set(";|&<>()"):
                    if command:
                        yield block, command
                    command = []
                else:
                    command.append(word)


SHOWN = [(block, words) for block, words in command_lines() if words[0] in ("otp", "ballot")]


@cache
def parser_of(program: str, command: str) -> argparse.ArgumentParser:
    if program == "otp":
        return parser(command, alone=True)
    return ballot.cli.command_line._parser(command)


@pytest.mark.parametrize("shown", SHOWN, ids=lambda shown: f"{shown[0]} {' '.join(shown[1])}")
def test_commands_exist_with_their_options(shown: tuple[Block, list[str]]) -> None:
    _, (program, command, *arguments) = shown
    commands = parser_of(program, command)
    assert isinstance(commands.parse_args([command, *arguments]), argparse.Namespace)


def test_make_has_the_targets_that_are_named() -> None:
    targets = set(re.findall(r"^([.a-z-]+):", (ROOT / "Makefile").read_text("utf-8"), re.M))
    named = {words[1] for _, words in command_lines() if words[0] == "make"}
    assert named and named <= targets


# ---------------------------------------------------------------- names


def test_the_reference_has_every_public_name() -> None:
    api = "\n".join(text for page, text in TEXTS.items() if page.startswith("docs/otp/api/"))
    named = set(re.findall(r"^\.\. (?:auto\w+|py:data):: otp\.([\w.]+)$", api, re.M))
    public = otp._PUBLIC - {"aio", "sys"}
    public |= {f"aio.{name}" for name in otp.aio.__all__} | {f"sys.{n}" for n in otp.sys.__all__}
    public |= {f"web.hosting.{name}" for name in hosting.__all__ if name.islower()}
    same = {"aio.AsyncClient", "sys.SystemRequest"}  # the first is otp.AsyncClient, too
    assert {name for name in named if not name.startswith("testing.")} == public - same


@pytest.mark.parametrize("page", TEXTS)
def test_files_that_are_named_exist(page: str) -> None:
    named = re.findall(r"`((?:otp|ballot|tests|examples|benchmarks|docs)/[\w./]*)`", TEXTS[page])
    if not page.startswith("docs/"):
        links = re.findall(r"\]\((?!\w+:)([^)#]+)", TEXTS[page])
        named += [str(Path(page).parent / link) for link in links]
    assert [name for name in named if not (ROOT / name).exists()] == []


LABEL = re.compile(r"(?<![*\w])\*([A-Z][^*`]*)\*(?![*\w])")


def test_labels_in_italics_are_on_the_pages_of_a_site() -> None:
    with (ROOT / "ballot/i18n/languages/de.po").open("rb") as file:
        ids = [message.id for message in read_po(file)]
    shown = "\n".join(one if isinstance(one, str) else "\n".join(one) for one in ids)
    shown = re.sub(r"\{\w+\}", "N", shown)
    shown += (ROOT / "ballot/web/office/templates/chosen_file.html").read_text("utf-8")  # English
    labels = [
        (page, re.sub(r"\b\d+ (?=member)", "N ", " ".join(label.split())))
        for page, text in TEXTS.items()
        if page.startswith("docs/elections/")
        for label in LABEL.findall(BLOCK.sub("", text))
    ]
    assert len(labels) > 50
    assert [(page, label) for page, label in labels if label not in shown] == []


# ---------------------------------------------------------------- the pages about `ballot count`

FILE_NAME = re.compile(r"`([\w/]+\.(?:csv|json|jsonl))`")


def test_every_counting_method_is_explained() -> None:
    text = TEXTS["docs/elections/counting-methods.md"]
    assert [method for method in METHODS if f"`{method}`" not in text] == []


@pytest.mark.parametrize("name", ["count-a-file", "counting-methods", "file-formats"])
def test_the_examples_of_a_count_print_what_the_page_shows(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each file is saved under the last name before its block."""
    page = [block for block in BLOCKS if block.page == f"docs/elections/{name}.md"]
    assert {"text", "console"} <= {block.language for block in page}
    for block in page:
        if block.language in ("text", "json"):
            above = "\n".join(TEXTS[block.page].splitlines()[: block.line])
            file = tmp_path / FILE_NAME.findall(above)[-1]
            file.parent.mkdir(exist_ok=True)
            file.write_text(block.code)
    monkeypatch.chdir(tmp_path)
    for block in page:
        if block.language == "console":
            command, *lines_shown = block.code.splitlines()
            code = ballot.cli.command_line.main(shlex.split(command)[2:])
            out, error = capsys.readouterr()
            if code == 2:  # a question, which has other lines without a terminal
                question, *answers = lines_shown
                assert question in error
                for answer in answers:
                    _key, text = answer.split(maxsplit=1)
                    assert f"  {text}:" in error
                continue
            printed = " ".join(out.split())
            assert code == 0 and [line for line in lines_shown if line not in printed] == []


# ---------------------------------------------------------------- the page about `ballot verify`

# The values in the examples, and the places where the command joins the parts of a message.
VALUE_OR_JOIN = re.compile(
    r"\b[0-9a-f]{4}(?:-[0-9a-f]{4})+|\d+ of \d+|\d+(?: (?:ballot|voter|code)s| member has)?"
    r"|\b(?:CA|MI|NY|TX)(?: and TX)?\b|\(UTC\)|[.,:]|(?= signed )|(?<= signed )|(?<=^Each ballot)"
)


def test_quoted_messages_are_in_the_source_of_ballot_verify() -> None:
    source = "\n".join(
        node.value
        for file in (*ROOT.glob("ballot/cli/verify*.py"), ROOT / "ballot/files/export/archive.py")
        for node in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    )
    page = "docs/elections/verify-a-result.md"
    plain, secret = (b.code.splitlines() for b in in_language("text", "console") if b.page == page)
    inline = re.findall(r"^(?:[|-] )?`(\w+ [^`]+)`", TEXTS[page], re.M)
    quoted = [*plain[4:], *secret[1:], *inline]  # without the title, the result and the command
    parts = [part.strip(" -") for message in quoted for part in VALUE_OR_JOIN.split(message)]
    assert len(inline) >= 10
    assert [part for part in parts if part not in source] == []


# ---------------------------------------------------------------- the supervisord guide

SUPERVISORD_CONF = """
[program:store]
command=redis-server --port 6390
priority=1

[program:worker]
command=python worker.py
numprocs=2
process_name=%(program_name)s_%(process_num)d
environment=STORE="127.0.0.1:6390"
stopsignal=INT
"""
COMMAND_SECONDS_MAX = 60
REDIS = """#!{python}
import signal, socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[2])))
while True:
    listener.accept()[0].close()
"""
WORKER = "import os, signal; print('works with', os.environ['STORE'], flush=True); signal.pause()"


class Shell:
    """A terminal in a folder with the files of the guide; it sees no other nodes."""

    def __init__(self, folder: Path, run_dirs: str) -> None:
        path = f"{folder}{os.pathsep}{os.environ['PATH']}"
        self.environ = {"PYTHONPATH": str(ROOT), "OTP_RUNS_DIR": run_dirs, "PATH": path}
        self.folder = folder

    def otp(self, *words: str, code: int = 0) -> str:
        done = subprocess.run(
            [sys.executable, "-m", "otp", *words],
            cwd=self.folder,
            env=os.environ | self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == code, done.stdout
        return done.stdout


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """A project of supervisord, with a stand-in for redis-server, on a free port."""
    port = str(ports_in_a_row(1))
    (tmp_path / "supervisord.conf").write_text(SUPERVISORD_CONF.replace("6390", port))
    (tmp_path / "worker.py").write_text(WORKER)
    (tmp_path / "redis-server").write_text(REDIS.format(python=sys.executable))
    (tmp_path / "redis-server").chmod(0o755)
    (tmp_path / "python").symlink_to(sys.executable)
    with tempfile.TemporaryDirectory(prefix="otp") as run_dirs:
        yield Shell(tmp_path, run_dirs)


@pytest.mark.long
def test_the_commands_of_the_guide_work(shell: Shell) -> None:
    (shell.folder / "supervisors.yaml").write_text(shell.otp("import", "supervisord.conf"))
    assert "ok" in shell.otp("check", "supervisors.yaml")
    shell.otp("run", "-d", "supervisors.yaml")
    try:
        tree = shell.otp("tree")
        for name in ("store", "worker_0", "worker_1"):
            assert name in tree
        eventually(
            lambda: shell.otp("logs", "worker").count("works with 127.0.0.1:") == 2,
            ignoring=(AssertionError,),
        )  # exit code 1 while nothing was written yet
        shell.otp("restart", "worker", "--rolling")
    finally:
        shell.otp("stop")
    shell.otp("tree", code=1)


# ---------------------------------------------------------------- troubleshooting


CRASHES = '{id: root, children: [{id: web, command: [sh, -c, "exit 7"]}]}'
MISSING = "{id: root, children: [{id: web, command: [no-such-program]}]}"
NOT_READY = """{id: root, children: [
    {id: web, command: [sleep, "9"], ready: {tcp: "127.0.0.1:1", timeout: 0.2s}}]}"""
DEAF = """{id: root, children: [{id: db, command: [sh, -c, "trap '' TERM; echo up; exec sleep 600"],
    ready: {log: up}, shutdown: 50ms}]}"""
WRONG = '{id: root, node: {listen: "0.0.0.0:7000"}, children: [{id: web, start: "jobs:Worker"}]}'


def real_messages(shell: Shell) -> Iterator[str]:
    """What the program prints where the page has the same message, with other numbers."""

    def printed(command: str, tree: str, code: int) -> list[str]:
        (shell.folder / "supervisors.yaml").write_text(tree)
        return shell.otp(command, "supervisors.yaml", code=code).splitlines()

    yield shell.otp("tree", code=1).strip()
    for tree in (MISSING, NOT_READY, CRASHES):
        yield from (line.partition("] ")[2] for line in printed("run", tree, 1))
    yield from printed("check", WRONG, 2)
    yield shell.otp("ps", code=1).strip()
    (shell.folder / "supervisors.yaml").write_text(DEAF)
    shell.otp("run", "-d", "supervisors.yaml")
    try:
        yield from shell.otp("restart", "db").splitlines()
    finally:
        shell.otp("stop")
    add: Any = {"what": "call Add", "to": "counter"}
    yield str(otp.CallTimeout(**add, seconds=5))
    yield str(otp.NoProcess(**add))
    yield str(otp.ServerDown(**add, reason="crash: ValueError: no"))
    yield str(otp.Overloaded(**add, limit="1,000 messages"))
    yield str(otp.Disconnected(**add))
    problem = "Counter does not accept it (Invalid value 'Get' - at `$.type`)"
    yield str(otp.Undecodable(what="call Get", to="counter", problem=problem))
    yield str(NotRestarted(what="call Counter.add", to="counter", seconds=5))
    nested = otp.NoProcess(what="call Stock.take", to="stock")
    yield str(otp.RemoteError(what="Shop.order", problem=f"NoProcess: {nested}"))
    problem = difference((1, 2), [1, 2]).not_sent("the argument order.sizes")
    yield str(otp.Undecodable(what="call Shop.price", to="shop@b", problem=problem))
    yield str(otp.StreamClosed(to="model", seconds=60))
    last = f"{ERROR_MESSAGES.no_quorum}; retry with the same id"
    yield str(CommandTimeout(key="lake/1", seconds=60, last=last))
    yield lost_record_text("lake/site", ["CA-A-1", "MI-A-1", "NY-A-1", "TX-A-1", "TX-B-1"])
    reason = Reason("crash", f"cannot spawn: {open_files_text(1024)}")
    yield report_text(otp.ChildStartFailed("root/pool/w340", 0, reason))
    left = otp.OrphansKilled("root/db", 0, 5, "postgres; `daemon: true` prevents this")
    yield report_text(left)
    yield report_text(otp.PeerUp("a", 0))
    yield report_text(otp.PeerDown("a", 0, "closed by the other side"))
    for state, tracer in (("D (disk sleep)", "0"), ("Z (zombie)", "4800")):
        text = f"root/web, pid 4711: {unkillable_text(state, tracer)}"
        yield report_text(otp.NodeFault("local", 0, text))


@pytest.mark.long
def test_quoted_messages_are_those_of_the_program(shell: Shell) -> None:
    def alike(message: str) -> str:
        return re.sub(r"\d+(\.\d+)?", "N", message)

    page = "docs/otp/troubleshooting.md"
    quoted = {
        alike(line)
        for block in in_language("text")
        if block.page == page
        for line in block.code.splitlines()
    }
    real = {alike(one.replace(sys.executable, "/usr/bin/python3")) for one in real_messages(shell)}
    screen = ROOT / "tests/otp/cli/screens/status-of-a-crash-loop.txt"  # another test checks it
    real |= {*map(alike, screen.read_text(encoding="utf-8").splitlines())}
    wrong = "\n".join(sorted(quoted - real))
    assert not wrong, f"{page} quotes:\n{wrong}\nThe program prints:\n" + "\n".join(sorted(real))
