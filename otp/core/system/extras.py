"""Tells users how to install the packages of an optional feature."""

from __future__ import annotations

import os
import shlex
import sys
from typing import Literal

OTP_ONLY = "ballot-otp-only"
"""The name of the distribution in deploy/otp-only."""


def install_command(extra: Literal["certs", "etcd", "testing", "web"]) -> str:
    """Returns the command that adds an extra to this installation."""
    from importlib import metadata  # slow to import, and only needed for an error

    try:
        requirements = metadata.requires(OTP_ONLY) or []
    except metadata.PackageNotFoundError:
        return f"pip install '.[{extra}]'"
    # That command would install the full distribution over this one. Our own name is not on PyPI,
    # and the user may have no clone, so name the packages of the extra.
    command = _installer()
    for requirement in requirements:
        package, _, marker = requirement.partition(";")
        if shlex.split(marker) == ["extra", "==", extra]:
            command.append(package.strip())
    return shlex.join(command)


def _installer() -> list[str]:
    """Returns the command that adds packages here. The shell's pip misses a tool's environment."""
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")):
        return ["pipx", "inject", os.path.basename(sys.prefix)]
    if os.path.exists(os.path.join(sys.prefix, "uv-receipt.toml")):
        return ["uv", "pip", "install", "--python", sys.executable]
    return ["pip", "install"]
