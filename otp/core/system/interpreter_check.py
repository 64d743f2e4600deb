"""Runs a module of otp in a release's interpreter, if that has the same versions as the node.

The protocol between the processes of a node is private, and may change with any version. A foreign
interpreter runs this file by its path, so the file must work in old Pythons, and without otp.
"""

from __future__ import annotations

import importlib
import os
import sys

REFUSAL = b"!"
"""Begins a frame with the reason of a refusal, as plain text: msgspec may be missing."""


def _python_version() -> str:
    return f"{sys.version_info[0]}.{sys.version_info[1]}"


def _otp_version() -> str:
    """Returns the version that this process has loaded."""
    return str(sys.modules["otp"].__version__)


def command(python: str, module: str, python_version: str = "") -> tuple[str, ...]:
    """Returns the command that calls `main` of a module. Append the control socket's descriptor.

    Without `python`, it uses this interpreter, whose otp may have been upgraded on disk.
    `python_version` is that of the node, if the caller may have another.
    """
    from otp.core.system.frozen import python_command

    start = [python, os.path.abspath(__file__)] if python else python_command(__name__)
    return (*start, python_version or _python_version(), _otp_version(), module)


def _problem(python: str, otp: str, module: str) -> str:
    if _python_version() != python:
        return (
            f"{sys.executable} is Python {_python_version()}, but the node runs Python {python}; "
            f"build the release with {python}, or restart the node with the other version"
        )
    try:
        # Its package comes first, since another version may not have the module.
        importlib.import_module(module.partition(".")[0])
        if _otp_version() != otp:
            return (
                f"{sys.executable} has otp {_otp_version()}, but the node runs otp {otp}; "
                f"install {otp} there, or restart the node with the other version"
            )
        importlib.import_module(module)
    except (ImportError, AttributeError) as error:
        return f"{sys.executable} cannot import otp {otp} ({error}); install that version there"
    return ""


def main() -> None:
    """`PYTHON_VERSION OTP_VERSION MODULE CONTROL_FD [FD..]`; only zygotes and checks run it."""
    if sys.path[0] == os.path.dirname(os.path.realpath(__file__)):
        del sys.path[0]  # the files next to this one must not hide other modules
    python, otp, module, *fds = sys.argv[1:]
    problem = _problem(python, otp, module)
    if problem:
        frame = REFUSAL + os.fsencode(problem)
        os.write(int(fds[0]), len(frame).to_bytes(4, "big") + frame)
        sys.exit(1)
    sys.modules[module].main(*map(int, fds))


if __name__ == "__main__":
    main()
