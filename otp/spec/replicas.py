"""`replicas: N`: several processes of one child.

    otp.ChildSpec("pool", Worker, replicas=4)        # pool/0, pool/1, pool/2, pool/3
    node.call(otp.replica("pool", "customer-17", 4), request)

Replicas start and stop at the same time. Each gets its number, from 0: in the environment variable
OTP_REPLICA (OTP_REPLICAS has their count), in place of `{replica}` in `command`, `env`, `socket`,
the targets of `ready` and `liveness` and the `file` of `logs`, and in the argument `replica` of
`__init__`, if it has one.

If `replicas` changes, only the new ones start. The others have the old OTP_REPLICAS until their
next restart.

The replicas have a supervisor of their own. It has the `max_restarts`, `max_seconds` and `give_up`
of the supervisor above, which restarts the whole group after it has given up. If that one states
no limit, each replica is retried on its own.

A pool (`pool: {size: N}`, `otp.Pool`) has replicas, too, and the mailroom gives each call to a free
one. Its supervisor never gives up, since one bad request must not stop the others.
"""

from __future__ import annotations

import pickle
from typing import Any

import msgspec

from otp.core.messages import Address, Via, replica_number
from otp.core.tree import Backoff, WireChild, WireProbe, WireSupervisor

INDEX, COUNT = "OTP_REPLICA", "OTP_REPLICAS"
"""Environment variables of a replica: its number, and how many there are."""
MARK = "{replica}"
POOL_RESTARTS_MAX = 1_000_000
"""A pool restarts its workers without end: callers wait, or get an error."""
POOL_BACKOFF = Backoff(initial=0.02, max=1.0, stable_after=1.0)
"""For workers that do not start. After a crash in a call, the pause stays at `initial`."""


def replica(id: str, key: str, replicas: int) -> str:
    """Returns the address of the replica for a key, from "id/0" to "id/N-1".

    A key always maps to the same replica, in every process and release, as long as `replicas` does
    not change.
    """
    return f"{id}/{replica_number(key, replicas)}"


class Replicas:
    """A topology that sends each key to one of the replicas of a child.

    With `topologies: {pool: {start: "otp:Replicas", args: {replicas: 4}}}` in the node's options,
    `otp.Via("pool", key)` is the address of one of four replicas. `id` is the path of the child, if
    it differs from the name of the group. `node` is the name of its node, if the child runs on a
    different node.
    """

    def __init__(self, replicas: int, id: str = "", node: str = "", **known: Any) -> None:
        self.replicas, self.id, self.node = replicas, id, node

    def locate(self, via: Via) -> Address:
        """Returns the address of the replica for `via.key`."""
        address = replica(self.id or via.group, via.key, self.replicas)
        return f"{address}@{self.node}" if self.node else address


def group(child: WireChild | WireSupervisor, parent: WireSupervisor) -> WireChild | WireSupervisor:
    """Returns the supervisor of a child's replicas. A child without replicas stays as it is."""
    if isinstance(child, WireSupervisor) or not child.replicas:
        return child
    member = msgspec.structs.replace(
        child, replicas=0, autostart=True, pool=None, depends_on=(), singleton=False
    )
    supervisor = WireSupervisor(
        id=child.id,
        children=tuple(numbered(member, index, child.replicas) for index in range(child.replicas)),
        max_restarts=parent.max_restarts,
        max_seconds=parent.max_seconds,
        give_up=parent.give_up,
        backoff=child.backoff or parent.backoff,
        essential=child.essential,
        restart="temporary" if child.restart == "temporary" else "permanent",
        parallel=True,
        autostart=child.autostart,
        depends_on=child.depends_on,
        singleton=child.singleton,
        production=parent.production,
    )
    if child.pool is None:
        if parent.retries and not (child.essential or child.singleton):
            return msgspec.structs.replace(supervisor, retries=True)
        return supervisor
    return msgspec.structs.replace(
        supervisor,
        pool=child.pool,
        max_restarts=POOL_RESTARTS_MAX,
        give_up=0.0,
        backoff=child.backoff or POOL_BACKOFF,
    )


def is_replica_group(spec: WireChild | WireSupervisor) -> bool:
    """Returns whether this is the supervisor that `group` has made for a child."""
    return isinstance(spec, WireSupervisor) and member_of(spec) is not None


def member_of(spec: WireSupervisor) -> WireChild | None:
    """Returns the spec of one replica, even if the group is empty. None for other supervisors."""
    first = spec.children[0] if spec.children else spec.member
    return first if isinstance(first, WireChild) and INDEX in first.env else None


def expanded(tree: WireSupervisor) -> WireSupervisor:
    """Replaces each child that has replicas by their supervisor."""
    children = (group(child, tree) for child in tree.children)
    below = tuple(expanded(one) if isinstance(one, WireSupervisor) else one for one in children)
    return msgspec.structs.replace(tree, children=below)


def numbered(member: WireChild, index: int, count: int) -> WireChild:
    """Returns the replica with this number, from the spec of any of them."""
    return msgspec.structs.replace(
        member,
        id=str(index),
        env={**member.env, INDEX: str(index), COUNT: str(count)},
        extra=pickle.dumps({"replica": index}) if member.takes_replica else b"",
    )


def with_number(child: WireChild) -> WireChild:
    """Replaces `{replica}` in a replica that is about to start. Other children stay as they are."""
    if (index := child.env.get(INDEX)) is None:
        return child
    replace = msgspec.structs.replace

    def command(words: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(word.replace(MARK, index) for word in words)

    def probe(original: WireProbe | None) -> WireProbe | None:
        target = original and original.target.replace(MARK, index)
        return original and replace(original, target=target, command=command(original.command))

    health, logs = child.health, child.logs
    return replace(
        child,
        command=command(child.command),
        stop_command=command(child.stop_command),
        socket=child.socket.replace(MARK, index),
        env={key: value.replace(MARK, index) for key, value in child.env.items()},
        health=health
        and replace(health, ready=probe(health.ready), liveness=probe(health.liveness)),
        logs=logs and replace(logs, file=logs.file.replace(MARK, index)),
    )
