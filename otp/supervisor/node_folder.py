"""The folder of children without `cwd`, in a node that was started inside a link."""

from __future__ import annotations

import os
from contextlib import suppress

import msgspec

from otp.core.frames import NodeConfig
from otp.core.system.typed_paths import absolute
from otp.core.tree import WireChild


class NodeFolder(msgspec.Struct, frozen=True):
    """The node's folder as it was `typed`, and where that led. Both are empty without a link."""

    typed: str = ""
    real: str = ""

    @classmethod
    def of(cls, config: NodeConfig) -> NodeFolder:
        """Returns the folder of this process. Children of a script simply share its folder."""
        is_deployed = os.path.islink(config.release)  # then `Releases` chooses all folders
        if (config.folder or config.reload) and not is_deployed:
            with suppress(OSError):  # the folder was deleted
                real = os.getcwd()
                for typed in (absolute(), config.folder):  # a service has no $PWD
                    if typed and typed != real and os.path.realpath(typed) == real:
                        return cls(typed, real)
        return cls()

    def applied_to(self, spec: WireChild) -> WireChild:
        """Returns the spec with this folder as its `cwd`, unless it has its own."""
        if spec.cwd or not self.typed or not os.path.isdir(self.typed):
            return spec
        if spec.limits and spec.limits.user and os.path.realpath(self.typed) == self.real:
            return spec  # another user can inherit a folder that it could not reach by its path
        return msgspec.structs.replace(spec, cwd=self.typed)

    def has_left(self, spec: WireChild, folder: str) -> bool:
        """Whether the link has moved since a process of this spec started in `folder`."""
        cwd = spec.cwd or (self.typed if spec.kind == "program" else "")
        is_inside = self.typed and f"{cwd}/".startswith(f"{self.typed}/")
        return bool(is_inside and folder and os.path.realpath(cwd) != folder)
