"""Fails a call whose result may be wrong because a worker has copies of a script's variables.

If two variables share an object, a worker has one copy for each. That does no harm until code
changes one of them and uses the other variable. Likewise, a copy of shared memory does no harm
until code writes to it. `notices` finds these objects in the program. This module looks after each
call in the worker whether they have changed.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from typing import Any

from otp.core.script import Copies, Program
from otp.core.variables.changes import Digest

_WAY_OUT = "If the results are right as they are, set OTP_SCRIPT_NOTICES=0"


class _Watched:
    """Some objects of one variable, and whether they have changed since this was created."""

    def __init__(self, program: Program, copies: Copies, objects: list[Any]) -> None:
        self._objects = objects
        # Other global variables exist only once, so a change in them reaches both copies.
        ids = {*map(id, objects)}
        ends = [*{id(end): end for end in copies.variables if id(end) not in ids}.values()]
        self.digest = Digest(program, objects, ends, ignores_caches=True)
        self.has_changed = False

    def look(self) -> bool:
        """Returns whether the objects have changed."""
        if not self.has_changed and self.digest.hash is not None:
            self.has_changed = not self.digest.matches(self._objects)
        return self.has_changed


class CopyCheck:
    """The copies of one script's variables in this process."""

    def __init__(self, program: Program) -> None:
        self._program = program
        self._known: dict[str, Copies] = {}
        self._unpaired: dict[str, _Watched] = {}
        """All that each variable may share, for a second variable that arrives later."""
        self._shared: dict[tuple[str, str], _Watched] = {}
        """The first variable's copies of the objects that it shares with the second."""
        self._mapped: dict[str, _Watched] = {}

    @classmethod
    def before_call(cls, program: Program) -> CopyCheck:
        """Returns the check of a program, which now watches the variables that have arrived."""
        if program.copy_check is None:
            program.copy_check = cls(program)
        check: CopyCheck = program.copy_check

        for path, copies in [*check._known.items()]:
            if program.copies.get(path) is not copies:
                check._forget(path)
        for path, copies in program.copies.items():
            if path not in check._known:
                check._add(path, copies)
        return check

    def _forget(self, path: str) -> None:
        del self._known[path]
        self._unpaired.pop(path, None)
        self._mapped.pop(path, None)
        self._shared = {pair: one for pair, one in self._shared.items() if path not in pair}

    def _add(self, path: str, copies: Copies) -> None:
        for other, theirs in self._known.items():
            if keys := [key for key in copies.shareable if key in theirs.shareable]:
                new = self._shared[path, other] = self._watch(copies, keys)
                old = self._shared[other, path] = self._watch(theirs, keys)
                # Equal sets can differ in their order, so the digests alone prove no change.
                old.has_changed = (
                    old.digest.hash != new.digest.hash and self._unpaired[other].look()
                )

        self._known[path] = copies
        self._unpaired[path] = self._watch(copies, copies.shareable)
        if copies.mapped:
            self._mapped[path] = _Watched(self._program, copies, copies.mapped)

    def _watch(self, copies: Copies, keys: Collection[Hashable]) -> _Watched:
        return _Watched(self._program, copies, [copies.shareable[key] for key in keys])

    def after_call(self, used: Collection[str]) -> None:
        """Raises RuntimeError if code that uses these variables may have given a wrong result."""
        for path, watched in self._mapped.items():
            if path in used and watched.look():
                raise RuntimeError(
                    f"{path} stands for a mapped file or shared memory, but the worker has written "
                    "to a private copy, which no other process sees. Open it in the function that "
                    f"uses it, or in the initializer, or use an executor with fork=True. {_WAY_OUT}"
                )

        for (changed, outdated), watched in self._shared.items():
            if outdated in used and self._is_from_program(outdated) and watched.look():
                raise RuntimeError(
                    f"{changed} and {outdated} share an object, but in a worker each has a copy of "
                    f"its own, and only that of {changed} has changed. Keep both in one variable, "
                    f"create them in the worker, or use an executor with fork=True. {_WAY_OUT}"
                )

    def _is_from_program(self, path: str) -> bool:
        """False if this process has assigned or deleted the variable, as an initializer may."""
        try:
            return self._program.find(path) is self._known[path].variables[0]
        except AttributeError, TypeError:
            return False
