"""Converts a Procfile of foreman or honcho to a tree. Each line is `name: command`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import Any

from otp.cli.importers.blocks import (
    RESTARTS,
    Block,
    Imported,
    at_once,
    backoff,
    literal,
    split_command,
)

_LINE = re.compile(r"([A-Za-z0-9_-]+):\s*(.+)")
PORT, PORT_STEP = 5000, 100
"""$PORT of the first process type, and the step to the next one."""
STOP_TIME = "30s"
"""As on Heroku. The 5 seconds of foreman are too short for the jobs of Sidekiq and others."""
NOTE = (
    "Imported from a Procfile. All children start and stop together. To make one wait for another,",
    "remove `parallel:` and add `ready:` to the child that must start first.",
)


def from_procfile(text: str, *, env: Mapping[str, str] | None = None) -> Imported:
    """Converts each line to a child; a line with shell syntax runs in `sh -c`.

    `env` has the variables of a file .env in the same folder. Raises ValueError if no line is
    valid.
    """
    # A web framework can take seconds until it fails.
    restarts = {**RESTARTS, "backoff": backoff("10s")}
    root = Block({"id": "procfile", **restarts}, [*NOTE], [])
    imported = Imported(root)
    if (port := (env or {}).get("PORT", "")) and not port.isdecimal():
        imported.warn("PORT", f"is {port!r} in .env, which is not a number", root)
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        matched = _LINE.fullmatch(line.strip())
        if matched is None:
            imported.warn(f"line {number}", "skipped: not of the form `name: command`")
            continue
        if "\0" in line:
            imported.warn(f"line {number}", "skipped: it contains a null byte")
            continue
        _add(imported, matched[1], matched[2], env)
    if not root.children:
        raise ValueError("no line has the form `name: command`")
    at_once(root)
    return imported


def _add(imported: Imported, name: str, command: str, variables: Mapping[str, str] | None) -> None:
    """Adds a child. `variables` are those of a file .env."""
    children = imported.root.children
    assert children is not None
    if any(child.fields["id"] == name for child in children):
        imported.warn(f"{name}:", "duplicate name; only the first line is used")
        return
    env, words, shell_stays = split_command(command)
    if "PORT" not in env and name != "release":
        if variables is None:
            env = {"PORT": f"${{PORT:-{PORT}}}", **env}
        if script := _port(len(children), variables):
            shell, line = ["sh", "-c"], f"exec {shlex.join(words)}"
            if len(words) == 3 and words[:2] in (["sh", "-c"], ["bash", "-c"]):
                shell, line = words[:2], words[2]
            words = [*shell, f"{script}; {line}"]
    # The variables of YAML are those in `env`. All others are for the shell.
    fields: dict[str, Any] = {"id": name, "command": [literal(word) for word in words], "cwd": "."}
    if shell_stays:
        fields["stop_group"] = True
    if variables is not None:
        fields["env_file"] = ".env"
    if env:
        fields["env"] = env
    fields["shutdown"] = STOP_TIME
    block = Block(fields)
    if name != "release":
        children.append(block)
        return
    fields |= {"ready": "exit", "restart": "never"}
    block.commented_out = True
    block.comments = [
        "`release` runs once before a release, so run it yourself. To have otp run it "
        "at every start,",
        "before the other children, remove `parallel: true` above and uncomment these lines.",
    ]
    imported.warn(f"{name}:", "commented out, because it runs only once before a release")
    children.insert(0, block)


def _port(index: int, variables: Mapping[str, str] | None) -> str:
    """The line of a shell that sets $PORT of a process type, as foreman does at each start.

    Without a file .env, PORT of the first type is already in the environment.
    """
    if variables is None:
        return f"PORT=$((PORT + {PORT_STEP * index}))" if index else ""
    if index:
        return f"export PORT=$((${{PORT:-{PORT}}} + {PORT_STEP * index}))"
    return "" if variables.get("PORT") else f"export PORT=${{PORT:-{PORT}}}"
