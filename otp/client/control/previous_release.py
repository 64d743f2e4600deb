"""Lets commands work with a node of 0.9.0. Delete it together with `otp.core.previous_release`.

Such a node does not know `retries`, `inherit_env` and `check`. It has a restart limit on every
supervisor, and passes all its variables to every child. The commands treat it as if each child had
`inherit_env: true`, so a file can state that before the upgrade. It reads `${NAME}` in an env file
as plain text, so the commands do too, or its tree would differ from its files for ever.
"""

from __future__ import annotations

import signal

from msgspec import UNSET
from msgspec.structs import replace

from otp.core.errors import OtpError
from otp.core.previous_release import VERSION
from otp.core.requests import Declared
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec import environment
from otp.spec.restart_limit import without_retries


def can_withhold(declared: Declared) -> bool:
    """Returns whether the node knows `inherit_env`."""
    return declared.has_inherit_env


def dies_of_timer(node_version: str) -> bool:
    """Returns whether an upgrade would kill the node's zygote, which has imported the same modules
    as this process. Such a node leaves their repeating timers running across `execve`.
    """
    timers = (signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF)
    return node_version == VERSION and any(signal.getitimer(timer)[1] for timer in timers)


def expands_references(declared: Declared) -> bool:
    """Returns whether the node replaces `${NAME}` in env files."""
    return declared.has_inherit_env


def _with_plain_references(child: WireChild) -> WireChild:
    if child.env_file is None or not child.env_file.files:
        return child
    user = child.limits.user if child.limits else None
    # In a deploy, the child's values may come from a release that is not current yet.
    try:
        if environment.read_all(child.env_file.files, user) != child.env_file.values:
            return child
        values = environment.read_all(child.env_file.files, user, expands=False)
    except environment.EnvFileError:
        return child
    return replace(child, env_file=replace(child.env_file, values=values))


def stating(tree: WireSupervisor, value: bool) -> list[str]:
    """Returns the paths of the children whose `inherit_env` has this value."""
    children = [(path, spec) for path, spec, _ in walk(tree) if isinstance(spec, WireChild)]
    return [path for path, child in children if child.inherit_env is value]


def require_withholding(declared: Declared, tree: WireSupervisor) -> None:
    """Raises OtpError if a child has `inherit_env: false`, and the node would ignore that."""
    if stating(tree, False) and not can_withhold(declared):
        raise OtpError(
            "the node would ignore `inherit_env: false`, since it is older than the command; "
            "upgrade or restart it first, and write `inherit_env: true` until then"
        )


def require_checking(declared: Declared, tree: WireSupervisor) -> None:
    """Raises OtpError if a child has a `check`, and the node would ignore that."""
    specs = (spec for _, spec, _ in walk(tree))
    if not declared.has_check and any(isinstance(one, WireChild) and one.check for one in specs):
        raise OtpError(
            "the node would ignore `check`, since it is older than the command; "
            "restart the node, or add that field only after `otp upgrade`"
        )


def with_known_limits(declared: Declared, tree: WireSupervisor) -> WireSupervisor:
    """Returns the tree without `retries`, if the node does not know that field."""
    return tree if declared.has_retries else without_retries(tree)


def as_known(declared: Declared, new: WireSupervisor, *values: bool) -> WireSupervisor:
    """For an older node, drops these values of `inherit_env`, and reads env files as it does."""
    if can_withhold(declared):
        return new

    def without(spec: WireChild | WireSupervisor) -> WireChild | WireSupervisor:
        if isinstance(spec, WireSupervisor):
            return as_known(declared, spec, *values)
        spec = _with_plain_references(spec)
        return replace(spec, inherit_env=UNSET) if spec.inherit_env in values else spec

    new = replace(new, children=tuple(map(without, new.children)))
    if new.member is UNSET:  # only a group without replicas has one
        return new
    return replace(new, member=without(new.member))
