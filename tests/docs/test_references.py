"""The reference pages are up to date, and they leave nothing out.

The checks for completeness walk the parsers, the structs and the source on their own, so they also
fail if the generator overlooks something.
"""

from __future__ import annotations

import argparse
import ast
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import msgspec.inspect
import pytest

from ballot.cli.command_line import _parser as ballot_parser
from ballot.cluster.node import NodeFile, load_node
from ballot.election.messages import Paper
from ballot.election.validation import NOT_FOR_MEEK
from ballot.office.draft.election_file import ElectionFile, PaperFile
from docs.references import commands, environment, markdown, pages, source
from otp.cli.main import parser as otp_parser

ROOT = Path(__file__).resolve().parents[2]


def page(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def sections(text: str, level: str) -> dict[str, str]:
    parts = re.split(rf"^{level} (.+)$", text, flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def first_cells(text: str) -> set[str]:
    """The first word of each piece of code in the first column of all tables."""
    cells = re.findall(r"^\| (.+?) \|", text, re.MULTILINE)
    return {code.split()[0] for cell in cells for code in re.findall(r"`([^`]+)`", cell)}


def without_row(text: str, name: str) -> str:
    shorter, count = re.subn(rf"^\| `{name}[` ].*\n", "", text, count=1, flags=re.MULTILINE)
    assert count == 1
    return shorter


# ---------------------------------------------------------------- the generator


def test_the_pages_are_up_to_date_in_any_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("COLUMNS", "BALLOT_BASE_PORT", "BALLOT_CONFIG", "HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(name, "4321")
    for name, text in pages.generate().items():
        assert page(name) == text, f"docs/{name} is out of date: run `make references`"


def test_only_the_regions_of_a_page_are_replaced() -> None:
    text = f"Before.\n<!-- generated: a -->\nold\n{pages.END}\nAfter.\n"
    assert pages.fill("a.md", text, {"a": r"new \1"}) == text.replace("old", "\nnew \\1\n")
    for regions in ({}, {"a": "", "b": ""}):
        with pytest.raises(markdown.Incomplete):
            pages.fill("a.md", text, regions)


def test_a_field_without_a_description_stops_the_generator() -> None:
    with pytest.raises(markdown.Incomplete, match=r"Paper\.key"):
        source.fields(Paper)


def test_plain_text_is_not_mistaken_for_markdown() -> None:
    text = "see --dry-run in ~/a_b, `x * y`, <FILE>, a_b or 2*3 - not $HOME"
    expected = r"see `--dry-run` in `~/a_b`, `x * y`, \<FILE>, a_b or 2\*3 - not `$HOME`"
    assert markdown.escape(text) == expected
    assert markdown.table(["a"], [["`x | y`"]]).endswith(r"| `x \| y` |")
    assert "\n-" not in markdown.paragraph("word - " * 100)


def test_only_the_examples_of_an_epilog_are_left_out() -> None:
    epilog = "examples:\n  otp top\n\nkeys:\n  q  quit\n\nexit codes: 0 success"
    shown = ["Keys:", "```text\nq  quit\n```", "Exit codes: 0 success"]
    assert [*commands._text(epilog)] == shown


# ---------------------------------------------------------------- commands


def options_described_once(command: str, text: str) -> set[str]:
    """The options of a command that the page describes outside the command's own section."""
    has_json = command in first_cells(sections(text, "##").get("JSON output", ""))
    exceptions = re.search(r"Every command selects its node with them, except ([^.]+)", text)
    has_node = exceptions and f"`{command}`" not in exceptions[1]
    return {*(["--json"] if has_json else []), *(["--name", "--run-dir"] if has_node else [])}


def missing_arguments(parser: argparse.ArgumentParser, name: str, text: str) -> Iterator[str]:
    """Yields the commands below `name`, and their arguments, that the page does not describe."""
    for action in parser._actions:
        if not isinstance(action, argparse._SubParsersAction):
            continue
        for word, command in action.choices.items():
            full = f"{name} {word}"
            if (section := sections(text, "###").get(full)) is None:
                yield full
                continue
            shared = "".join(re.findall(r"^\[Shared arguments\].*", section, re.MULTILINE))
            rows = first_cells(section) | {"-h", "--help", *re.findall(r"`([^`]+)`", shared)}
            rows |= options_described_once(word, text)
            for each in command._actions:
                names = each.option_strings or [str(each.metavar or each.dest.upper()).split()[0]]
                if each.help != argparse.SUPPRESS:
                    yield from (f"{full} {one}" for one in names if one not in rows)
            yield from missing_arguments(command, full, text)


@pytest.mark.parametrize(
    ("program", "name"), [("ballot", "elections/commands.md"), ("otp", "otp/commands.md")]
)
def test_every_command_and_option_is_in_its_page(program: str, name: str) -> None:
    parser, text = ballot_parser() if program == "ballot" else otp_parser(), page(name)
    assert [*missing_arguments(parser, program, text)] == []
    for option in parser._option_string_actions:
        assert f"`{option}`" in text or f"`{program} {option}`" in text


def test_a_new_command_or_option_is_noticed() -> None:
    parser: Any = ballot_parser()
    all_commands = parser._subparsers._group_actions[0]
    all_commands.add_parser("recount")
    all_commands.choices["open"].add_argument("--seats")  # `ballot count` has this option
    all_commands.choices["nodes"]._subparsers._group_actions[0].choices["list"].add_argument("zone")
    assert {*missing_arguments(parser, "ballot", page("elections/commands.md"))} == {
        *("ballot recount", "ballot open --seats", "ballot nodes list ZONE")
    }


# ---------------------------------------------------------------- fields

PLACES = {
    "elections/election-file.md": {
        "PaperFile": ["A vote with personal links"],
        "ElectionFile": ["An election with credentials", "Questions"],
        "PaperQuestion": ["Questions"],
        "Person": ["Candidates"],
        "Rules": ["Rules"],
    },
    "elections/node-yaml.md": {
        "NodeFile": ["The node"],
        "TlsFiles": ["tls"],
        "EtcdOptions": ["etcd"],
        "SiteOptions": ["web"],
    },
}
"""The headings under which the fields of each struct must be."""


def structs_in(info: Any) -> Iterator[msgspec.inspect.StructType]:
    if isinstance(info, msgspec.inspect.StructType):
        yield info
    if isinstance(info, msgspec.Struct):
        info = msgspec.structs.astuple(info)
    for part in info if isinstance(info, tuple) else ():
        yield from structs_in(part)


def missing_fields(root: type, name: str, text: str) -> set[str]:
    missing = set()
    for struct in structs_in(msgspec.inspect.type_info(root)):
        headings = PLACES[name].get(struct.cls.__name__, [])
        section = "".join(sections(text, "##")[heading] for heading in headings)
        described = first_cells(section) or set(re.findall(r"`(\w+)`", section))
        missing |= {
            f"{struct.cls.__name__}.{f.name}" for f in struct.fields if f.name not in described
        }
    return missing


@pytest.mark.parametrize(
    ("root", "name", "row", "field"),
    [
        (ElectionFile, "elections/election-file.md", "voters", "ElectionFile.voters"),
        (PaperFile, "elections/election-file.md", "quorums", "Rules.quorums"),
        (NodeFile, "elections/node-yaml.md", "prefix", "EtcdOptions.prefix"),
    ],
)
def test_every_field_is_in_its_page(root: type, name: str, row: str, field: str) -> None:
    assert missing_fields(root, name, page(name)) == set()
    assert missing_fields(root, name, without_row(page(name), row)) == {field}


def test_the_example_of_a_node_file_is_valid(tmp_path: Path) -> None:
    (example,) = re.findall(r"```yaml\n(.*?)```", page("elections/node-yaml.md"), re.DOTALL)
    (tmp_path / "node.yaml").write_text(example)
    assert load_node(tmp_path / "node.yaml").token_file == str(tmp_path / "officer.token")


# ---------------------------------------------------------------- environment variables

CAPITALS = re.compile(r"[A-Z][A-Z0-9]+(_[A-Z0-9]+)*")
ENVIRONMENT = re.compile(r"env|environ|environment|getenv|putenv|unsetenv|own_environ")
MAY_USE_VARIABLES = re.compile(r"""["'][A-Z][A-Z0-9_]+["']|[( ][A-Z][A-Z0-9_]+=""")
"""Parsing only the files that match saves most of the time."""
NOT_VARIABLES = {
    *("STORE_NAME", "IS_OP"),  # opcodes
    "ROUND_HALF_EVEN",  # of `decimal`
    "MKL",
    "MSG_NOSIGNAL",  # a flag of sockets
    "MT19937",  # a class of numpy
    *("OTP_CHILD", "SYSLOG_IDENTIFIER", "PRIORITY"),  # fields of the systemd journal
    *("SC_CLK_TCK", "SC_OPEN_MAX", "SC_PAGE_SIZE"),  # for sysconf
    *("DELETE_GLOBAL", "IMPORT_NAME", "LOAD_CONST", "LOAD_FROM_DICT_OR_GLOBALS"),  # opcodes
    *("LOAD_GLOBAL", "LOAD_NAME", "STORE_GLOBAL"),
    *("CALL_FUNCTION_EX", "DICT_MERGE", "EXTENDED_ARG", "LOAD_ATTR", "PUSH_NULL"),
    *("IMPORT_FROM", "LOAD_METHOD", "STORE_ATTR", "STORE_SUBSCR"),
    "TYPE_CHECKING",
    "OMP",  # the start of OMP_NUM_THREADS
}


def variables_in(code: str) -> set[str]:
    """Finds the names in capitals that may be environment variables.

    These are all such strings and keyword arguments with an underscore, and those without one if
    they are keys of a dict, or if their statement uses the environment, directly or via a constant.
    """
    tree, found = ast.parse(code), set[str]()

    def names(node: ast.AST) -> set[str]:
        words = (
            each.value if isinstance(each, ast.Constant) else each.arg
            for each in ast.walk(node)
            if isinstance(each, ast.Constant | ast.keyword)
        )
        return {word for word in words if isinstance(word, str) and CAPITALS.fullmatch(word)}

    constants: dict[str, set[str]] = {}
    for node in tree.body:
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
                constants[name] = names(value) if value else set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Dict):
            found |= {name for key in node.keys if key for name in names(key)}
        for part in ast.iter_child_nodes(node) if isinstance(node, ast.stmt) else ():
            if isinstance(part, ast.expr):
                used = {getattr(n, "id", None) or getattr(n, "attr", "") for n in ast.walk(part)}
                if any(map(ENVIRONMENT.fullmatch, used)):
                    found |= names(part).union(*(constants.get(name, ()) for name in used))
    return found | {name for name in names(tree) if "_" in name} - constants.get("__all__", set())


def test_variables_are_found_however_they_are_used() -> None:
    code = """
        SCREENS = ("DISPLAY", "BROWSER")
        FAULTS, METHOD = "OTP_FAULTS", "GET"
        def run():
            if os.environ.get("TZ") or any(name in os.environ for name in SCREENS):
                os.environ["PWD"] = os.getenv("HOME")
            child.update(LISTEN_FDS="1")
            return {"LOGNAME": "ann"}
    """
    expected = {"DISPLAY", "BROWSER", "OTP_FAULTS", "TZ", "PWD", "HOME", "LISTEN_FDS", "LOGNAME"}
    assert variables_in(textwrap.dedent(code)) == expected


@pytest.mark.long
@pytest.mark.parametrize(("package", "folder"), [("otp", "otp"), ("ballot", "elections")])
def test_every_variable_is_in_a_page_or_internal(package: str, folder: str) -> None:
    """The importers are left out: their variables belong to the tools whose files they convert."""
    files = [file for file in (ROOT / package).rglob("*.py") if file.parent.name != "importers"]
    name_opcodes = ("wrapper_analysis.py", "keyword_uses.py")
    files = [file for file in files if file.name not in name_opcodes]
    codes = [file.read_text(encoding="utf-8") for file in files]
    used = set().union(*(variables_in(code) for code in codes if MAY_USE_VARIABLES.search(code)))
    documented = first_cells(page(f"{folder}/environment.md"))
    known = documented | {name for names in environment.INTERNAL for name in names.split()}
    if package == "ballot":
        codes.append((ROOT / "supervisors.yaml").read_text(encoding="utf-8"))
        used |= set(re.findall(r"\$\{(\w+)", codes[-1]))
        known |= first_cells(page("otp/environment.md"))
    assert used - known - NOT_VARIABLES == set(), "add them to docs/references/environment.py"
    unused = {name for name in documented - used if not name.endswith("_NUM_THREADS")}
    assert unused == set(), "the source no longer uses these"


def test_exactly_the_rules_that_meek_refuses_say_so() -> None:
    rows = re.findall(r"^\| `(\w+)` \|.*except Meek", page("elections/election-file.md"), re.M)

    assert sorted(rows) == sorted(NOT_FOR_MEEK)
