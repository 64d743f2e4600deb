"""Random meetings: two questions, members with phones and on paper, two desks, and late messages.

Nobody is counted twice, no confirmed ballot and no ballot on paper is lost, and officers always
reach an end.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from functools import lru_cache, partial

import pytest

from ballot.election import paper_ballots
from ballot.election.codes import code_hashes, new_code, normal_code
from ballot.election.envelopes import ballot_id, ballot_text, envelope_bytes, voter_hash, voter_key
from ballot.election.messages import (
    AddVoters,
    Ballot,
    BallotCasted,
    BallotReplaced,
    CastBallot,
    CastEnvelope,
    CloseElection,
    ConfirmAction,
    CountSlips,
    CreateElection,
    DeclineAction,
    ElectionOpened,
    EnvelopeCasted,
    ExtendElection,
    GiveSlips,
    InvalidateElection,
    Officer,
    Paper,
    Refused,
    RemoveVoters,
    VotersRemoved,
    WithdrawCandidate,
    credential_hash,
    roll_hash,
)
from ballot.election.opening import STEPS
from ballot.election.rules import ballots_counted, evolve, recorded_actor, scheduled
from ballot.election.state import Election
from ballot.election.validation import SECRET_BALLOTS_MIN
from tests.ballot.samples import AT, chosen, decided, definition
from tests.ballot.secret import holders

KEYS = ("lake/board-1", "lake/board-2")
OFFICERS = ("Ann", "Ben")
HOUR = 3_600_000
TRIES_MAX = 12
"""Steps of officers at the end of an evening."""
hashes_of = lru_cache(maxsize=1024)(code_hashes)
"""The site looks at the same codes again and again, and a secret code needs a key pair."""


class Writer:
    """One question. It answers a repeated command as the first time, and follows the schedule."""

    def __init__(self, meeting):
        self.meeting, self.state, self.done = meeting, Election(), set()

    def follow_schedule(self):
        while (due := scheduled(self.state, self.meeting.now)) is not None:
            self.carry_out(due)

    def carry_out(self, command):
        outcome = decided(self.state, command, self.meeting.now)
        if isinstance(outcome, Refused):
            return outcome
        evolve(self.state, outcome[0])
        self.meeting.happened(self.state.key, outcome[0])
        return None

    def ask(self, command):
        """Returns the refusal, or the ballot of this sender that counts now."""
        self.follow_schedule()
        sender = recorded_actor(self.state, command)
        if (sender, command.command_id) not in self.done:
            if (refused := self.carry_out(command)) is not None:
                return refused
            self.done.add((sender, command.command_id))
            self.follow_schedule()
        return self.state.present.get(sender, b"")


class Member:
    """Has a code, ballot papers in hand, and those that this person has put into the box."""

    def __init__(self, code):
        self.code, self.codes, self.offers = code, [code], []
        self.in_hand, self.in_box = 0, []
        self.told = {}
        """The ballot of which this member was told that it counts, by question."""


class Message:
    """Goes to each question, until all have answered. Answers get lost, and messages come late.

    `hears` gets each answer, and `then` all of them.
    """

    def __init__(self, commands, then=lambda answers: None, hears=lambda key, answer: None):
        self.commands, self.hears, self.answers = commands, hears, {}
        self.then = then

    def arrive(self, meeting):
        """Returns whether nothing is left to do."""
        left = [key for key in self.commands if key not in self.answers] or [*self.commands]
        for key in meeting.random.sample(left, meeting.random.randint(1, len(left))):
            answer = meeting.writers[key].ask(self.commands[key])
            if meeting.random.random() < 0.85:
                self.answers[key] = answer
                self.hears(key, answer)
        if len(self.answers) < len(self.commands):
            return False
        then, self.then = self.then, lambda answers: None  # a repetition changes nothing
        then(self.answers)
        return True


class Meeting:
    """The hall. Its methods are what members and officers do, with what their pages show."""

    def __init__(self, seed, *, secret):
        self.random, self.now, self.secret = random.Random(seed), AT, secret
        self.officers = OFFICERS[: 1 + seed % 2]
        self.serial, self.messages = 0, []
        self.members = [Member(self.new_code()) for _ in range(14 if secret else 4)]
        self.secrecy = "secret" if secret else "named"
        hashes = self.hashes([member.code for member in self.members])
        paper = Paper("lake/board", KEYS, len(hashes), roll_hash(hashes))
        officers = tuple(Officer(name, credential_hash(name)) for name in self.officers)
        more = {"secrecy": "secret", "holders": holders()} if secret else {}
        contest = definition("plurality", roll="codes")
        what = replaced(contest, paper=paper, officers=officers, closes=AT + HOUR, **more)
        self.writers = {key: Writer(self) for key in KEYS}
        for key, writer in self.writers.items():
            for kind, fields in (
                (CreateElection, {"definition": what}),
                (AddVoters, {"credentials": hashes}),
            ):
                assert writer.ask(self.command(kind, key, **fields)) == b""
            if writer.state.opening is not None:  # the communities have made their keys
                for step in STEPS:
                    writer.state.opening.step(step).confirmed = b"signature"
            version = writer.state.version + 1
            evolve(writer.state, ElectionOpened(version, AT, bytes(16), "schedule", b"", 1))

    # ------------------------------------------------------------ small things

    def new_id(self):
        self.serial += 1
        return self.serial.to_bytes(16, "big")

    def new_code(self):
        return new_code(self.random.getrandbits(80).to_bytes(10, "big"))

    def hashes(self, codes):
        return hashes_of(tuple(codes), self.secrecy)

    def hash(self, code):
        return self.hashes([code])[0].hex()

    def command(self, kind, key, actor="Ann", **fields):
        id = fields.pop("command_id", None) or self.new_id()
        seen = fields.pop("seen", self.writers[key].state.changed or 1)
        return kind(command_id=id, key=key, actor=actor, seen=seen, lasting=True, **fields)

    def states(self):
        return [writer.state for writer in self.writers.values()]

    def happened(self, key, event):
        """Officers have removed a ballot that they knew of, and its voter gets a mail."""
        state = self.writers[key].state
        if isinstance(event, (BallotCasted, BallotReplaced, EnvelopeCasted)):
            assert not 0 < state.closes <= event.at, "a ballot after the closing time"
        if isinstance(event, VotersRemoved):
            gone = {code.hex() for code in event.credentials}
            for member in self.members:
                if gone & {*map(self.hash, member.codes)}:
                    member.told.pop(key, None)

    def is_open(self):
        return all(state.status == "open" for state in self.states())

    def papers(self):
        return [paper for member in self.members for paper in member.in_box]

    def marked(self, member):
        """Returns what the open questions have for a member: they can differ for some time."""
        open_ = [state for state in self.states() if state.status == "open"]
        return {
            state.present.get(self.hash(member.code)) == paper_ballots.ON_PAPER for state in open_
        }

    def is_known(self, code):
        return any(self.hashes([code])[0] in state.roll for state in self.states())

    # ------------------------------------------------------------ members

    def votes(self, member):
        """A member opens the page, chooses, and sends the ballot at some time."""
        choice = {key: chosen("v", self.random.choice("abc")) for key in KEYS}
        code, hashed = member.code, self.hash(member.code)
        present = {key: self.writers[key].state.present.get(hashed, b"") for key in KEYS}
        if paper_ballots.ON_PAPER in present.values():
            return  # the page says so
        make = self.envelope if self.secret else self.ballot
        commands = {key: make(key, code, choice[key], present[key]) for key in KEYS}

        def hears(key, answer):
            if answer == commands[key].command_id:
                member.told[key] = answer

        self.messages.append(Message(commands, hears=hears))

    def ballot(self, key, code, choice, replaces):
        more = {"replaces": replaces} if replaces else {}
        ballot = Ballot(code, choice)
        return CastBallot(command_id=self.new_id(), key=key, actor="voter", ballot=ballot, **more)

    def envelope(self, key, code, choice, replaces):
        contest = self.writers[key].state.definition.contest
        content = self.random.randbytes(envelope_bytes(contest))
        voter, id = voter_key(normal_code(code)), ballot_id(content)
        public = voter.public_key().public_bytes_raw()
        assert voter_hash(public).hex() == self.hash(code)
        return CastEnvelope(
            command_id=id,
            key=key,
            actor="voter",
            envelope=content,
            voter=public,
            signature=voter.sign(ballot_text(key, replaces, id)),
            replaces=replaces,
        )

    def puts_into_box(self, member):
        if member.in_hand and self.is_open():
            member.in_hand -= 1
            member.in_box.append({key: chosen("v", self.random.choice("abc")) for key in KEYS})

    # ------------------------------------------------------------ officers

    def clicks(
        self, officer, kind, of=lambda key: {}, then=lambda answers: None, keys=KEYS, id=None
    ):
        """Sends one command to several questions, with what the page showed of them."""
        id = id or self.new_id()
        commands = {key: self.command(kind, key, officer, command_id=id, **of(key)) for key in keys}
        self.messages.append(Message(commands, then))

    def marks(self, officer, member):
        """A desk hands out a ballot paper if all questions say that this member votes on paper."""
        if not self.is_open():
            return
        code = self.hashes([member.code])

        def hand_out(answers):
            refused = any(isinstance(answer, Refused) for answer in answers.values())
            is_marked = self.marked(member) == {True}
            member.in_hand += is_marked and not refused and self.is_open()

        self.clicks(officer, GiveSlips, lambda key: {"credentials": code}, hand_out)

    def gives_new_link(self, officer, member):
        """Takes the ballot paper back. Each member has one change at a time."""
        code = self.hashes([member.code])
        waits = [r for s in self.states() for r in s.requests.values()]
        waits += [each for message in self.messages for each in message.commands.values()]
        changes = [each for each in waits if isinstance(each, (RemoveVoters, GiveSlips))]
        if member.in_box or any(each.credentials == code for each in changes):
            return
        member.in_hand = 0
        new = next(filter(self.is_known, member.offers), None) or self.new_code()
        member.offers.append(new)
        member.codes.append(new)
        seen = {k: self.writers[k].state.present.get(code[0].hex(), b"") for k in KEYS}
        more = {"credentials": code, "replacements": self.hashes([new])}
        open_ = [key for key in KEYS if self.writers[key].state.status == "open"]
        of = lambda key: {**more, "ballots": (seen[key],)}  # noqa: E731
        if open_:
            self.clicks(officer, RemoveVoters, of, keys=open_)

    def look(self):
        """Members get the mail with a new code as soon as all open questions know it."""
        rolls = [state.roll for state in self.states() if state.status == "open"]
        for member in self.members:
            for code in member.offers:
                if self.is_known(code) and all(self.hashes([code])[0] in roll for roll in rolls):
                    member.code, member.offers = code, []

    def counts(self, officer):
        """All desks have finished. Officers open the box, and enter what is in it.

        Some members keep their papers. Sometimes, a paper is typed twice.
        """
        missing = [
            key for key in KEYS if paper_ballots.are_missing(self.writers[key].state.paper_ballots)
        ]
        missing = [key for key in missing if self.writers[key].state.status == "open"]
        sent = [each for message in self.messages for each in message.commands.values()]
        if not missing or any(isinstance(each, GiveSlips) for each in sent):
            return
        if half := [each for each in self.members if len(self.marked(each)) > 1]:
            self.gives_new_link(officer, half[0])
            return
        for member in self.members:
            member.in_hand = 0
        papers = self.papers()
        again = papers[: self.random.random() < 0.2]

        def content(key):
            numbers = Counter(paper[key] for paper in [*papers, *again])
            ballots = tuple((number, choice) for choice, number in numbers.items())
            given = self.writers[key].state.paper_ballots.given
            return {"ballots": ballots, "box": len(papers), "given": given}

        self.clicks(officer, CountSlips, content, keys=missing)

    def waiting(self, officer):
        return {id: r for s in self.states() for id, r in s.requests.items() if r.actor != officer}

    def agrees(self, officer):
        if waiting := self.waiting(officer):
            id = self.random.choice(sorted(waiting))
            keys = [key for key in KEYS if id in self.writers[key].state.requests]
            self.clicks(officer, ConfirmAction, keys=keys, id=id)

    def step(self):
        self.look()
        member, officer = self.random.choice(self.members), self.random.choice(self.officers)
        wants = self.random.choice("abc")
        now = self.now + self.random.choice((HOUR // 60, HOUR // 4))
        deeds: list[tuple[int, Callable[[], object]]] = [
            (20, partial(self.votes, member)),
            (20, partial(self.marks, officer, member)),
            (20, partial(self.puts_into_box, member)),
            (5, partial(self.gives_new_link, officer, member)),
            (3, partial(self.counts, officer)),
            (10, partial(self.agrees, officer)),
            (1, partial(self.clicks, officer, CloseElection)),
            (1, partial(self.clicks, officer, WithdrawCandidate, lambda key: {"candidate": wants})),
            (1, partial(self.clicks, officer, ExtendElection, lambda key: {"closes": now + HOUR})),
            (4, partial(setattr, self, "now", now)),
            (35, self.something_arrives),
        ]
        weights, choices = zip(*deeds, strict=True)
        self.random.choices(choices, weights)[0]()

    def something_arrives(self):
        if self.messages:
            message = self.messages.pop(self.random.randrange(len(self.messages)))
            if not message.arrive(self) or self.random.random() < 0.1:
                self.messages.append(message)

    # ------------------------------------------------------------ the end

    def everything_arrives(self):
        while self.messages:
            message = self.messages.pop(0)
            if not message.arrive(self):
                self.messages.append(message)

    def does(self, kind, *args, **fields):
        """Officers do something together."""
        kind(*args, **fields)
        self.everything_arrives()
        for officer in self.officers:
            for id in sorted(self.waiting(officer)):
                keys = [key for key in KEYS if id in self.writers[key].state.requests]
                self.clicks(officer, ConfirmAction, keys=keys, id=id)
                self.everything_arrives()
        self.look()

    def declines_all(self):
        for key, writer in self.writers.items():
            for id in [*writer.state.requests]:
                assert writer.ask(self.command(DeclineAction, key, request=id)) == b""

    def has_ended(self):
        for writer in self.writers.values():
            writer.follow_schedule()
        return all(state.status not in ("sealed", "open") for state in self.states())

    def finish(self):
        """Officers do what their page says, until each question has a result or is void."""
        self.everything_arrives()
        self.declines_all()
        self.look()
        for number in range(TRIES_MAX):
            self.now = max(self.now, *(state.closes for state in self.states())) + 1
            if self.has_ended():
                return
            half = [m for m in self.members if any(map(self.is_known, m.offers))]
            for member in () if half else self.members:
                self.puts_into_box(member)
            if half and not half[0].in_box:
                self.does(self.gives_new_link, "Ann", half[0])
            elif kind := self.needed():
                self.asks_for_more(kind, number)
            else:
                self.does(self.counts, "Ann")
        raise AssertionError(
            f"stuck: {[(s.status, s.paper_ballots, s.requests) for s in self.states()]}"
        )

    def needed(self):
        """Returns of which kind a secret vote needs more ballots, as the officers' page says."""
        in_box = len(self.papers())
        waiting = [state for state in self.states() if state.status == "open" and self.secret]
        found = [paper_ballots.needed(in_box, state.from_browsers) for state in waiting]
        return next(filter(None, found), None)

    def asks_for_more(self, kind, number):
        """Officers change the closing time, and more members vote, or they declare it void."""
        keys = [key for key in KEYS if self.writers[key].state.status == "open"]
        if number > TRIES_MAX // 2:
            self.does(self.clicks, "Ann", InvalidateElection, keys=keys)
            return
        closes = {"closes": self.now + HOUR}
        self.does(self.clicks, "Ann", ExtendElection, lambda key: closes, keys=keys)
        for member in self.members:
            if kind == "slips":
                self.marks("Ann", member)
            elif not member.in_hand and not member.in_box:
                self.votes(member)
        self.everything_arrives()

    def check(self):
        in_box = self.papers()
        for key, writer in self.writers.items():
            state = writer.state
            if state.status == "voided":
                continue
            for member in self.members:
                present = {state.present.get(self.hash(code), b"") for code in member.codes}
                from_browser = present - {b"", paper_ballots.ON_PAPER}
                assert len(from_browser) + len(member.in_box) <= 1, "counted twice"
                if key in member.told and not member.in_box:
                    assert present & {member.told[key]} or from_browser, "lost a ballot"
            if self.secret:
                assert state.paper_ballots.counted == (
                    len(in_box) if state.paper_ballots.counted_at else 0
                )
                for number in (state.paper_ballots.counted, state.from_browsers):
                    # Without paper, the communities refuse to open few envelopes.
                    assert not state.paper_ballots.counted or not 0 < number < SECRET_BALLOTS_MIN
            else:
                counted = Counter(ballots_counted(state))
                for number in state.cast.values():
                    counted[[*state.choices][number]] -= 1
                assert +counted == Counter(paper[key] for paper in in_box), "wrong ballots on paper"


def replaced(what, **changed):
    from msgspec.structs import replace

    return replace(what, **changed)


def hold(seed, *, secret):
    meeting = Meeting(seed, secret=secret)
    for _ in range(meeting.random.randint(10, 300 if secret else 120)):
        meeting.step()
    meeting.finish()
    meeting.check()
    return meeting


@pytest.mark.parametrize(
    ("meetings", "secret"),
    [
        (200, False),
        (25, True),
        pytest.param(5_000, False, marks=[pytest.mark.long, pytest.mark.very_long]),
        pytest.param(150, True, marks=pytest.mark.long),
    ],
)
def test_a_meeting_in_any_order(meetings, secret):
    for seed in range(meetings):
        hold(seed, secret=secret)
