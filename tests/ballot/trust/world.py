"""A whole vote in one process: members, officers, a writer, and the real code of four sites.

The script of a vote follows from a seed. Sites react to the log as the writer has made it.
"""

from __future__ import annotations

import random
import sqlite3
import time
import weakref
from collections import Counter
from contextlib import contextmanager
from functools import cache, lru_cache
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from msgspec import UNSET

from ballot.actors.plugins import Projections
from ballot.election import envelopes, opening
from ballot.election import messages as m
from ballot.election.codes import code_hash, new_code
from ballot.election.counting.tally import CountInputs, count
from ballot.election.envelopes import choice_of
from ballot.election.history import HISTORY, Change, History
from ballot.election.opening import ABSENT_MS, STEPS, keys_of
from ballot.election.paper_ballots import ON_PAPER
from ballot.election.projections import SUMMARY, Summary
from ballot.election.rules import ballots_counted, evolve, scheduled
from ballot.election.state import Election
from ballot.installation import COMMUNITIES
from ballot.report.history import history_lines
from ballot.requests import Projected
from ballot.web.audit import audited_log, own_clock
from ballot.web.audit.log_jobs import run_nearest
from ballot.web.audit.signatures import Signer
from ballot.web.base import jobs
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.in_job import JobEnded, JobError
from ballot.web.results import count_job
from ballot.web.results.counts import Counts
from ballot.web.secret import key_file, open_job, opener
from ballot.web.secret.key_file import TABLE, KeyFile
from otp.replication.messages import START, Record, batch, entry_after
from tests.ballot.samples import AT, KEY, decided
from tests.ballot.secret import NAMES, envelope, holders, seal, signer

CANDIDATES = ("a", "b", "c")
MARKS = (b"\1\0\0", b"\0\1\0", b"\0\0\1")
CODES = [new_code(bytes([number]) * 10) for number in range(1, 25)]
VOTERS, ABSENT, IN_HALL, NEW, STRANGERS = CODES[:7], CODES[7], CODES[8:13], CODES[13:20], CODES[20:]
AFTER_BOX = [new_code(bytes([number]) * 10) for number in range(101, 106)]
"""The new codes of `IN_HALL`, if their box is set aside."""
MINUTE = 60_000
ROUNDS_MAX = 20
hashed = cache(code_hash)
is_signed = lru_cache(maxsize=4096)(envelopes.is_signed)
"""Each job of each site checks all signatures of the log again, and the answers do not change."""


class KeysInMemory(KeyFile):
    """The key file of a site, without a disk."""

    def __init__(self, name):
        self.file = Path(name)
        self._db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._db.close)
        self._run(TABLE)


class World:
    """One vote with an honest writer. `kind` is secret, named or shares; else the seed says it."""

    def __init__(self, seed, kind=""):
        dice = self.dice = random.Random(seed)
        self.kind = kind or dice.choice(["secret", "secret", "secret", "named", "shares"])
        self.secrecy = "secret" if self.kind == "secret" else "named"
        self.officers = dice.choice([["Ann"], ["Ann", "Bob"], ["Ann", "Bob"]])
        self.writer = dice.choice(NAMES)
        self.away = dice.choice([""] * 6 + [*NAMES]) if self.kind == "secret" else ""
        self.in_hall = IN_HALL if self.kind != "shares" and dice.random() < 0.3 else []
        self.has_small_box = self.kind == "secret" and random.Random(f"box {seed}").random() < 0.5
        self.edition = random.Random(f"edition {seed}").choice([UNSET, 2])
        rules = m.Rules(tie="lot" if self.kind == "shares" else dice.choice(["lot", "officers"]))
        candidates = tuple(m.Candidate(id, id) for id in CANDIDATES)
        self.contest = m.Contest("q", "plurality", candidates, rules)
        self.has_totals = bool(self.in_hall) and random.Random(f"totals {seed}").random() < 0.5
        if self.has_totals:
            self.contest = msgspec.structs.replace(self.contest, max_choices=2)
        self.state, self.log, self.entries, self.now = Election(), [], [], AT
        self.shown = Projections({SUMMARY: Summary, HISTORY: History})
        self.expected = {}
        """What each member expects at the link: a ballot, none, or None if the code is removed."""
        self.refused, self.working = [], ""
        node = f"{self.writer}-A-1"
        self.placement = Record(1, node, tuple(f"{n}-A-1" for n in NAMES), "active", None, 1, "x")
        self.files = {name: KeysInMemory(name) for name in NAMES}
        self.known = {name: KnownElection(KEY, self.placement) for name in NAMES}
        self.sites = {name: self._site(name) for name in NAMES}

    # ------------------------------------------------------------ the writer

    def write(self, event):
        """Records the event of a command that the rules accept."""
        self.append(event)

    def append(self, event):
        """Adds an event to the log of all copies. If it raises, so would they."""
        event = msgspec.structs.replace(event, version=self.state.version + 1)
        evolve(self.state, event)
        self.shown.apply([event])
        self.log.append(event)
        last = self.entries[-1].id if self.entries else START
        self.entries.append(entry_after(last, 1, batch([msgspec.msgpack.encode(event)])))

    def event_of(self, command):
        """Returns what an honest writer records for a command, or None."""
        outcome = decided(self.state, command, self.now)
        if isinstance(outcome, m.Refused):
            return None
        mine = outcome[0].actor, command.command_id
        return None if any((e.actor, e.command_id) == mine for e in self.log) else outcome[0]

    async def command(self, command, timeout=0):
        self.now += 1_000
        if (event := self.event_of(command)) is None:
            self.refused.append(command)
            return m.Refused("bad_state", "refused")
        self.write(event)
        return m.Recorded(len(self.entries), 0, self.state.version)

    # ------------------------------------------------------------ the sites

    def _site(self, name):
        async def project(known, what, **_):
            return Projected(0, msgspec.to_builtins(self.state.opening, builtin_types=(bytes,)))

        reader = SimpleNamespace(community=name, folders=("nowhere",), project=project)
        reader.nearest = lambda record: sorted(record.members, key=lambda n: n[:2] != name)
        reader.known = lambda key: self.known[name]
        reader.installation = COMMUNITIES
        reader.remember = lambda known: None
        sites = dict.fromkeys(NAMES, "")
        site = opener.Opener(reader, Signer(name, signer(name)), self.files[name], sites)
        site._keys |= {holder.name: holder.key.hex() for holder in holders()}
        site._say = lambda key, text: None
        return site

    def reads(self, name):
        """Returns the election as a site knows it now."""
        known = self.known[name]
        known.definition, known.stats = self.state.definition, self.shown.stats()
        known.node = f"{name}-A-1"
        return known

    async def sites_work(self, away=""):
        """Lets the sites look at the vote until the log stays as it is."""
        for _ in range(ROUNDS_MAX if self.kind == "secret" and self.state.definition else 0):
            before = self.progress()
            for name in NAMES:
                if name != away:
                    await self.sites[name]._poll(self, self.reads(name))
            if self.progress() == before:
                return

    def progress(self):
        return len(self.log)

    def entries_on(self, node):
        return self.entries

    async def task(self, name, job=count_job.count_log, *arguments):
        """Returns the answer of a site to a job. Raises CountError."""
        return await run_nearest(self.sites[name]._reader, self.reads(name), job, *arguments)

    async def is_signed_by(self, name):
        """Returns whether a site signs the result now. Raises CountError."""
        site = self.sites[name]
        counts = Counts(site._reader, site._signer, opener=site)
        return bool((await counts.result(self.reads(name))).count.signature)

    @contextmanager
    def clock_at(self, at):
        """Gives the writer a wrong time for a moment."""
        really = self.now
        self.now = at
        try:
            yield
        finally:
            self.now = really

    @contextmanager
    def running(self):
        """Connects the sites with this log and this clock, in place of sockets and processes."""

        async def read_log(copy, add):
            for entry in self.entries_on(copy.node):
                add(entry)

        async def run(job, copy, *arguments, kind):
            self.working = copy.community
            try:
                return await job(copy, *arguments)
            except JobError:
                raise
            except Exception as error:
                raise JobEnded(repr(error)) from error

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(jobs, "run", run)
            patch.setattr(envelopes, "is_signed", is_signed)
            patch.setattr(opening, "is_signed", is_signed)
            patch.setattr(audited_log, "_read_log", read_log)
            patch.setattr(count_job, "_pages", lambda *_: count_job.ResultPages("", (), "", None))
            patch.setattr(open_job, "KeyFile", lambda path: self.files[path.name])
            clock = SimpleNamespace(time=lambda: self.now / 1000, monotonic=time.monotonic)
            patch.setattr(key_file, "time", clock)
            patch.setattr(own_clock, "time", clock)
            patch.setattr(opener, "time", clock)
            patch.setattr(opener, "AGAIN_SECONDS", 0)
            patch.setattr(opener, "PARTNER_SECONDS", 0)
            try:
                yield patch
            finally:
                for file in self.files.values():
                    file.close()

    # ------------------------------------------------------------ officers and members

    def hashes(self, *codes):
        return tuple(hashed(code, self.secrecy) for code in codes)

    def link(self, code):
        """Returns what the link of a member shows."""
        (voter,) = self.hashes(code)
        return self.state.present.get(voter.hex(), b"") if voter in self.state.roll else None

    async def officer(self, kind, **fields):
        """Ann does something, and Bob agrees if it needs two."""
        id, lasting = self.dice.randbytes(16), self.dice.choice([True, UNSET])
        common = {"command_id": id, "key": KEY}
        await self.command(
            kind(**common, actor="Ann", seen=self.state.changed, lasting=lasting, **fields)
        )
        if id in self.state.requests:
            await self.command(m.ConfirmAction(**common, actor="Bob", seen=self.state.changed))

    def ballot(self, code, marks, id):
        """Returns the command of a browser, or None if the site takes no ballots."""
        replaces = self.link(code) or b""
        if self.secrecy == "named":
            ballot = m.Ballot(code, choice_of(self.contest, marks))
            return m.CastBallot(command_id=id, key=KEY, actor="v", ballot=ballot, replaces=replaces)
        name = next(each for each in NAMES if each != self.writer)
        if self.state.opening is None or self.sites[name].refusal(self.reads(name)):
            return None
        keys = keys_of(KEY, self.state.definition, self.state.opening)
        return (
            envelope(code, seal(keys, code, marks), replaces) if len(keys) == len(STEPS) else None
        )

    async def cast(self, code):
        ballot = self.ballot(code, self.dice.choice(MARKS), self.dice.randbytes(16))
        self.expected[code] = b"a ballot" if ballot is None else ballot.command_id
        if ballot is not None:
            await self.command(ballot)

    async def seal(self, **changes):
        everybody = [*VOTERS, ABSENT, *self.in_hall]
        self.expected, codes = dict.fromkeys(everybody, b""), self.hashes(*everybody)
        entries = [m.with_share(code, m.VOTE) for code in codes] if self.shares(1) else codes
        definition = m.Definition(
            *("Chair", self.contest, self.secrecy, "shares" if self.shares(1) else "codes"),
            closes=AT + 60 * MINUTE,
            paper=m.Paper(KEY, (KEY,), len(codes), m.roll_hash(entries)),
            officers=tuple(m.Officer(name, m.credential_hash(name)) for name in self.officers),
            holders=holders() if self.kind == "secret" else UNSET,
            paper_totals=self.has_totals or UNSET,
            small_box="set-aside" if self.kind == "secret" else UNSET,
            edition=self.edition,
        )
        if self.kind == "shares":  # any one kind, so that logs with both limits are audited
            changes = {"about": "x" * 2_001, "long_about": True, **changes}
        definition = msgspec.structs.replace(definition, **changes)
        await self.officer(m.CreateElection, definition=definition)
        await self.officer(m.AddVoters, credentials=codes, shares=self.shares(len(codes)))

    def shares(self, number):
        return (m.VOTE,) * number if self.kind == "shares" else UNSET

    async def open(self):
        await self.sites_work()
        await self.officer(m.OpenElection)
        if self.in_hall:
            await self.officer(m.GiveSlips, credentials=self.hashes(*self.in_hall))
            self.expected |= dict.fromkeys(self.in_hall, ON_PAPER)
        for code in VOTERS:
            await self.cast(code)

    async def change_things(self):
        """What happens while members vote. At least five of their ballots stay."""
        dice, voters, new = self.dice, [*VOTERS], [*NEW]
        things = ["again", "again", "add", "remove", "new link", "later", "name", "mail", "backup"]
        for thing in dice.sample(things, 4):
            if thing == "again":
                await self.cast(dice.choice(voters))
            elif thing == "add":
                codes = self.hashes(new[-1])
                await self.officer(m.AddVoters, credentials=codes, shares=self.shares(1))
                await self.cast(new.pop())
            elif thing in ("remove", "new link"):
                old, more = voters.pop(), [new.pop()] if thing == "new link" else []
                await self.officer(
                    m.RemoveVoters,
                    credentials=self.hashes(old),
                    replacements=self.hashes(*more),
                    ballots=(self.link(old) or b"",),
                )
                self.expected[old] = None
                for code in more:
                    await self.cast(code)
            elif thing == "later":
                await self.officer(m.ExtendElection, closes=AT + 90 * MINUTE, reason="storm")
            elif thing == "name":
                await self.officer(m.CorrectName, candidate="a", name="Ada")
            elif thing == "mail":
                await self.officer(m.SendMails, mail="reminder", members=3, text="{link}")
            else:
                await self.officer(m.ReportDownload, members=8, locked=True)

    async def set_box_aside(self):
        await self.officer(
            m.SetBoxAside,
            credentials=self.hashes(*self.in_hall),
            replacements=self.hashes(*AFTER_BOX),
            box=4,
            closes=AT + 95 * MINUTE,
        )
        self.expected |= dict.fromkeys(self.in_hall)
        self.in_hall = []
        for code in AFTER_BOX:
            await self.cast(code)

    async def close(self):
        box = Counter(choice_of(self.contest, self.dice.choice(MARKS)) for _ in self.in_hall)
        if box and self.has_totals:
            size = box.total()
            totals = m.Totals(size, (("a", size - 1), ("b", 2), ("c", 1)))
            await self.officer(m.CountSlips, ballots=(), totals=totals, box=size, given=size)
        elif box:
            ballots = tuple((number, choice) for choice, number in box.items())
            await self.officer(m.CountSlips, ballots=ballots, box=box.total(), given=box.total())
        elif self.dice.random() < 0.5:
            await self.officer(m.CloseElection)
        self.now = max(self.now, AT + 100 * MINUTE)
        if (due := scheduled(self.state, self.now)) is not None:
            await self.command(due)

    async def open_envelopes(self):
        await self.sites_work(self.away)
        if self.away:
            self.now += ABSENT_MS
            await self.officer(m.SkipCommunity, community=self.away)
            await self.sites_work(self.away)

    async def hold(self):
        """Holds the whole vote."""
        await self.seal()
        await self.open()
        await self.change_things()
        if self.in_hall and self.has_small_box:
            await self.set_box_aside()
        await self.close()
        await self.open_envelopes()
        if self.kind == "named" and self.dice.random() < 0.3:
            kind = self.dice.choice([m.ValidateBallot, m.InvalidateBallot])
            await self.officer(kind, credential=self.hashes(VOTERS[0])[0].hex())
        await self.decide_tie()
        if self.dice.random() < 0.3:
            await self.officer(m.ValidateElection)

    async def decide_tie(self):
        dice, state = random.Random(self.dice.random()), self.state
        if state.status == "closed" and self.contest.rules.tie == "officers":
            result = count(
                state.definition, ballots_counted(state), CountInputs(changes=state.candidates)
            )
            if result.undecided:
                tied = result.undecided.candidates
                decision = m.TieDecision(tied, (dice.choice(tied),), "by lot")
                await self.officer(m.DecideTie, decision=decision)

    def history(self):
        """Returns the sentences that everybody reads, None if the page says that it has none."""
        if HISTORY in self.shown.stopped:
            return None
        changes = msgspec.convert(self.shown.value(HISTORY), list[Change])
        return sorted(line.text for line in history_lines(changes, "UTC"))
