"""Lets a site send one command in an officer's name, without the officer's token.

Each question of a vote has its own log, so a step such as "declare the result final" is one command
for each. A site that is killed between two of them must send the rest after its restart, but may
not store the token. So the officer first permits each command, and the site stores a random secret:

    PermitCommand(permit_hash(secret, command)), with the token  ->  CommandPermitted
    the command, with the secret in place of a token             ->  its usual event

The secret fits only that command, which the log takes once. The rules then treat it as the
officer's own, so a request still needs a second officer. `ballot.office.steps` is the site's part.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.state import Election

PERMITS_MAX: Final = 20
"""Permits that the state remembers. A site finishes one step before it begins the next."""
HASH_BYTES: Final = 32


def permit_hash(secret: str, command: m.Command) -> bytes:
    """Returns the hash that ties a secret to all fields of a command, apart from its actor."""
    content = ("ballot permit/1", secret, replace(command, actor=""))
    return hashlib.sha256(msgspec.msgpack.encode(content)).digest()


def permit_problem(state: Election, command: m.PermitCommand) -> str | None:
    """Returns what is wrong with a permit, or None."""
    if state.definition is None or not state.definition.edition:
        return "a vote of the first edition takes no permits"
    if len(command.step) != m.COMMAND_ID_BYTES or len(command.permit) != HASH_BYTES:
        return f"a permit needs the id of its command, and a hash of {HASH_BYTES} bytes"
    return None


def permit_of(state: Election, command: m.Command, secret: str) -> m.CommandPermitted | None:
    """Returns the permit that a secret proves for a command, or None."""
    of_step = [each for each in state.permits if each.step == command.command_id]
    if not of_step:
        return None
    hashed = permit_hash(secret, command)
    return next((each for each in of_step if each.permit == hashed), None)


def after(
    permits: tuple[m.CommandPermitted, ...],
    event: m.CommandPermitted | m.ActionRequested | m.RequestAdded,
) -> tuple[m.CommandPermitted, ...]:
    """Returns the permits after an event. A used one stays, so that a retry gets its answer."""
    if isinstance(event, m.CommandPermitted):
        return (*permits, event)[-PERMITS_MAX:]
    # A new request can take the id of another. Whoever has agreed to that one has not seen this.
    return tuple(p for p in permits if p.step != event.command_id or p.actor == event.actor)


def still_valid(state: Election, event: m.OfficersChanged) -> tuple[m.CommandPermitted, ...]:
    """Returns the permits that outlast a change of officers: a revoked link takes its own along.

    That of the change itself stays, so that a retry gets its answer.
    """
    kept = {each.name for each in event.officers if state.officers.get(each.name) == each.token}
    return tuple(p for p in state.permits if p.actor in kept or p.step == event.command_id)
