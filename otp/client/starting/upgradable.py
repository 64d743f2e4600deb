"""Decides whether `otp upgrade` can renew a node, or only a restart.

The command refuses by these rules, and `status`, `reload`, `diff` and `deploy` advise by them.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping

import msgspec

from otp.client.projects.origin import OTP_VERSION, Origin
from otp.core.protocol.versions import may_talk
from otp.core.requests import Declared
from otp.spec.tree import NodeOptions

FORMATS = (1,)
"""The formats of `otp.upgrade.handover` that this version can read, with its own last."""
USE_UPGRADE = "use `otp upgrade`"
RESTART = "restart the node"
_KEY = "upgrade"
_NEED_RESTART = ("cluster", "isolation", "listen", "peers", "python", "release")


class Launch(msgspec.Struct, frozen=True):
    """The facts about a node's `otp run` that `otp upgrade` needs. Part of the handover's format.

    `unsupported` names an option of the node that rules an upgrade out. `reloads`: SIGHUP makes the
    node reload its file. The other fields are those of `NodeConfig`.
    """

    format: int = FORMATS[-1]
    unsupported: str = ""
    log: str = "text"
    reloads: bool = False
    detached: bool = False
    is_unnamed: bool = False

    @classmethod
    def of(cls, fixed: Mapping[str, str]) -> Launch | None:
        """Reads the entry in `fixed`. Only a node of `otp run` has one."""
        return msgspec.json.decode(fixed[_KEY], type=cls) if _KEY in fixed else None

    def as_fixed(self) -> dict[str, str]:
        """Returns the entry for `NodeConfig.fixed`."""
        return {_KEY: msgspec.json.encode(self).decode()}


def obstacle(declared: Declared, version: str = OTP_VERSION) -> str:
    """Returns why only a restart can bring a node to this version of otp, or ""."""
    origin = Origin.of(declared.fixed)
    if origin is None or not origin.source:
        return "this node belongs to `ballot` or to another program, and not to `otp run`"

    launch = Launch.of(declared.fixed)
    if launch is None:
        return f"this node runs otp {origin.otp_version}, which cannot hand over its programs"
    if launch.format not in FORMATS:
        return f"otp {OTP_VERSION} cannot take over from otp {origin.otp_version}"
    if not may_talk(origin.otp_version, version):
        return f"otp {version} is more than one release away from otp {origin.otp_version}"
    if launch.unsupported:
        return f"a node with `{launch.unsupported}` cannot be upgraded while it runs"
    if origin.python and version != origin.otp_version:
        return f"the releases of a tree with `node.python` have their own otp {origin.otp_version}"
    return ""


def needing_restart(
    declared: Declared, options: NodeOptions, changed: Collection[str]
) -> list[str]:
    """Returns those of the `changed` options that running programs could not follow."""
    found = [field for field in changed if field in _NEED_RESTART]
    inherits = options.logs is not None and options.logs.output == "inherit"
    if inherits != ("output='inherit'" in declared.fixed.get("logs", "")):
        found.append("logs.output")
    return found


def moves_run_dir(options: NodeOptions, run_dir: str) -> bool:
    """Whether these options name another run directory than this one."""
    return bool(options.run_dir and os.path.realpath(options.run_dir) != os.path.realpath(run_dir))


def way_to_apply(declared: Declared, options: NodeOptions, changed: Collection[str]) -> str:
    """Says how a node gets these changed options. An upgrade applies all of them or none."""
    if obstacle(declared) or needing_restart(declared, options, changed):
        return RESTART
    return USE_UPGRADE
