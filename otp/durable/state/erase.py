"""Removes the states, timers and saved replies of keys, without their class. Pure."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from otp.core.messages import Reason
from otp.core.protocol.frames import Failure
from otp.durable.rows import Answer, Answered, Later, Remembered, Session, State
from otp.durable.state.table import Table

ERASED_DIGEST = b"erased"
"""Replaces the hash of a call's arguments, which could be guessed from it."""
ERASED = "the call has run, but its reply was removed by `otp durable --erase`"
_BLANK = Answer(failure=Failure("serverdown", ERASED, Reason("crash", ERASED)))


def erase(table: Table, keys: Collection[str], *, dry_run: bool = False) -> int:
    """Returns how many of the keys had a state. Raises ValueError before it changes anything."""
    rows = table.rows_of({*keys, ""})
    for row in rows:
        if isinstance(row, Later) and row.to:  # it may carry money
            advice = "use --retry or --drop" if row.has_failed else "wait for it, or use --drop"
            raise ValueError(f"key {row.key!r} still has the call {row.id} to {row.to}; {advice}")
    if not dry_run:
        for row in rows:
            match row:
                case State():
                    table.write(State(row.key, b""))
                case Later():
                    table.write(Answered(row.key, row.id))
                case Remembered():
                    table.write(_without_reply(row))
                case Session():
                    table.write(replace(row, answers=blanked(row.answers)))
        table.write(replace(table.notes, erased=table.position + 1))
    return sum(isinstance(row, State) for row in rows)


def _without_reply(row: Remembered) -> Remembered:
    """The id has to stay, or a repeated call would bring the key back."""
    failure = None if row.answer.failure is None else Failure("refused", ERASED)
    digest = ERASED_DIGEST if row.digest else b""
    return replace(row, digest=digest, answer=Answer(failure=failure))


def blanked(answers: dict[int, Answer]) -> dict[int, Answer]:
    """Removes all results from a session, which does not know their keys. No call runs again."""
    return {number: one if one == Answer() else _BLANK for number, one in answers.items()}
