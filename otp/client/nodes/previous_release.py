"""Finds what the marker of a node lacks. Delete it with `otp.core.previous_release`.

Such a node runs 0.9.0 or an earlier release, or it is in the middle of an upgrade. So a later
release may refuse it only if it answers.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import msgspec

from otp.core.errors import OtpError, Undecodable
from otp.core.messages import Request
from otp.core.network.transport import peer_pid
from otp.core.previous_release import VERSION
from otp.core.protocol.release import CodeError
from otp.core.protocol.versions import OTP_VERSION
from otp.core.requests import Environment

EARLIER: Final = "0.8.0 or earlier"
ANSWER_SECONDS_MAX: Final = 2.0
"""A node that is silent for longer passes, so that the command can report it as frozen."""


class _Declared(msgspec.Struct, frozen=True):
    """The fields of `Declared` that show a version. The others may not be readable."""

    fixed: dict[str, str] = {}
    has_recycle: bool = False  # 0.9.0 is the first to send it


class _GetDeclared(Request[_Declared], frozen=True, tag="otp.GetDeclared"):
    """`GetDeclared`, with a reply that fits every release."""


def ask_version(ask: Callable[..., Any]) -> str:
    """Returns the version of the node that `ask` leads to."""
    import json

    try:
        declared: _Declared = ask(_GetDeclared(), timeout=ANSWER_SECONDS_MAX)
    except Undecodable:
        return EARLIER
    except OtpError:  # such as during an upgrade
        return OTP_VERSION

    if "origin" in declared.fixed:
        return str(json.loads(declared.fixed["origin"])["otp_version"])
    return VERSION if declared.has_recycle else EARLIER


def read_environment(pid: int) -> Environment:
    """Stands in for `GetEnvironment`, which such a node does not know. Raises CodeError."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            entries = [entry.partition(b"=") for entry in file.read().split(b"\0")]
        cwd = os.readlink(b"/proc/%d/cwd" % pid)
    except OSError as error:
        raise CodeError(
            f"cannot read the node's environment ({error.strerror}): use the node's user and "
            "group, or restart the node if it has a capability"
        ) from None
    return Environment({name: value for name, equals, value in entries if name and equals}, cwd)


def started_in(run_dir: str) -> bytes:
    """Returns the working directory of a running node, even if it is frozen, or else nothing."""
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(ANSWER_SECONDS_MAX)
        sock.connect(os.path.join(run_dir, "control.sock"))
        return os.readlink(b"/proc/%d/cwd" % peer_pid(sock))
    return b""
