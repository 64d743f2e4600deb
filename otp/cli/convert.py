"""`otp import`: converts another process manager's configuration, using `importers`."""

from __future__ import annotations

import argparse
import glob
import os
import re
import sys
from collections.abc import Callable, Iterable

from otp.cli.command import FAILURE, OK, Command, complain, print_json, print_lines
from otp.cli.importers import circus, pm2, process_compose
from otp.cli.importers.blocks import SLOW_FAILURES, Block, Imported, to_yaml
from otp.cli.importers.daemons import keep_daemons
from otp.cli.importers.procfile import from_procfile
from otp.cli.importers.supervisord import Source, from_supervisord, included, parse
from otp.cli.run import AnyVariable
from otp.core.errors import OtpError, SpecError
from otp.core.text import shell_word
from otp.spec import environment
from otp.spec.loader import loads
from otp.spec.yaml_nodes import FILE_BYTES_MAX

INCLUDES_MAX = 100
"""Limit for the files of [include]."""
NAME_CHARS_MAX = 60
JAVASCRIPT = (".js", ".cjs", ".mjs")
KNOWN = "a Procfile, supervisord.conf, circus.ini, process-compose.yaml or PM2 ecosystem file"
_CONTENTS = {
    "supervisord": r"\[(program:|group:|include\]|supervisord\]|eventlistener:|fcgi-program:)",
    "circus": r"\[(watcher:|circus\])",
    "pm2": r"apps\s*:",
    "process-compose": r"processes\s*:",
}
"""How a line of each format begins."""
_WITHOUT_IMPORTER = {"a systemd unit": r"\[(Unit|Service)\]", "a Compose file": r"services\s*:"}


def _import(arguments: argparse.Namespace) -> int:
    file: str = arguments.file
    try:
        text = _read(file)
        name = arguments.format or _format(file, text)
        if arguments.env and name != "pm2":
            raise ValueError(f"--env only applies to PM2 files, but this is a {name} file")
        if arguments.on_demand and name != "circus":
            raise ValueError(f"--on-demand only applies to circus files, but this is a {name} file")
        imported = FORMATS[name](file, text, arguments)
        keep_daemons(imported)
    except ValueError as error:
        raise OtpError(f"{file}: {error}") from None
    except RecursionError:
        raise OtpError(f"{file}: it is nested too deeply") from None
    _name(imported.root, _folder(file))
    _warn_of_shared_id(imported)
    imported.root.comments += SLOW_FAILURES
    yaml = to_yaml(imported.root)
    problems = _problems(yaml, imported.examples)
    if arguments.json:
        print_json({"yaml": yaml, "warnings": imported.warnings, "problems": problems})
    else:
        if hasattr(sys.stdout, "reconfigure") and not sys.stdout.isatty():
            sys.stdout.reconfigure(encoding="utf-8")  # a tree is never read in a code page
        print_lines(*yaml.splitlines())
        complain(OK, *(f"otp import: {warning}" for warning in imported.warnings))
        complain(
            OK, *(f"otp import: the result is not valid yet: {problem}" for problem in problems)
        )
    return FAILURE if problems else OK


def _format(file: str, text: str) -> str:
    """The format of a file, from its name or content. Raises ValueError if it is unknown."""
    if os.path.basename(file).lower().startswith("procfile"):
        return "procfile"
    if file.endswith(JAVASCRIPT):
        return "pm2"
    if re.match(r"\s*(\[\s*)?[{/]", text):  # JSON, perhaps with comments
        return "process-compose" if re.search(r'"processes"\s*:', text) else "pm2"
    for name, begin in _CONTENTS.items():
        if re.search(f"^(?:{begin})", text, re.MULTILINE):
            return name
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    if lines and all(re.match(r"[A-Za-z0-9_-]+:\s*\S", line) for line in lines):
        return "procfile"
    for kind, begin in _WITHOUT_IMPORTER.items():
        if re.search(f"^(?:{begin})", text, re.MULTILINE):
            raise ValueError(
                f"this is {kind}, which cannot be imported; "
                'the guide "Coming from other tools" has a table of its fields'
            )
    raise ValueError(f"unknown format: this is not {KNOWN}. Specify the format with --format")


def _read(file: str) -> str:
    """Reads a text, also with the byte order mark and line ends of Windows. Raises ValueError."""
    if file == "-":
        data = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
    else:
        with open(file, "rb") as stream:
            data = stream.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise ValueError(f"is larger than {FILE_BYTES_MAX:,} bytes")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not UTF-8 text") from None
    return text.replace("\r\n", "\n")


def _folder(file: str) -> str:
    return os.path.dirname(os.path.abspath(file)) if file != "-" else os.getcwd()


def _name(root: Block, folder: str) -> None:
    """Names the tree and its node after the folder, as docker compose does.

    Otherwise, all projects of a user would have the same name, and could not run together.
    """
    name = re.sub(r"[^A-Za-z0-9_.-]+", "-", os.path.basename(folder)).strip("-.")[:NAME_CHARS_MAX]
    if root.fields["id"] in FORMATS and name and not f"{folder}/".startswith("/etc/"):
        root.fields["id"] = name
    root.fields["node"] = {"name": root.fields["id"], **root.fields.get("node", {})}


def _warn_of_shared_id(imported: Imported) -> None:
    """Commands take such an id for the root. The tree gets no comment: scripts may compare it."""
    name = imported.root.fields["id"]
    children = imported.root.children or ()
    if any(child.fields["id"] == name and not child.commented_out for child in children):
        imported.warn(
            name,
            f"is the id of both the root and a child, so `otp restart {shell_word(name)}` "
            "restarts everything; "
            f"call the child {name}/{name}, or change the root's `id`",
        )


def _env_file(file: str) -> dict[str, str] | None:
    """The variables of a file .env beside it."""
    env_file = os.path.join(os.path.dirname(file), ".env")
    return environment.read(env_file) if file != "-" and os.path.exists(env_file) else None


def _procfile(file: str, text: str, _: argparse.Namespace) -> Imported:
    return from_procfile(text, env=_env_file(file))


def _matching(patterns: Iterable[str], folder: str) -> tuple[list[str], list[str]]:
    """The files that these patterns match, and the patterns that match none."""
    files: list[str] = []
    unmatched = []
    for pattern in patterns:
        found = sorted(glob.glob(os.path.join(folder, pattern)))[:INCLUDES_MAX]
        files += found
        unmatched += [] if found else [pattern]
    return files, unmatched


def _supervisord(file: str, text: str, _: argparse.Namespace) -> Imported:
    here = _folder(file)
    sources = [Source(text, here)]
    files, unmatched = _matching(included(parse(sources), os.environ), here)
    sources += [Source(_read(one), _folder(one)) for one in files]
    imported = from_supervisord(parse(sources), os.environ)
    for pattern in unmatched:
        imported.warn("[include]", f"no file matches {pattern}", imported.root)
    return imported


def _circus(file: str, text: str, arguments: argparse.Namespace) -> Imported:
    files, unmatched = _matching(circus.included(circus.parse([text])), _folder(file))
    parser = circus.parse([text, *map(_read, files)])
    imported = circus.from_circus(parser, os.environ, relays=arguments.on_demand)
    for pattern in unmatched:
        imported.warn("[circus]", f"include: no file matches {pattern}", imported.root)
    return imported


def _process_compose(file: str, text: str, _: argparse.Namespace) -> Imported:
    project = process_compose.read(text, file)
    return process_compose.from_process_compose(project, env=_env_file(file), environ=os.environ)


def _pm2(file: str, text: str, arguments: argparse.Namespace) -> Imported:
    if file.endswith(JAVASCRIPT):
        configuration = pm2.evaluate("file", os.path.abspath(file))
    elif re.match(r"\s*[\[{/(]", text):
        configuration = pm2.read_json(text)
    else:
        configuration = process_compose.read(text, file)
    return pm2.from_pm2(configuration, arguments.env or "", pm2.Project(_folder(file)))


FORMATS: dict[str, Callable[[str, str, argparse.Namespace], Imported]] = {
    "procfile": _procfile,
    "supervisord": _supervisord,
    "pm2": _pm2,
    "circus": _circus,
    "process-compose": _process_compose,
}


def _problems(yaml: str, examples: dict[str, str]) -> list[str]:
    """The problems that `otp check` would report, without those of unset variables."""
    try:
        loads(yaml, file="the tree", imports=False, environ=AnyVariable(examples))
    except SpecError as error:
        return list(map(str, error.problems))
    return []


def _import_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "file", metavar="FILE", help=f"the file to convert ({KNOWN}), or - for stdin"
    )
    text = "format of FILE (default: detected from its name and content)"
    parser.add_argument("--format", choices=tuple(FORMATS), help=text)
    text = "for PM2 files, use each app's env_NAME, like `pm2 start --env NAME`"
    parser.add_argument("--env", metavar="NAME", help=text)
    text = "for circus files, put each watcher with on_demand behind `otp on-demand`"
    parser.add_argument("--on-demand", action="store_true", help=text)


IMPORT = Command(
    arguments=(_import_arguments,),
    run=_import,
    json="print one JSON object: yaml, warnings, problems",
    examples="""\
examples:
  otp import Procfile > supervisors.yaml
  otp import /etc/supervisor/supervisord.conf > supervisors.yaml
  otp import ecosystem.config.js --env production > supervisors.yaml
  otp check supervisors.yaml

Each setting that cannot be converted gets a warning and a comment. A JavaScript file is executed
with Node.js. The exit code is 1 if `otp check` would reject the result.""",
)
