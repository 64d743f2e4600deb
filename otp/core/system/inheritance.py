"""Decides which of the node's environment variables a child inherits."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING

import msgspec

from otp.core.system.linux import is_confined

if TYPE_CHECKING:
    from otp.core.tree import WireChild

# No prefix stands for otp's own variables: OTP_SECRET is a common name for one-time passwords.
_FOR_ALL = frozenset(
    {
        *("PATH", "LANG", "LANGUAGE", "TZ", "TERM", "HOME", "USER", "LOGNAME"),
        *("OTP_NODE_DIR", "OTP_RUNS_DIR", "OTP_SCRIPT_NOTICES"),
    }
)
_FOR_WORKERS = frozenset(
    {
        *("LD_LIBRARY_PATH", "PYTHON_GIL", "PYTHON_JIT", "PYTHON_CPU_COUNT"),
        *("OTP_KUBERNETES_ACCOUNT", "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"),
        *("OTP_FAULTS", "OTP_TEST_FOLDER", "OTP_TEST_LONG_PATH", "OTP_TEST_STATE"),
    }
)
"""What the interpreter needs to start, and what the code of otp reads in a worker."""
_OF_PYINSTALLER = ("_PYI_", "_MEIPASS")


def withholds(child: WireChild) -> bool:
    """Whether a child gets only the basic variables of its node."""
    if child.inherit_env is msgspec.UNSET:
        return child.limits is not None and is_confined(child)
    return not child.inherit_env


def inherited(child: WireChild) -> Mapping[str, str]:
    """Returns those variables of this process that the child inherits."""
    if not withholds(child):
        return os.environ
    is_worker = child.kind in ("server", "function")
    return {
        name: value
        for name, value in os.environ.items()
        if name in _FOR_ALL or name.startswith("LC_") or (is_worker and _is_for_workers(name))
    }


def _is_for_workers(name: str) -> bool:
    is_of_python = name.startswith("PYTHON") and "_" not in name  # unlike PYTHON_API_TOKEN
    return is_of_python or name in _FOR_WORKERS or name.startswith(_OF_PYINSTALLER)
