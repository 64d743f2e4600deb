"""The rules of an election under any commands in any order, against a plain model."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from msgspec.msgpack import encode

from ballot.actors.plugins import Projections
from ballot.election.codes import new_code
from ballot.election.history import HISTORY, History
from ballot.election.messages import (
    ActionRequested,
    AddVoters,
    Ballot,
    BallotCasted,
    BallotInvalidated,
    CastBallot,
    ChangeOfficers,
    Choice,
    CloseElection,
    Command,
    ConfirmAction,
    CreateElection,
    DeclineAction,
    ElectionClosed,
    ElectionExtended,
    ElectionInvalidated,
    ElectionOpened,
    ElectionValidated,
    Event,
    ExtendElection,
    InvalidateBallot,
    InvalidateElection,
    MailsSent,
    Officer,
    OfficersChanged,
    OpenElection,
    Paper,
    Refused,
    RemoveVoters,
    RequestAdded,
    SendMails,
    ValidateBallot,
    ValidateElection,
    VotersAdded,
    VotersRemoved,
    credential_hash,
    roll_hash,
)
from ballot.election.officers import CLUSTER, REQUESTS_MAX, SCHEDULE
from ballot.election.projections import SUMMARY, Summary
from ballot.election.rules import ballots_counted, decide, evolve, recorded_actor
from ballot.election.state import Election
from tests.ballot.election.test_codes import CODES, hashed, vote
from tests.ballot.samples import AT, KEY, cast, command, decided, definition, opened, ranked

NAMES = st.text(max_size=3)
CHOICES = st.builds(
    Choice,
    st.sampled_from(["r", "a", "v", "x"]),
    st.lists(st.lists(NAMES | st.sampled_from("abc*"), max_size=4).map(tuple), max_size=4).map(
        tuple
    ),
)


@given(
    st.binary(max_size=17),
    st.text(max_size=300),
    NAMES,
    st.none() | st.integers(),
    st.builds(Ballot, NAMES, CHOICES, st.none() | NAMES),
)
def test_decide_never_raises(
    command_id: bytes, key: str, actor: str, expected: int | None, ballot: Ballot
) -> None:
    state = opened()
    before = encode(state)
    for own_key, own_id in ((key, command_id), (KEY, bytes(16))):
        each = CastBallot(
            command_id=own_id, key=own_key, actor=actor, expected_version=expected, ballot=ballot
        )
        outcome = decide(state, each, AT, bytes(16))
        assert isinstance(outcome, Refused) or len(outcome) == 1
    assert encode(state) == before


CREDENTIALS = st.sampled_from(["v1", "v2", "v3", "v4"])
RANKINGS = st.sampled_from(["", "a", "b", "a b", "c a b", "a - b", "ab c"])


class ElectionMachine(RuleBasedStateMachine):
    """Commands in any order, against a plain model; the log is folded anew at every step."""

    def __init__(self) -> None:
        super().__init__()
        self.state = Election()
        self.log: list[Event] = []
        self.box: dict[str, str] = {}
        self.valid: set[str] = set()
        self.invalid: set[str] = set()
        self.status = "absent"
        self.run(command(CreateElection, definition=definition()), "absent", "sealed")

    def run(self, each: Command, needs: str, becomes: str | None = None) -> bool:
        """Carry out a command; it is accepted exactly if the model is in a state it needs."""
        outcome = decided(self.state, each, AT + len(self.log))
        if isinstance(outcome, Refused):
            assert self.status not in needs.split()
            return False
        assert self.status in needs.split()
        (event,) = outcome
        assert (event.actor, event.command_id) == (each.actor, each.command_id)
        evolve(self.state, event)
        self.log.append(event)
        self.status = becomes or self.status
        return True

    @rule()
    def open(self) -> None:
        if self.run(command(OpenElection), "sealed voided", "open"):
            self.box, self.valid, self.invalid = {}, set(), set()

    @rule()
    def close(self) -> None:
        self.run(command(CloseElection), "open", "closed")

    @rule()
    def certify(self) -> None:
        self.run(command(ValidateElection), "closed", "certified")

    @rule()
    def void(self) -> None:
        self.run(command(InvalidateElection), "closed", "voided")

    @rule(credential=CREDENTIALS, ranking=RANKINGS)
    def vote(self, credential: str, ranking: str) -> None:
        fresh = credential not in self.box
        if self.run(cast(credential, ranking), "open" if fresh else "never"):
            self.box[credential] = ranking

    @rule(credential=CREDENTIALS, good=st.booleans())
    def judge(self, credential: str, good: bool) -> None:
        may = credential in self.box and credential not in self.valid | self.invalid
        kind = ValidateBallot if good else InvalidateBallot
        if self.run(command(kind, credential=credential), "closed" if may else "never"):
            (self.valid if good else self.invalid).add(credential)

    @invariant()
    def i1_i2_one_ballot_per_credential_and_round_while_open(self) -> None:
        is_open, voted = False, set[str]()
        for event in self.log:
            if event.kind == "election_opened":
                is_open, voted = True, set()
            elif event.kind == "election_closed":
                is_open = False
            elif isinstance(event, BallotCasted):
                assert is_open
                assert event.ballot.credential not in voted
                voted.add(event.ballot.credential)

    @invariant()
    def i4_i5_every_ballot_is_accounted_for(self) -> None:
        expected = Counter(ranked(r) for c, r in self.box.items() if c not in self.invalid)
        assert ballots_counted(self.state) == expected
        summary = Projections({SUMMARY: Summary})
        summary.apply(self.log)
        seen = summary.stats()
        assert (seen.status, seen.version) == (self.state.status, self.state.version)
        assert (seen.casted_ballots, seen.validated_ballots, seen.invalidated_ballots) == (
            len(self.box),
            len(self.valid),
            len(self.invalid),
        )
        assert not self.valid & self.invalid

    @invariant()
    def i8_i10_the_log_alone_makes_the_state(self) -> None:
        again = Election()
        for event in self.log:
            again = evolve(again, event)
        assert encode(again) == encode(self.state)
        assert [event.version for event in self.log] == list(range(1, len(self.log) + 1))
        assert len({(event.actor, event.command_id) for event in self.log}) == len(self.log)
        assert self.state.status == self.status


TestElectionMachine = ElectionMachine.TestCase


# --- with codes -----------------------------------------------------------------------------------

CODE = st.sampled_from(CODES)


class CodesMachine(RuleBasedStateMachine):
    """Commands in any order, with late repetitions, against a plain model: a box for each code."""

    def __init__(self) -> None:
        super().__init__()
        self.state = Election()
        self.log: list[Event] = []
        self.box: dict[str, tuple[bytes, str]] = {}
        self.valid: set[str] = set()
        self.gone: set[str] = set()
        self.sent: list[CastBallot] = []
        self.run(command(CreateElection, definition=definition(roll="codes")))

    def run(self, each: object) -> bool:
        outcome = decided(self.state, each)  # type: ignore[arg-type]
        if isinstance(outcome, Refused):
            return False
        (event,) = outcome
        evolve(self.state, event)
        self.log.append(event)
        return True

    @rule(codes=st.lists(CODE, max_size=3))
    def add(self, codes: list[str]) -> None:
        if self.run(command(AddVoters, credentials=tuple(map(hashed, codes)))):
            self.valid |= {*codes} - self.gone

    @rule(old=CODE, new=st.none() | CODE)
    def remove(self, old: str, new: str | None) -> None:
        replacements = () if new is None else (hashed(new),)
        each = command(RemoveVoters, credentials=(hashed(old),), replacements=replacements)
        if self.run(each):
            was_valid = old in self.valid
            self.valid.discard(old)
            self.gone.add(old)
            self.box.pop(old, None)
            if was_valid and new is not None and new not in self.gone:
                self.valid.add(new)

    @rule(code=CODE, choice=st.sampled_from("abc"), knows=st.booleans())
    def vote(self, code: str, choice: str, knows: bool) -> None:
        """The voter has seen the present ballot, or a page from before the first one."""
        present = self.box.get(code, (b"", ""))[0]
        self._cast(vote(code, choice, present if knows else b""))

    @rule(data=st.data())
    def repeat_late(self, data: st.DataObject) -> None:
        """An old request arrives again. The writer finds it in the log; here, rules judge it."""
        if self.sent:
            old = data.draw(st.sampled_from(self.sent))
            recorded = {event.command_id for event in self.log}
            if old.command_id not in recorded:
                self._cast(old)

    def _cast(self, each: CastBallot) -> None:
        self.sent.append(each)
        code = each.ballot.credential
        fits = each.replaces == self.box.get(code, (b"", ""))[0]
        accepted = self.run(each)
        assert accepted == (self.state.status == "open" and code in self.valid and fits)
        if accepted:
            self.box[code] = each.command_id, each.ballot.choice.marks[0][0]

    @rule(kind=st.sampled_from([OpenElection, CloseElection, ValidateElection, InvalidateElection]))
    def change(self, kind: type) -> None:
        self.run(command(kind))

    @invariant()
    def no_code_counts_twice(self) -> None:
        counted = Counter({c.marks[0][0]: n for c, n in ballots_counted(self.state).items()})
        assert counted == Counter(choice for _, choice in self.box.values())
        assert self.state.roll == {*map(hashed, self.valid)}
        summary = Summary()
        for event in self.log:
            getattr(summary, event.kind)(event)
        assert summary.value().casted_ballots == len(self.box)

    @invariant()
    def the_log_alone_makes_the_state(self) -> None:
        again = Election()
        for event in self.log:
            evolve(again, event)
        assert encode(again) == encode(self.state)


TestCodesMachine = CodesMachine.TestCase


# --- with officers -------------------------------------------------------------------------------

OFFICERS = {
    name: Officer(name, credential_hash(f"token of {name}")) for name in ("Ann", "Ben", "Cid")
}
NAME = st.sampled_from([*OFFICERS])
OFFICER = st.tuples(NAME, st.sampled_from([True, True, False]))
"""An officer, who may look again before acting."""
ROLL = CODES[:4]
BALLOTS = ("ballot_casted", "ballot_replaced")
NEEDS_TWO = (
    VotersAdded,
    VotersRemoved,
    ElectionOpened,
    ElectionClosed,
    ElectionExtended,
    ElectionValidated,
    ElectionInvalidated,
    BallotInvalidated,
    OfficersChanged,
)
STAY: dict[type, tuple[type, ...]] = {
    ElectionOpened: (ExtendElection, AddVoters, RemoveVoters, ChangeOfficers, SendMails),
    ElectionExtended: (OpenElection, AddVoters, RemoveVoters, ChangeOfficers, SendMails),
    OfficersChanged: (
        *(OpenElection, CloseElection, ExtendElection, ValidateElection, InvalidateElection),
        *(AddVoters, RemoveVoters, InvalidateBallot, SendMails),
    ),
    ElectionClosed: (ChangeOfficers, SendMails),
    ElectionValidated: (ChangeOfficers, SendMails),
    ElectionInvalidated: (ChangeOfficers, SendMails),
}
"""Requests that wait on after an event. Those for members depend on the codes."""
TEXTS = ("", "{result}", "https://vote.example/?{code} {link}", "{second link}")


def needs_two(event: Event) -> bool:
    """Whether no officer may cause this event alone, if there are others."""
    if isinstance(event, MailsSent):
        return any(f"{{{name}}}" in event.text for name in ("link", "second link", "code"))
    return isinstance(event, NEEDS_TWO)


class Page(msgspec.Struct):
    """What an officer has seen last: it can be old."""

    changed: int = 0
    requests: tuple[bytes, ...] = ()
    ballots: dict[str, bytes] = {}


class OfficersMachine(RuleBasedStateMachine):
    """Two of three officers act on pages that can be old, and their requests arrive again, late."""

    def __init__(self) -> None:
        super().__init__()
        self.state = Election()
        self.log: list[Event] = []
        self.answered: dict[tuple[str, bytes], Command] = {}
        self.sent: list[Command] = []
        self.pages = {name: Page() for name in OFFICERS}
        self.box: dict[str, tuple[bytes, str]] = {}
        """What each voter was told last: the id of the ballot, and the choice."""
        self.waiting: dict[bytes, Command] = {}
        """What officers have asked for."""
        hashes = [*map(hashed, ROLL)]
        paper = Paper("lake/board", (KEY,), len(hashes), roll_hash(hashes))
        what = msgspec.structs.replace(
            definition(roll="codes"), paper=paper, officers=(OFFICERS["Ann"], OFFICERS["Ben"])
        )
        self.send(command(CreateElection, actor="Ann", definition=what))
        self.send(command(AddVoters, actor="Ann", credentials=tuple(hashes)))

    def send(self, each: Command) -> bool:
        """Sends a command as a site does. The writer knows those that it has carried out."""
        self.sent.append(each)
        key = recorded_actor(self.state, each), each.command_id
        if key in self.answered:
            return self.answered[key] == each
        before, many = self.state.complete, len(self.state.officers) > 1
        outcome = decided(self.state, each, AT + len(self.log))
        if isinstance(outcome, Refused):
            return False
        (event,) = outcome
        if many and before and needs_two(event) and event.actor not in (SCHEDULE, CLUSTER):
            assert (
                self.waiting[event.command_id].actor != event.actor
            )  # KeyError: nobody asked for it
        if needs_two(event) and before and event.actor in OFFICERS:
            assert each.seen == max(old.version for old in self.log if old.kind not in BALLOTS)
        self.check_removals(event, self.waiting.get(event.command_id, each))
        evolve(self.state, event)
        self.log.append(event)
        self.answered[key] = each
        if isinstance(event, (ActionRequested, RequestAdded)):
            self.waiting[event.command_id] = each
        elif isinstance(event, MailsSent):
            self.waiting.pop(event.command_id, None)
        elif isinstance(event, NEEDS_TWO):
            ended = [id for id, asked in self.waiting.items() if self.ends(event, asked)]
            for id in ended:
                del self.waiting[id]
        return True

    def ends(self, event: Event, asked: Command) -> bool:
        """Whether a request ends with what somebody has carried out."""
        if not asked.lasting or event.command_id == asked.command_id:
            return True
        if len(self.state.officers) == 1 or asked.actor not in self.state.officers:
            return True
        if isinstance(event, (VotersAdded, VotersRemoved)):
            codes = {*event.credentials, *(event.added if isinstance(event, VotersRemoved) else ())}
            asked_for = {*getattr(asked, "credentials", ()), *getattr(asked, "replacements", ())}
            return bool(codes & asked_for)
        return not isinstance(asked, STAY[type(event)])

    def check_removals(self, event: Event, asked: Command) -> None:
        """Officers remove only ballots that the first of them knew of."""
        if isinstance(event, VotersRemoved) and isinstance(asked, RemoveVoters):
            known = dict(zip(asked.credentials, asked.ballots or (), strict=True))
            for code in event.credentials:
                ballot = self.box.pop(code.hex(), None)
                assert ballot is None or ballot[0] == known[code]

    def look(self, name: str) -> None:
        present = dict(self.state.present)
        self.pages[name] = Page(self.state.changed, tuple(self.state.requests), present)

    def page_of(self, officer: tuple[str, bool]) -> str:
        name, looks_again = officer
        if looks_again:
            self.look(name)
        return name

    def act(self, name: str, kind: type, **fields: Any) -> bool:
        """Sends a command. Every third officer has a site of an older version."""
        if name != "Cid":
            fields["lasting"] = True
        return self.send(command(kind, actor=name, seen=self.pages[name].changed, **fields))

    @rule(officer=OFFICER, kind=st.sampled_from([OpenElection, CloseElection, ValidateElection]))
    def change(self, officer: tuple[str, bool], kind: type) -> None:
        name = self.page_of(officer)
        self.act(name, kind)

    @rule(officer=OFFICER)
    def extend(self, officer: tuple[str, bool]) -> None:
        name = self.page_of(officer)
        self.act(name, ExtendElection, closes=AT + 3_600_000)

    @rule(officer=OFFICER, text=st.sampled_from(TEXTS))
    def send_mails(self, officer: tuple[str, bool], text: str) -> None:
        name = self.page_of(officer)
        self.act(name, SendMails, mail="reminder", members=3, text=text)

    @rule(officer=OFFICER, code=CODE)
    def add(self, officer: tuple[str, bool], code: str) -> None:
        name = self.page_of(officer)
        self.act(name, AddVoters, credentials=(hashed(code),))

    @rule(
        officer=OFFICER, codes=st.lists(st.sampled_from(ROLL), min_size=1, max_size=2, unique=True)
    )
    def replace_codes(self, officer: tuple[str, bool], codes: list[str]) -> None:
        name = self.page_of(officer)
        new = [hashed(new_code(bytes([len(self.log) % 250, n] * 5))) for n in range(len(codes))]
        seen = [self.pages[name].ballots.get(hashed(code).hex(), b"") for code in codes]
        old = tuple(map(hashed, codes))
        self.act(name, RemoveVoters, credentials=old, replacements=tuple(new), ballots=tuple(seen))

    @rule(officer=OFFICER, others=st.lists(NAME, min_size=1, unique=True))
    def change_officers(self, officer: tuple[str, bool], others: list[str]) -> None:
        name = self.page_of(officer)
        self.act(name, ChangeOfficers, officers=tuple(OFFICERS[each] for each in others))

    @rule(others=st.lists(NAME, min_size=1, unique=True))
    def replace_lost_links(self, others: list[str]) -> None:
        officers = tuple(OFFICERS[each] for each in others)
        assert self.send(command(ChangeOfficers, actor=CLUSTER, officers=officers))

    @rule(officer=OFFICER, data=st.data())
    def confirm(self, officer: tuple[str, bool], data: st.DataObject) -> None:
        name = self.page_of(officer)
        if requests := self.pages[name].requests:
            id = data.draw(st.sampled_from(requests))
            self.act(name, ConfirmAction, command_id=id)

    @rule(officer=OFFICER, data=st.data())
    def decline(self, officer: tuple[str, bool], data: st.DataObject) -> None:
        name = self.page_of(officer)
        if requests := self.pages[name].requests:
            id = data.draw(st.sampled_from(requests))
            if self.act(name, DeclineAction, request=id):
                self.waiting.pop(id, None)

    @rule(code=st.sampled_from(ROLL), choice=st.sampled_from("abc"))
    def vote(self, code: str, choice: str) -> None:
        who = hashed(code).hex()
        ballot = vote(code, choice, self.box.get(who, (b"", ""))[0])
        if self.send(ballot):
            self.box[who] = ballot.command_id, choice

    @rule(data=st.data())
    def repeat_late(self, data: st.DataObject) -> None:
        """Browsers, proxies and sites send old requests again. One that was refused may fit now."""
        old = data.draw(st.sampled_from(self.sent))
        if not isinstance(old, (CastBallot, DeclineAction)):
            self.send(old)

    @invariant()
    def the_same_requests_wait(self) -> None:
        assert {*self.state.requests} == {*self.waiting}
        history = History()
        for event in self.log:
            if (handle := getattr(history, event.kind, None)) is not None:
                handle(event)
        assert history._requests == self.state.requests

    @invariant()
    def what_waits_is_possible(self) -> None:
        """Unless a member has voted since then: no ballot ends a request."""
        for id, asked in self.state.requests.items():
            other = next(name for name in self.state.officers if name != asked.actor)
            confirmed = command(ConfirmAction, actor=other, seen=self.state.changed, command_id=id)
            outcome = decided(self.state, confirmed, AT + len(self.log))
            if isinstance(outcome, Refused):
                assert outcome.reason == "other_ballot" or not asked.lasting

    @invariant()
    def each_ballot_counts_that_its_voter_saw(self) -> None:
        if not any(isinstance(event, BallotInvalidated) for event in self.log):
            counted = Counter({c.marks[0][0]: n for c, n in ballots_counted(self.state).items()})
            assert counted == Counter(choice for _, choice in self.box.values())

    @invariant()
    def the_log_alone_makes_the_state(self) -> None:
        again, history = Election(), Projections({HISTORY: History})
        for event in self.log:
            evolve(again, event)
        assert encode(again) == encode(self.state)
        history.apply(self.log)
        assert history.value(HISTORY) and not history.stopped

    def teardown(self) -> None:
        """Whatever has happened: the officers who are left can end the election."""
        if self.state.status in ("certified", "voided"):
            return
        names = [*self.state.officers]
        self.look(names[0])
        if len(self.state.requests) == REQUESTS_MAX:
            assert self.act(names[0], DeclineAction, request=next(iter(self.state.requests)))
            self.look(names[0])
        self.act(names[0], InvalidateElection)
        if len(names) > 1:
            self.look(names[1])
            assert self.act(names[1], ConfirmAction, command_id=self.pages[names[1]].requests[-1])
        assert self.state.status == "voided"


TestOfficersMachine = OfficersMachine.TestCase
