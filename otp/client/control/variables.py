"""Records which environment variables a tree file uses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


class Variables(dict[str, str]):
    """An environment that records which of its variables a file uses as `${NAME}`."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        super().__init__(environ)
        self.used: set[str] = set()

    def get(self, name: str, default: Any = None) -> Any:
        if name in self:
            self.used.add(name)
        return super().get(name, default)

    def notes(self, shell: Mapping[str, str]) -> list[str]:
        """Returns a note for each used variable that has another value in the user's shell."""
        text = "has a different value in this shell; the value in the node's environment is used"
        used = sorted(self.used)
        return [f"{name} {text}" for name in used if self[name] != shell.get(name, self[name])]
