"""Tells users how to install the packages of an optional feature."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal

DISTRIBUTIONS = ("ballot-otp-only", "ballot-otp")
"""Our names for pip: that in deploy/otp-only, and that of the whole project."""


def install_command(extra: Literal["certs", "etcd", "testing", "web"]) -> str:
    """Returns the command that adds an extra to this installation."""
    requirements = _own_requirements()
    if not requirements:  # we are not installed, so this is a clone
        return for_shell(["pip", "install", f".[{extra}]"])

    # Our own name is not on PyPI, and the user may have no clone, so name the extra's packages.
    command = _installer()
    for requirement in requirements:
        package, _, marker = requirement.partition(";")
        if shlex.split(marker) == ["extra", "==", extra]:
            command.append(package.strip())
    return for_shell(command)


def for_shell(words: Sequence[str]) -> str:
    """Joins the words of a command for this system's shell. cmd.exe knows only double quotes."""
    if sys.platform != "win32":
        return shlex.join(words)

    quoted = []
    for word in words:
        if re.fullmatch(r"[\w+=:./\\-]+", word):
            quoted.append(word)
        else:
            # Backslashes are special only before a quote. To cmd.exe, \" would end the quoted part.
            escaped = re.sub(r'(\\+)(?="|\Z)', r"\1\1", word).replace('"', '""')
            quoted.append(f'"{escaped}"')
    return " ".join(quoted)


def _own_requirements() -> list[str]:
    from importlib import metadata  # slow to import, and only needed for an error

    for name in DISTRIBUTIONS:
        with suppress(metadata.PackageNotFoundError):
            return metadata.requires(name) or []
    return []


def _installer() -> list[str]:
    """Returns the command that adds packages here. The shell's pip may install elsewhere."""
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")):
        return ["pipx", "inject", os.path.basename(sys.prefix)]
    if os.path.exists(os.path.join(sys.prefix, "uv-receipt.toml")):
        return ["uv", "pip", "install", "--python", sys.executable]
    return [sys.executable, "-m", "pip", "install"]
