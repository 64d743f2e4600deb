"""Decides which versions of otp may talk to each other, and words the refusal. Pure.

A release is the first two numbers of a version, so its patches and previews count as that release.
Two sides talk if they are at most one release apart. Each connection is checked once, when it
opens: to a node by `ControlConnection.of`, and to a mailroom by the HELLO of each side.
"""

from __future__ import annotations

import re
import sys
from typing import Final

from otp.core import previous_release
from otp.core.errors import WrongVersion

OTP_VERSION: str = sys.modules["otp"].__version__  # an import would reach the layers above

LAST_MINOR: Final[dict[int, int]] = {}
"""The last release of each finished major version. The first release of the next one adds it.

No release knows that it will be the last. So it accepts the next major version's first release, and
leaves the decision to that side."""

_BASE: Final = 1000
_TOO_FAR: Final = "more than one release apart"
_VERSION: Final = r"(\d*)\.?(\d*)\.?(\d*)(\.?(?:dev|a|b|rc))?"


def _parse(version: str) -> tuple[int, int, int, bool]:
    """Returns major, minor and patch number, and False for a preview."""
    found = re.match(_VERSION, version)
    assert found is not None, "each part is optional"
    major, minor, patch, preview = found.groups()
    return int(major or 0), int(minor or 0), int(patch or 0), not preview


def is_older(version: str, than: str) -> bool:
    """Compares two versions. A preview comes before its release."""
    return _parse(version) < _parse(than)


def may_talk(one: str, other: str) -> bool:
    """Returns whether two versions are at most one release apart."""
    (major, minor), later = sorted((_parse(one)[:2], _parse(other)[:2]))
    if later == (major + 1, 0):
        return minor == LAST_MINOR.get(major, minor)
    return later in ((major, minor), (major, minor + 1))


# ---------------------------------------------------------------- in a HELLO


def to_number(version: str) -> int:
    """Returns the three numbers of a version as one. All releases must keep this encoding."""
    major, minor, patch, _ = _parse(version)
    return (major * _BASE + minor) * _BASE + patch


def from_number(number: int) -> str:
    """Returns the version in a HELLO."""
    if number <= 0:
        return previous_release.UNSTATED_VERSION
    release, patch = divmod(number, _BASE)
    major, minor = divmod(release, _BASE)
    return f"{major}.{minor}.{patch}"


# ---------------------------------------------------------------- refusals


def peer_refusal(name: str, theirs: str, ours: str) -> str:
    """Returns why a node of version `ours` does not talk to the node `name`, or ""."""
    if may_talk(theirs, ours):
        return ""
    older = f"node {name}" if is_older(theirs, ours) else "this node"
    return (
        f"node {name} runs otp {theirs} and this node runs {ours}, which are {_TOO_FAR}; upgrade "
        f"{older} one release at a time, or stop all nodes and start them with the same version"
    )


def is_peer_refusal(problem: str) -> bool:
    """Returns whether the problem with a connection comes from `peer_refusal`."""
    return _TOO_FAR in problem


def require_near(node: str, ours: str) -> None:
    """Raises WrongVersion unless a command or program of version `ours` may talk to a node."""
    if may_talk(node, ours):
        return
    if is_older(node, previous_release.VERSION):  # such a node cannot be upgraded while it runs
        step = "`otp stop` it, and start it again with this version"
    elif is_older(node, ours):
        step = "upgrade the node one release at a time, or `otp stop` it and start it again"
    else:
        step = f"use the node's installation of otp, or install {node} here"
    raise WrongVersion(node=node, ours=ours, step=step)
