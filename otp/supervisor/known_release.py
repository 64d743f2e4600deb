"""A release as its node knows it. Processes refer to one, and `releases/` manages them."""

from __future__ import annotations

import msgspec

from otp.core.code.release import Code
from otp.core.tree import WireChild


class Release(msgspec.Struct, eq=False):
    """Saved code, with the options that import it. A node has one object for each name."""

    name: str
    code: Code
    modules: tuple[str, ...] = ()
    """The modules of its workers."""
    preload: tuple[str, ...] = ()
    setup: str = ""
    specs: dict[str, WireChild] = {}
    """Specs that a deploy has not declared yet, by address. Each start with this release uses them,
    so that new arguments only meet the new class. A template has the address of its supervisor."""

    @property
    def links(self) -> dict[str, str]:
        """The folder that each link stands for in this release."""
        return self.code.links

    @property
    def imports(self) -> tuple[str, ...]:
        """All modules that are imported before the first fork, in their order."""
        names = (*self.preload, self.setup.partition(":")[0], *self.modules)
        return tuple(name for name in dict.fromkeys(names) if name)
