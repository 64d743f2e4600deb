"""Access rules for messages to a node, a supervisor or a built-in server. Pure.

The decision rests on `origin` and `member` of an envelope. Mailrooms and lanes set both from the
connection, and forwarding keeps them, so a message never gains rights on its way.

Each receiver has a table of the types that outsiders may send. Types that it does not list are
closed to them, so a new request is safe until somebody opens it.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any

from otp.core import requests as r
from otp.core.codec import classes_in
from otp.core.protocol.frames import OTHER_USER, REMOTE, SAVED, Envelope
from otp.core.tree import FRONT, WireSupervisor


class Senders(enum.Enum):
    """The permitted senders of a message, besides the processes of the node's own user."""

    NOBODY_ELSE = enum.auto()
    SAME_CHILD = enum.auto()
    """The processes of the receiver's durable child on this node, which may have a `user`."""
    FRONTS = enum.auto()
    """The fronts of the receiver's durable child, on any node."""
    NODES = enum.auto()
    """Other nodes and network clients, and the receiver's durable child on any node."""
    LOCAL_WORKERS = enum.auto()
    """The workers of this node, whatever their user."""
    ANYONE = enum.auto()


Rights = Mapping[type, Senders]


def grant(senders: Senders, types: Any) -> dict[type, Senders]:
    """Returns the rows of a table for one type, or a union of types."""
    return dict.fromkeys(classes_in(types), senders)


SUPERVISOR_RIGHTS = grant(
    Senders.ANYONE,
    r.TerminateChild | r.RestartChild | r.DeleteChild | r.WhichChildren | r.CountChildren,
)
NODE_RIGHTS = {
    **grant(Senders.ANYONE, r.Nodes | r.RootId | r.Whereis | r.WillRun),
    **grant(Senders.ANYONE, r.Lookup | r.KeysOf | r.Members | r.WhichGroups),
    **grant(Senders.LOCAL_WORKERS, r.Register | r.Unregister | r.JoinGroup | r.LeaveGroup),
    **grant(Senders.LOCAL_WORKERS, r.MonitorGroup | r.DemonitorGroup | r.LeaseSeconds),
    **grant(Senders.LOCAL_WORKERS, r.PlacesOf),
}


def refusal(rights: Rights | None, message: object, envelope: Envelope, receiver: str = "") -> str:
    """Returns why a decoded message is refused, or "" if its sender has the right.

    `rights` is None for an application's servers, which anyone may call. `receiver` is the path of
    a server; nodes and supervisors have none.
    """
    if rights is None or not envelope.origin:
        return ""
    if _is_among(rights.get(type(message), Senders.SAME_CHILD), envelope, receiver):
        return ""
    source = "over the network or from workers that run as another user"
    if envelope.origin & SAVED:
        source = "as a saved or imported call"
    return f"{type(message).__name__} is not accepted {source}; call a worker that sends it"


def reserves_keys(child: object, *, is_other_user: bool) -> bool:
    """Whether a worker must not register unique keys under the path of the child with this spec.

    Such a key would receive the child's messages. The node's own user may do this to a
    durable child.
    """
    if not isinstance(child, WireSupervisor):
        return False
    return child.per_key is not None or (child.durable is not None and is_other_user)


def _is_among(senders: Senders, envelope: Envelope, receiver: str) -> bool:
    origin = envelope.origin
    if origin & SAVED:  # a shard sends it, but whoever wrote the row chose its contents
        return senders is Senders.ANYONE
    child, _, process = (envelope.member or "").rpartition("/")
    is_same_child = bool(child) and child == receiver.rpartition("/")[0]
    match senders:
        case Senders.NOBODY_ELSE:
            return False
        case Senders.SAME_CHILD:
            return is_same_child and not origin & REMOTE
        case Senders.FRONTS:
            return is_same_child and process == FRONT
        case Senders.NODES:
            return origin == REMOTE or is_same_child
        case Senders.LOCAL_WORKERS:
            return origin == OTHER_USER
        case Senders.ANYONE:
            return True
