"""`otp reload` and `otp scale`: applies a new tree to the running one.

The changes are made one by one. After each, the declared tree matches the running one. If one
fails, the reload ends there: earlier changes stay, and the child runs with its old spec. `otp diff`
then shows the rest, and the next reload continues with it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from otp.core.frames import Failure
from otp.core.tree import is_forgotten
from otp.spec.diff import (
    Add,
    AnyChange,
    Path,
    Remove,
    Replace,
    apply,
    is_restarted,
    merged,
    plan,
    scaled,
    spec_at,
)
from otp.spec.replicas import expanded
from otp.supervisor import events as e
from otp.updates.replace import SwapUpdate
from otp.updates.shard_guard import replaced_by
from otp.updates.update import (
    Ended,
    Steps,
    error_word,
    start_error,
)


class ReloadUpdate(SwapUpdate):
    """Adds, removes and replaces children, and changes their specs."""

    def steps(self, planned: Callable[[], Sequence[AnyChange]]) -> Steps[None]:
        """The steps of a reload. The changes are planned when it is its turn."""
        declared = expanded(self._supervisors.tree)
        changes = planned()
        # The plan starts from the folders that processes run in. If the reload fails, the
        # remaining children must still follow their link.
        self._supervisors.tree = merged(
            declared, self._supervisors.tree, lambda was, now: replace(now, cwd=was.cwd)
        )
        self._set(changes=len(changes))
        yield from self._guard.check(replaced_by(changes), self._interrupt)
        for change in changes:
            self._check_cancelled()
            yield from self._apply(change)
            self._set(done=self.info.done + 1)

    def _apply(self, change: AnyChange) -> Steps[None]:
        here, before = change.supervisor, self._supervisors.tree
        supervisor = self._find(here)
        if supervisor is None or not isinstance(change, Add | Replace | Remove):
            yield from self._declare(change)
            return
        if isinstance(change, Remove):
            yield from self._stop((*here, change.id))
            yield from self._declare(change)
            supervisor.forget(change.id)
            return
        spec, path = change.spec, (*here, change.spec.id)
        entry, is_kept = supervisor.machine.entry(spec.id), spec.id in supervisor.kept
        restarts = isinstance(change, Add) or is_restarted(
            before,
            change,
            runs=entry is not None and entry.state != "undefined",
            finished=supervisor.has_finished(spec.id),
            stays=is_kept or (entry is not None and entry.waits),
        )
        if isinstance(change, Replace) and entry is not None and restarts:
            yield from self._between_children()
            steps = self._replace(path, spec, on_trial=True, then=self._declare(change))
            held = self._holding(path, steps)
            yield from self._guard.replacing({path: spec}, held, self._interrupt)
        elif isinstance(change, Replace) and not restarts:
            fresh = "" if is_forgotten(spec.restart, spec.autostart) else spec.id
            yield from self._declare(change, fresh)
        else:  # it is new, or its supervisor has forgotten it
            if entry is not None:  # a program has added a child with this id
                yield from self._stop(path)
            supervisor.forget(spec.id)
            yield from self._declare(change, fresh=spec.id)
            if spec.autostart and not is_kept:
                is_new = isinstance(change, Add)
                undo = Remove(here, spec.id) if is_new else Replace(here, spec_at(before, path))
                yield from self._start_added(path, undo)

    def _start_added(self, path: Path, undo: AnyChange) -> Steps[None]:
        self._enter(path, "starting")
        try:
            answer = yield from self._try(path, e.ReplaceChild(path[-1], if_failed="stay"))
            answer = yield from self._unless_delayed(path, answer)
        except Ended as ended:
            if ended.state == "failed":  # a tree that starts again must not have it
                self._supervisors.tree = apply(self._supervisors.tree, undo)
            raise
        if isinstance(answer, Failure):
            yield from self._declare(undo)
            problem = f"did not start: {start_error(answer)}; it was removed"
            raise Ended(f"{self._shown(path)} {problem}")

    def _declare(self, change: AnyChange, fresh: str = "") -> Steps[None]:
        """Change the declared tree, and give the new specs to the supervisor and all above it.

        `fresh` is the id of a child that is started next, which needs an entry (see `Amend`).
        """
        path, supervisors, before = change.supervisor, self._supervisors, self._supervisors.tree
        supervisors.tree = after = apply(before, change)  # first: another child may be scaled, too
        for length in range(len(path), -1, -1):
            here = path[:length]
            spec = spec_at(supervisors.tree, here)
            request = e.Amend(spec, (fresh,) if fresh and here == path else ())
            answer = yield from self._ask((*here, ""), request)
            if isinstance(answer, Failure) and not (here and error_word(answer) == "noproc"):
                supervisors.tree = before if supervisors.tree is after else supervisors.tree
                self._check_wanted(here)
                if error_word(answer) in ("noproc", "disconnected"):
                    raise Ended("the tree was stopped or restarted in the meantime; try again")
                raise Ended(f"{self._shown(here)} rejected its new spec: {answer.text}")
            if (supervisor := self._find(here)) is not None:
                supervisor.spec = spec


class ScaleUpdate(ReloadUpdate):
    """Changes the number of replicas of one child."""

    def plan(self, count: int | str) -> list[AnyChange]:
        """Returns the changes for `steps`. "+2" counts from what earlier updates have left."""
        tree = self._supervisors.tree = expanded(self._supervisors.tree)
        path = self.paths[0]
        try:
            new = scaled(tree, path, count)
        except (LookupError, ValueError) as error:
            raise Ended(f"{self._shown(path)}: {error}") from None
        self._set(scaled=(len(spec_at(tree, path).children), len(spec_at(new, path).children)))
        return plan(tree, new)
