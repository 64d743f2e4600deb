"""Records where a node has got its tree and its code, so that any shell can find them again."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping

import msgspec

from otp.core.imports.importer import USER_PYTHONPATH
from otp.core.protocol.release import Code
from otp.core.protocol.versions import OTP_VERSION as OTP_VERSION  # noqa: PLC0414
from otp.core.system.typed_paths import absolute

PYTHON_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
_KEY = "origin"
"""The entry of `NodeConfig.fixed` with the origin."""


class Origin(msgspec.Struct, frozen=True):
    """The paths from which a node has loaded its tree and its code.

    Symbolic links are left unresolved, except in `first`, the folder of the first release.

    `source` is FILE of `otp run` as seen from `cwd`, and `tree` is --tree. A node of `otp.start`
    has neither. `path` is the module search path. `executable` and the versions describe the
    node's own interpreter. The other fields are those of `NodeConfig`.
    """

    cwd: str
    path: tuple[str, ...]
    executable: str
    python_version: str
    otp_version: str
    source: str = ""
    is_python: bool = False
    tree: str | None = None
    release: str = ""
    first: str = ""
    python: str = ""
    set_by_imports: dict[str, str | None] = {}

    @classmethod
    def here(cls, code: Code) -> Origin:
        """Returns the origin of a node that this process starts with this first release."""
        try:
            cwd = absolute()
        except FileNotFoundError:  # this folder was deleted
            cwd = os.sep
        project = code.project
        return cls(
            cwd,
            project.path,
            sys.executable,
            PYTHON_VERSION,
            OTP_VERSION,
            release=project.link,
            first=code.folder,
            python=project.python,
        )

    @classmethod
    def of(cls, fixed: Mapping[str, str]) -> Origin | None:
        """Returns the origin of a running node, or None if the node has no releases."""
        import json  # unlike msgspec, it takes names that are not UTF-8

        return msgspec.convert(json.loads(fixed[_KEY]), cls) if _KEY in fixed else None

    def as_fixed(self) -> dict[str, str]:
        """Returns the entry for `NodeConfig.fixed`."""
        import json

        return {_KEY: json.dumps(msgspec.structs.asdict(self))}

    def before_imports(self, environ: Mapping[str, str]) -> dict[str, str]:
        """Returns the node's environment without what the imports of `otp run` have changed."""
        changed = dict(self.set_by_imports)
        if "PYTHONPATH" in changed:  # the node keeps the user's value under another name
            changed[USER_PYTHONPATH] = changed.pop("PYTHONPATH") or ""
        earlier = {**environ, **changed}
        return {name: value for name, value in earlier.items() if value is not None}


def changed_variables(before: Mapping[str, str], now: Mapping[str, str]) -> dict[str, str | None]:
    """Returns the earlier value, or None, of each variable that differs now."""
    return {name: before.get(name) for name in {*before, *now} if before.get(name) != now.get(name)}
