"""Takes a step, such as "declare the result final", in all questions of a vote or in none.

Each question has its own log, so no transaction covers them all. This order takes its place:

1. Each question checks its command, and records a permit: see `ballot.election.permits`. If one
   refuses, nothing has changed.
2. The site saves the commands with the secret of their permits. It never saves a token.
3. The first question decides. If it refuses, because another site was faster, nothing has changed.
4. The others follow, even if the schedule or another site has changed them meanwhile.

After a kill or a timeout, the site repeats 3 and 4. A question still refuses in 4 if its rules no
longer allow the command, for example because it has closed by the clock. Officers are told so.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from ballot.client import CommandTimeout, Elections, new_id
from ballot.election import messages as m
from ballot.election.permits import permit_hash
from ballot.office.database import OfficeStore
from ballot.timeouts import scaled

SECONDS_MAX = scaled(8.0)
"""How long an officer waits for the writers."""

type Answers = dict[str, m.Recorded | m.Refused]
"""The answer of each question that got its command, by key."""


class _Step(msgspec.Struct, frozen=True):
    secret: str
    commands: tuple[m.OfStep, ...]


async def send_all(elections: Elections, commands: Sequence[m.Command]) -> Answers:
    """Sends commands for different questions at the same time. Raises CommandTimeout."""
    sent = (elections.command(each, timeout=SECONDS_MAX) for each in commands)
    return dict(zip((each.key for each in commands), await asyncio.gather(*sent), strict=True))


def refusals(answers: Answers) -> dict[str, m.Refused]:
    """Returns the answers that are refusals."""
    return {key: each for key, each in answers.items() if isinstance(each, m.Refused)}


class Steps:
    """The steps of all votes of a site. `connect` returns a new client with a token or a secret."""

    def __init__(self, store: OfficeStore, connect: Callable[[str], Elections]) -> None:
        self._store, self._connect = store, connect
        self.turns = defaultdict[str, asyncio.Lock](asyncio.Lock)
        """By vote. Whoever calls `take` or `finish` holds this lock: one step at a time."""

    async def take(self, vote: str, officer: Elections, commands: Sequence[m.OfStep]) -> Answers:
        """Takes a step. `officer` has the officer's token. Raises CommandTimeout and OfficeError.

        If nothing has changed, all answers are refusals.
        """
        step = _Step(secrets.token_urlsafe(), tuple(commands))
        permits = [
            m.PermitCommand(
                command_id=new_id(),
                key=each.key,
                actor=each.actor,
                seen=each.seen,
                step=each.command_id,
                permit=permit_hash(step.secret, each),
                follows=each is not commands[0],
                command=each,
            )
            for each in commands
        ]
        if refused := refusals(await send_all(officer, permits)):
            return {**refused}
        self._store.begin_step(vote, msgspec.msgpack.encode(step))
        return await self._carry_out(vote, step)

    async def finish(self, vote: str) -> None:
        """Finishes a vote's interrupted step, if any. Raises CommandTimeout and OfficeError."""
        if (saved := self._store.unfinished_steps().get(vote)) is None:
            return
        problem = ""
        try:
            step = msgspec.msgpack.decode(saved, type=_Step)
        except msgspec.DecodeError as error:
            self._store.end_step(vote)
            problem = f"it cannot be read: {error}"
        else:
            refused = refusals(await self._carry_out(vote, step))
            if step.commands[0].key not in refused:
                problem = "; ".join(each.text for each in refused.values())
        if problem:
            text = f"an interrupted step has not reached all questions: {problem}"
            self._store.problems[f"The last step of {vote}"] = text

    async def finish_all(self) -> None:
        """Finishes all interrupted steps whose questions answer. Raises OfficeError."""

        async def finish(vote: str) -> None:
            with suppress(CommandTimeout):  # the next poll tries again, and reports the silence
                async with self.turns[vote]:
                    await self.finish(vote)

        await asyncio.gather(*map(finish, self._store.unfinished_steps()))

    async def _carry_out(self, vote: str, step: _Step) -> Answers:
        async with self._connect(step.secret) as elections:
            answers = await send_all(elections, step.commands[:1])
            if not refusals(answers):
                answers |= await send_all(elections, step.commands[1:])
        self._store.end_step(vote)
        return answers
