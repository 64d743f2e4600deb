"""Finds the children that miss the trial of a deploy, because they have not started yet."""

from __future__ import annotations

from collections.abc import Iterator

from otp.core.protocol.paths import join
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.states import planned_state
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.deploy_plan import Includes, is_dynamic, is_one_child, path_of, runs_once
from otp.updates.rollout import Rollout


def waiting_children(runner: SupervisorRunner, rollout: Rollout, includes: Includes) -> list[str]:
    """Returns the display paths of the children that are going to start with untested code.

    Replicas and pools are named once.
    """

    def below(address: str, spec: WireSupervisor) -> Iterator[str]:
        if is_dynamic(spec):
            return
        running = runner.at(address)
        for inner in spec.children if running is None else running.specs:
            at = join(address, inner.id)
            child = runner.child(at)
            is_planned = inner.autostart if running is None else planned_state(child) is not None
            if not is_planned:
                continue
            if not isinstance(inner, WireChild):
                yield from below(at, inner)
                continue
            # A running child has its trial. Jobs and children outside the release never have one.
            if child.process or runs_once(inner, spec) or not includes(inner):
                continue
            # The rollout changes this child, but has never given it a turn.
            if rollout.covers(at) and rollout.is_pending(at):
                yield address if is_one_child(spec) else at

    addresses = dict.fromkeys(below("", runner.tree))
    return [runner.display_path(path_of(address)) for address in addresses]
