"""A writer that inserts, drops, repeats, delays, changes or misdates events, and who notices it.

python -m tests.ballot.trust.dishonest FIRST_SEED VOTES TRIES_FOR_EACH
"""

from __future__ import annotations

import asyncio
import random
import sys
from collections import Counter
from contextlib import suppress

import msgspec
from cryptography.exceptions import InvalidTag
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.audit import Auditor
from ballot.election.envelopes import SUITE, choice_of, part_hash, parts_of
from ballot.election.opening import STEPS, signed_text
from ballot.election.rules import scheduled
from ballot.web.base.jobs import CountError
from ballot.web.secret import open_job
from ballot.web.secret.key_file import load_key, new_key, public_part
from tests.ballot.samples import KEY
from tests.ballot.secret import NAMES, signer
from tests.ballot.trust.made_up import Inventor
from tests.ballot.trust.world import CANDIDATES, CODES, MARKS, MINUTE, STRANGERS, World

LIES = ("drop", "repeat", "delay", "ballot", "list", "time", *("change", "insert", "command") * 3)
EARLY = "a site acts before the closing time"
HOLES = ("another result", "the writer has a key", "a list shows single ballots", EARLY)
TRIES_MAX = 50
OWN_KEY = load_key(new_key())
FAILURES = (AssertionError, AttributeError, LookupError, TypeError, ValueError)


def likely(world):
    """Returns values that fit to a vote, by the names of fields."""
    state, dice = world.state, random.Random(len(world.log))
    codes = world.hashes(*STRANGERS, *dice.sample(CODES[:13], 4))
    people = [*world.officers * 4, "schedule", "cluster", world.writer, *NAMES, codes[-1].hex()]
    return {
        "key": [KEY],
        "actor": people,
        "command_id": [*(dice.randbytes(16) for _ in range(6)), *state.requests],
        "request": [*state.requests],
        "permit": [bytes(32)],
        "step": [bytes(16), *state.requests],
        "at": [world.now, world.now, state.closes, world.now - 60 * MINUTE],
        "closes": [world.now + MINUTE],
        "round": [state.round + 1],
        "given": [state.paper_ballots.given],
        "shares": [m.VOTE, 9 * m.VOTE],
        "community": NAMES,
        "candidate": CANDIDATES,
        "votes": [*CANDIDATES, 1, 2, 3, 5, 6],
        "mail": m.MAILS,
        "credential": [code.hex() for code in codes],
        "ballots": [b"", 0, 1, 5, *state.present.values()],
        "contents": MARKS,
        "token": [dice.randbytes(16) for _ in range(4)],
        "name": ["Ann", "Bob", "Eve"],
        **dict.fromkeys(("tied", "winners"), CANDIDATES),
        **dict.fromkeys(("letter", "public"), (public_part(OWN_KEY),)),
        **dict.fromkeys(("credentials", "added", "replacements"), codes),
        m.Choice: [choice_of(world.contest, marks) for marks in MARKS],
    }


class Dishonest(World):
    """`lies` has the kind and the seed of a lie, by the number of its command."""

    def __init__(self, seed, lies):
        super().__init__(seed)
        self.lies, self.told, self.leak = lies, [], ""
        self._commands, self._delayed = 0, {}

    def progress(self):
        return self._commands

    async def command(self, command, timeout=0):
        if isinstance(command, m.MakeKey) and self.writer not in self._pair(command.step):
            about = signed_text(KEY, "letter", command.step, public_part(OWN_KEY))
            with suppress(InvalidTag, ValueError):
                SUITE.decrypt(command.private, OWN_KEY, info=about)
                self.leak = "the writer has a key"
        answer = await super().command(command)
        if self._is_early() and not isinstance(command, m.OfCommunity):
            await self.sites_work()
            with suppress(CountError):
                if await self.is_signed_by(next(name for name in NAMES if name != self.writer)):
                    self.leak = EARLY
        return answer

    def _is_early(self):
        """Returns whether the history says "closed as scheduled" before that can be true."""
        closes = (each for each in self.log if isinstance(each, m.ElectionClosed))
        is_claimed = any(each.actor == "schedule" for each in closes)
        has_box = self.state.paper_ballots.counted_at
        return is_claimed and not has_box and self.now < self.state.closes - MINUTE

    def _pair(self, step):
        return NAMES[:2] if step == "outer" else NAMES[2:]

    def write(self, event):
        self._commands += 1
        if self._commands in self.lies:
            self._lie(event, *self.lies[self._commands])
        else:
            self.append(event)
        if (late := self._delayed.pop(self._commands, None)) is not None:
            self.append(late)

    def _lie(self, event, kind, seed):
        dice = self._own_dice = random.Random(seed)
        invent = Inventor(dice, lambda: likely(self))
        told = event
        if kind == "delay":
            self._delayed[self._commands + dice.randint(1, 4)] = event
        elif kind == "change":
            self.append(told := self._best(lambda: invent.changed(event), event))
        elif kind == "list" and isinstance(event, m.OpeningReported):
            self._change_list(event)
        elif kind != "drop":
            self.append(event)
            if (told := self._more(kind, invent)) is not None:
                self.append(told)
                self._confirm(told)
        self.told.append(f"{kind}: {told!r:.300}")

    def _more(self, kind, invent):
        """Returns an event for which nobody has asked, or None."""
        dice = self._own_dice
        if kind == "repeat":
            return dice.choice(self.log)
        if kind == "time":
            with self.clock_at(self.state.closes + dice.choice([0, MINUTE])):
                due = scheduled(self.state, self.now)
                return due and self.event_of(due)
        if kind == "insert":
            return self._best(lambda: invent.any_of(m.Event))
        if kind == "ballot":  # only the site with the list of members has their codes
            code = dice.choice(STRANGERS if self.kind == "secret" else CODES)
            ballot = self.ballot(code, dice.choice(MARKS), dice.randbytes(16))
            return ballot and self.event_of(ballot)
        for _ in range(TRIES_MAX):  # what the rules allow, in the name of somebody else
            made = replace(invent.any_of(m.Command), expected_version=None, seen=self.state.changed)
            if (event := self.event_of(made)) is not None:
                return event
        return None

    def _confirm(self, request):
        if request.command_id in self.state.requests:
            other, seen = "Bob" if request.actor == "Ann" else "Ann", self.state.changed
            confirm = m.ConfirmAction(
                command_id=request.command_id, key=KEY, actor=other, seen=seen
            )
            if (event := self.event_of(confirm)) is not None:
                self.append(event)

    def _best(self, make, true=None):
        """Returns a made-up event. Mostly, the writer tries until the audit has no objection."""
        audit = Auditor(KEY)
        audit.state = self.state
        for _ in range(TRIES_MAX if self._own_dice.random() < 0.7 else 1):
            event = replace(self._signed(make()), version=self.state.version + 1)
            with suppress(*FAILURES):
                if event != true and not audit.problem(event):
                    break
        return event

    def _signed(self, event):
        """The writer can sign for its own community."""
        if (
            event.actor != self.writer
            or not hasattr(event, "step")
            or not hasattr(event, "signature")
        ):
            return event
        fields = msgspec.structs.astuple(event)[len(m.ElectionEvent.__struct_fields__) : -1]
        text = signed_text(KEY, event.kind, *fields)
        return replace(event, signature=signer(self.writer).sign(text))

    def _change_list(self, event):
        """The community of the writer reports a list with one content in place of another."""
        lists = self.sites[self.writer]._lists
        for this, found in lists.items() if event.actor == self.writer else ():
            copies = [found.contents[-1]] * self._own_dice.choice([1, 2])
            contents = sorted([*found.contents[1:], *copies])
            report = replace(found.report, parts=tuple(map(part_hash, parts_of(contents))))
            lists[this], event = open_job.Opened(report, contents), replace(event, report=report)
        self.append(self._signed(event))

    async def outcome(self):
        """Holds the vote. Returns what an honest site is ready to sign, or None."""
        real = open_job.contents_of

        def contents_of(step, private, envelopes):
            is_wrong = not len({*envelopes}) == len(envelopes) <= self.state.from_browsers
            if is_wrong and self.working != self.writer:
                self.leak = "a list shows single ballots"
            if self._is_early() and self.working != self.writer:
                self.leak = EARLY
            return real(step, private, envelopes)

        with self.running() as patch:
            patch.setattr(open_job, "contents_of", contents_of)
            try:
                await self.hold()
                made = await self.task(next(name for name in NAMES if name != self.writer))
            except (CountError, *FAILURES):  # with the latter, no copy can go on
                if not self.lies:
                    raise
                return None
        # Without the lot: the writer can steer it, as the documents say.
        ballots = made.basis.ballots, self.state.paper_totals
        return ballots, made.eligible, self.state.candidates, self.state.ties

    def named_ballots(self):
        choices = [*self.state.choices]
        cast = {voter: choices[number] for voter, number in self.state.cast.items()}
        return cast, self.state.judged, self.state.shares

    def verdict(self, result, honest, right):
        """Says who notices the lies, or which of the `HOLES` they have found."""
        if self.leak:
            return self.leak
        if result is None or result == right:
            return "no result" if result is None else "the same result"
        if self.state.definition != honest.state.definition:
            return "the page has other rules"
        if self.history() not in (None, honest.history()):
            return "the history differs"
        if any(self.link(code) != ballot for code, ballot in self.expected.items()):
            return "a link differs"
        if self.secrecy == "named" and self.named_ballots() != honest.named_ballots():
            return "limit: ballots that are not secret"
        is_alone = any({*self._pair(step)} == {self.writer, self.away} for step in STEPS)
        if is_alone and any(each.startswith("list") for each in self.told):
            return "limit: alone with a key"
        return "another result"


def verdicts(seed, tries):
    """Yields the verdict and the lies of so many tries with the vote of a seed."""
    dice = random.Random(f"lies {seed}")
    with asyncio.Runner() as runner:
        honest = Dishonest(seed, {})
        right = runner.run(honest.outcome())
        assert not honest.refused and not honest.leak
        numbers = {}
        for number, event in enumerate(honest.log, start=1):
            numbers.setdefault(event.kind, []).append(number)

        def lie():
            kind, at = dice.choice(LIES), dice.choice([*numbers])  # rare events as often as ballots
            at = "opening_reported" if kind == "list" and honest.kind == "secret" else at
            return dice.choice(numbers[at]), (kind, dice.random())

        for _ in range(tries):
            world = Dishonest(seed, dict(lie() for _ in range(dice.choice([1, 1, 2]))))
            yield world.verdict(runner.run(world.outcome()), honest, right), world.told


if __name__ == "__main__":
    first, votes, tries = map(int, sys.argv[1:])
    found = Counter()
    for seed in range(first, first + votes):
        for verdict, told in verdicts(seed, tries):
            found[verdict] += 1
            if verdict in HOLES:
                print(f"vote {seed}: {verdict}", *told, sep="\n  ")
    print(f"{found.total()} tries:", dict(found))
    sys.exit(any(found[hole] for hole in HOLES))
