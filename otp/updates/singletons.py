"""Lets updates find singletons on standby, and claim new ones.

A singleton that the node holds is updated in place, like any other child. If the node's lease
ends during the trial, the update fails, and a deploy is undone.
"""

from __future__ import annotations

from otp.core.tree import walk
from otp.spec.diff import Path
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.steps import Steps, T

LEASE_ENDED = "was stopped because this node could not keep its lease (see `otp status --cluster`)"


def lease_has_ended(supervisors: SupervisorRunner, address: str) -> bool:
    """Returns whether this child needs the node's lease, and that is lost or about to be."""
    singletons = supervisors.singletons
    if singletons is None or singletons.singleton_of(address) is None:
        return False
    return singletons.is_lease_ending()


def standbys(supervisors: SupervisorRunner) -> list[str]:
    """Returns the addresses of the singletons that this node may not run now."""
    return [
        address
        for address, spec, _ in walk(supervisors.tree)
        if spec.singleton and supervisors.is_standby(address)
    ]


def without_keys(supervisors: SupervisorRunner) -> list[str]:
    """Returns the addresses of the `per_key` singletons that have no running key on this node."""
    if supervisors.singletons is None:
        return []
    addresses = []
    for address, spec, _ in walk(supervisors.tree):
        keys = supervisors.at(address) if spec.singleton else None
        if keys is not None and keys.spec.per_key and not keys.processes:
            addresses.append(address)
    return addresses


def claiming(supervisors: SupervisorRunner, path: Path, start: Steps[T]) -> Steps[T]:
    """Tries to get a singleton that no node holds for this one, before `start`.

    Otherwise it would start only after the update, which could not report or undo a failure.
    """
    singletons = supervisors.singletons
    address = "/".join(path)
    # There is nothing to claim without a cluster, or if this child is not itself a singleton.
    if singletons is None or singletons.singleton_of(address) != address:
        return (yield from start)
    end_claim = yield lambda resume: singletons.start_by_hand(address, resume, lambda _: None)
    try:
        return (yield from start)
    finally:
        end_claim(None)
