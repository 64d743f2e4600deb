"""Describes the commands of `ballot` and `otp`, from their argparse parsers.

It does not use the formatter of argparse, whose output depends on the terminal and on Python.
"""

from __future__ import annotations

import argparse
import itertools
import math
import os
import re
from collections import Counter
from collections.abc import Collection, Iterator
from typing import Final
from unittest import mock

from ballot.cli.command_line import _parser as ballot_parser
from docs.references import markdown as md
from otp.cli.main import GROUPS
from otp.cli.main import parser as otp_parser

_EXAMPLES: Final = re.compile(r"examples?:\n", re.IGNORECASE)
_VALUE: Final = re.compile(r" [A-Z]+(?=`)")
_MIN_COMMANDS_TO_SHARE: Final = 3
_PAGES: Final = {
    "ballot create": "[The election file](election-file.md) describes FILE.",
    "ballot node": "[node.yaml](node-yaml.md) describes FILE. SIGTERM stops the node gracefully.",
    "ballot web": "[Start the sites](four-communities.md#4-start-the-sites) explains the settings.",
    "otp deploy": "See [its steps](updates.md#steps-of-a-deploy). Ctrl-C undoes a deploy.",
    "otp rollback": "See [Go back](deploy.md#go-back).",
    "otp reload": "See [Restarts and reloads](updates.md#restarts-and-reloads).",
    "otp import": "See [Import a configuration](other-tools.md#import-a-configuration).",
    "otp install-service": "See [systemd](systemd-and-containers.md#systemd).",
    "otp test-alert": "It exits with 1 if the [alert](production.md#alerts) fails.",
    "otp durable": "See [Operate and back up durable actors](durable-operations.md).",
    "otp bench": "See [Measure recovery](testing.md#measure-recovery).",
    "otp certs": "See [Connect three nodes](several-machines.md#connect-three-nodes).",
    "otp upgrade": "See [Upgrade otp](upgrade.md#what-otp-upgrade-does).",
}
"""The epilogs of these commands summarise another page, so their sections link to it instead."""
_ONLY_IN_HELP: Final = {
    *("otp cancel", "otp diff", "otp jobs", "otp kill", "otp logs", "otp schema", "otp stack"),
    *("otp check", "otp start", "otp stop", "otp top", "otp wait"),
}
"""The epilogs of these commands explain their output or repeat a rule, so the page omits them."""
_NODE_OPTIONS: Final = {"`--name NAME`", "`--run-dir DIR`"}


def ballot_regions() -> dict[str, str]:
    """Returns a list of the commands of `ballot`, their shared arguments, and their sections."""
    with mock.patch.dict(os.environ):
        for name in [name for name in os.environ if name.startswith("BALLOT_")]:
            del os.environ[name]  # they change defaults, and whether --config is required
        commands = list(_commands(ballot_parser(), "ballot"))

    rows = [(f"[`{name}`](#{name.replace(' ', '-')})", md.escape(a)) for name, a, _ in commands]
    return {"list of commands": md.table(("command", "purpose"), rows)} | _descriptions(commands)


def otp_regions() -> dict[str, str]:
    """Returns a list of the commands of `otp`, their shared arguments, and their sections."""
    commands = list(_commands(otp_parser(), "otp"))
    groups = [
        (heading, ", ".join(f"[`{name}`](#otp-{name})" for name in group))
        for heading, group in GROUPS.items()
    ]
    rows = {name.removeprefix("otp "): _rows(parser) for name, _, parser in commands}
    node_rows = {r for r in _shared_rows([c[2] for c in commands]) if r[0] in _NODE_OPTIONS}
    json_rows = {row for each in rows.values() for row in each if row[0] == "`--json`"}
    nodeless = [f"`{name}`" for name, each in rows.items() if not node_rows <= set(each)]

    regions = _descriptions(commands, node_rows | json_rows)
    regions["shared arguments"] += "\n" + md.paragraph(
        f"Every command selects its node with them, except {md.one_of(nodeless, 'and')}."
    )
    regions["list of commands"] = md.table(("group", "commands"), groups)
    return regions | {"json": _json_table(rows)}


def _json_table(rows: dict[str, list[tuple[str, str]]]) -> str:
    """Returns what each command prints with --json. Commands that print the same share a row."""
    commands: dict[str, list[str]] = {}
    for name, each in rows.items():
        output = dict(each)["`--json`"].removeprefix("print ").removeprefix("one JSON object: ")
        output = output.replace("JSON object", "object").replace("a JSON array", "an array")
        commands.setdefault(output, []).append(f"`{name}`")
    return md.table(("command", "output"), [(", ".join(n), out) for out, n in commands.items()])


def _descriptions(
    commands: list[tuple[str, str, argparse.ArgumentParser]],
    elsewhere: Collection[tuple[str, str]] = (),
) -> dict[str, str]:
    """Returns the region of the shared arguments, and that of the commands.

    The sections of the commands omit the rows in `elsewhere`.
    """
    parsers = [parser for _, _, parser in commands]
    shared = _shared_rows(parsers)
    counts = Counter(conflict for parser in parsers for conflict in _conflicts(parser))
    conflicts = [text for text, count in counts.items() if count >= _MIN_COMMANDS_TO_SHARE]

    return {
        "shared arguments": md.blocks(md.table(("argument", "meaning"), shared), *conflicts),
        "commands": md.blocks(*(_section(*c, shared, conflicts, elsewhere) for c in commands)),
    }


def _shared_rows(parsers: list[argparse.ArgumentParser]) -> list[tuple[str, str]]:
    """Returns the rows that many commands have, with only the commonest meaning of each name."""
    counts = Counter(row for parser in parsers for row in _rows(parser))
    meanings: dict[str, str] = {}
    for (names, meaning), count in counts.most_common():
        lists_keys = names == "`--json`" and ":" in meaning  # they belong beside their command
        if count >= _MIN_COMMANDS_TO_SHARE and not lists_keys:
            meanings.setdefault(names, meaning)
    return list(meanings.items())


def _commands(
    parser: argparse.ArgumentParser, prefix: str
) -> Iterator[tuple[str, str, argparse.ArgumentParser]]:
    """Yields the full name, the summary and the parser of each command, including nested ones."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            summaries = {each.dest: each.help or "" for each in action._choices_actions}
            for name, command in action.choices.items():
                yield f"{prefix} {name}", summaries.get(name, ""), command
                yield from _commands(command, f"{prefix} {name}")


def _arguments(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    actions = [
        action
        for action in parser._actions
        if action.help != argparse.SUPPRESS and not isinstance(action, argparse._HelpAction)
    ]
    return sorted(actions, key=lambda action: bool(action.option_strings))


def _rows(parser: argparse.ArgumentParser) -> list[tuple[str, str]]:
    return [(_names(action), _meaning(parser, action)) for action in _arguments(parser)]


def _section(
    name: str,
    summary: str,
    parser: argparse.ArgumentParser,
    shared_rows: Collection[tuple[str, str]],
    shared_conflicts: Collection[str],
    elsewhere: Collection[tuple[str, str]],
) -> str:
    all_rows = [row for row in _rows(parser) if row not in elsewhere]
    rows = [row for row in all_rows if row not in shared_rows]
    shared = [_VALUE.sub("", row[0]) for row in all_rows if row in shared_rows]
    epilog = "" if name in _ONLY_IN_HELP else parser.epilog or ""
    about = parser.description or summary
    usage = list(_usage(parser, _arguments(parser)))
    return md.blocks(
        f"### {name}",
        *_text(f"{about[0].upper()}{about[1:].removesuffix('.')}."),
        md.fenced("text", " ".join([name, *usage])) if usage != ["[OPTIONS]"] else "",
        md.table(("argument", "meaning"), rows),
        f"[Shared arguments](#shared-arguments): {', '.join(shared)}." if shared else "",
        *(text for text in _conflicts(parser) if text not in shared_conflicts),
        *_text(epilog) if name not in _PAGES else [_PAGES[name]],
    )


def _usage(parser: argparse.ArgumentParser, actions: list[argparse.Action]) -> Iterator[str]:
    """Yields the words after the command. Only required options are spelled out."""
    options = [action for action in actions if action.option_strings]
    if any(not option.required for option in options):
        yield "[OPTIONS]"
    yield from (_with_value(option) for option in options if option.required)
    for group in parser._mutually_exclusive_groups:
        if group.required:
            yield f"({' | '.join(map(_with_value, group._group_actions))})"
    yield from (_values(action) for action in actions if not action.option_strings)


def _placeholder(action: argparse.Action) -> str:
    if action.metavar:
        return action.metavar if isinstance(action.metavar, str) else " ".join(action.metavar)
    return action.dest.upper()


def _values(action: argparse.Action) -> str:
    """Returns the placeholder, with brackets if it is optional and dots if it can be repeated."""
    forms: dict[object, str] = {0: "", "?": "[{}]", "*": "[{} ...]", "+": "{} ..."}
    forms |= {argparse.REMAINDER: "{} ...", argparse.PARSER: "{} ..."}
    if not action.required:
        forms[argparse.PARSER] = "[{} ...]"
    return forms.get(action.nargs, "{}").format(_placeholder(action))


def _with_value(action: argparse.Action) -> str:
    return " ".join([*action.option_strings[-1:], _values(action)]).strip()


def _names(action: argparse.Action) -> str:
    names = [f"{option} {_values(action)}".strip() for option in action.option_strings]
    return ", ".join(f"`{name}`" for name in names or [_placeholder(action)])


def _conflicts(parser: argparse.ArgumentParser) -> Iterator[str]:
    """Yields a sentence for each group of arguments that exclude each other."""
    for group in parser._mutually_exclusive_groups:
        names = [f"`{(a.option_strings or [_placeholder(a)])[-1]}`" for a in group._group_actions]
        if len(names) > 1:
            yield md.paragraph(f"Use only one of {md.one_of(names)}.")


def _meaning(parser: argparse.ArgumentParser, action: argparse.Action) -> str:
    """Returns the help of an argument, plus the choices and default that it omits."""
    if not action.help and not isinstance(action, argparse._SubParsersAction):
        raise md.Incomplete(f"{_names(action)} of `{parser.prog}` needs a help text")
    text = (action.help or "") % vars(action)
    parts = [md.escape(text)]
    choices = [str(choice) for choice in action.choices or ()]
    if not all(choice in text for choice in choices):
        parts.append(f"one of {md.one_of([f'`{choice}`' for choice in choices])}")
    if "default" not in text and _is_worth_showing(action.default):
        parts.append(f"default: `{action.default}`")
    return "; ".join(filter(None, parts))


def _is_worth_showing(default: object) -> bool:
    is_simple = type(default) in (int, float, str)
    return is_simple and default not in (0, "", math.inf, argparse.SUPPRESS)


def _text(text: str) -> Iterator[str]:
    """Converts a description or an epilog without its examples. Indented lines become code."""
    for part in re.split(r"\n\s*\n", text.strip("\n")):
        if _EXAMPLES.match(part):
            continue

        for is_code, group in itertools.groupby(part.splitlines(), lambda line: line[:1] == " "):
            lines = list(group)
            if is_code:
                yield md.fenced("text", "\n".join(lines))
            else:
                prose = " ".join(lines)
                is_name = re.match(r"(otp|ballot)\b|\S*[./_]\w", prose)
                yield md.paragraph(prose if is_name else prose[0].upper() + prose[1:])
