"""Who gets a mail after voting, and when a vote has ended; with writers that answer as told."""

from __future__ import annotations

import asyncio
from contextlib import closing, nullcontext

import pytest
from msgspec.structs import replace

from ballot.election.codes import code_hash
from ballot.election.messages import UNCHANGED, CandidateChanges, NewName, Refused
from ballot.election.paper_ballots import ON_PAPER
from ballot.office import actions
from ballot.office.background import VoteWatcher, run_office
from ballot.office.database import NewOwner, OfficeStore, Proxy
from ballot.office.draft.form import DraftForm
from ballot.office.loops import Loops
from ballot.office.mail.mail_texts import TEMPLATES, filled, new_mails
from ballot.office.mail.mailings import begin, mailing_of
from ballot.office.mail.smtp import MailSender, _is_outdated
from ballot.requests import OfficeStatus
from tests.ballot.office.mails import (
    KEY,
    SITES,
    START,
    Inbox,
    member,
    sample_vote,
    serving,
    store_with,
)

BOTH = ("lake/board-1", "lake/board-2")


class Writers:
    """`box` has the codes with a ballot, and `status` the status, by question."""

    def __init__(self, *questions):
        self.box = {question: set() for question in questions}
        self.status = dict.fromkeys(questions, "open")
        self.id, self.on_paper = b"first", set()  # the id is that of all ballots
        self.revoked, self.invalid = set(), set()
        self.mailings, self.closes, self.candidates = (), START + 5, UNCHANGED

    async def office(self, key, codes, *, timeout):
        if key not in self.box:
            return Refused("no_such_election", "there is no such election")
        voted = {code_hash(code) for code in self.box[key]}
        on_paper = {code_hash(code) for code in self.on_paper}
        ballots = tuple(
            ON_PAPER if code in on_paper else self.id if code in voted else b"" for code in codes
        )
        revoked = {code_hash(code) for code in self.revoked}
        ballots = tuple(None if c in revoked else b for c, b in zip(codes, ballots, strict=True))
        fields = (self.status[key], 0, True, self.closes, (), (), ballots, self.mailings)
        candidates = self.candidates if key == BOTH[0] else UNCHANGED
        return OfficeStatus(*fields, candidates, invalid=tuple(map(code_hash, self.invalid)))

    def vote(self, who, *questions):
        for question in questions or self.box:
            self.box[question].add(who.code)


@pytest.fixture
def paper(tmp_path):
    """A store with two members and two questions, and the writers."""
    store = store_with(tmp_path, member(1), member(2))
    (sealed,) = sample_vote().sealed.values()
    store.save(sample_vote(sealed=dict.fromkeys(BOTH, sealed)))
    return store, Writers(*BOTH)


def look(store, writers, now=START):
    """Looks once. Returns who got a receipt until now."""
    asyncio.run(VoteWatcher(store, SITES[0]).poll_all(writers, now))
    return [mail.member for mail in store.mails(KEY) if mail.kind == "receipt"]


def test_each_member_gets_one_mail_after_voting(paper, monkeypatch):
    monkeypatch.setattr(actions, "CODES_MAX", 1)  # the codes of two members need two requests
    store, writers = paper
    ann, ben = store.members(KEY)
    assert look(store, writers) == []
    writers.vote(ben)
    assert look(store, writers) == look(store, writers, START + 1) == [2]
    assert [each.voted_at for each in store.members(KEY)] == [0, START]
    (mail,) = store.mails(KEY)
    text = filled(mail, store.vote(KEY), [ben], SITES).text
    assert "is in the box" in text and "please tell us: board@lake.example" in text
    assert ben.code not in text
    store.save_members(KEY, [replace(store.members(KEY)[1], code=member(9).code)])
    assert look(store, writers) == [2] and store.members(KEY)[1].voted_at == 0
    writers.vote(member(9))
    writers.vote(ann)
    assert look(store, writers) == [2, 1, 2]


def test_who_votes_on_paper_is_told_so_once_also_after_a_recovery(paper):
    """The cluster has lost the mark, and the member needs no reminder."""
    store, writers = paper
    store.save(replace(store.vote(KEY), paper=DraftForm(reminders="1")))
    store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    writers.closes = START + 7_200_000
    writers.on_paper = {member(1).code}
    assert look(store, writers) == []
    (mail,) = (mail for mail in store.mails(KEY) if mail.kind == "on paper")
    assert mail.member == 1 and "you are voting on paper" in mail.text
    writers.on_paper = set()
    assert look(store, writers, START + 3_700_000) == []
    told = [(mail.kind, mail.member) for mail in store.mails(KEY)]
    assert ("reminder", 2) in told and ("reminder", 1) not in told
    assert told.count(("on paper", 1)) == 1


def test_a_replaced_ballot_gets_a_mail_and_many_get_one_in_a_while(paper):
    store, writers = paper
    writers.vote(member(1))
    look(store, writers)

    def told(seconds, id):
        writers.id = id
        look(store, writers, START + 1000 * seconds)
        return sum(mail.kind == "replaced" for mail in store.mails(KEY))

    assert [told(400, b"first"), told(401, b"second"), told(402, b"second")] == [0, 1, 1]
    assert [told(403, b"third"), told(500, b"fourth"), told(800, b"fourth")] == [1, 1, 2]
    (mail,) = {mail.text for mail in store.mails(KEY) if mail.kind == "replaced"}
    assert "been replaced" in mail and "please tell us: {contact}" in mail


def corrections(store):
    """Returns the address and the text of each email that corrects a receipt, and would be sent."""
    vote, members = store.vote(KEY), store.members(KEY)
    return [
        (mail.address, filled(mail, vote, [store.member(KEY, mail.member)], SITES).text)
        for mail in store.mails(KEY)
        if mail.kind == "replaced" and not _is_outdated(mail, vote, members)
    ]


NEW = member(9).code
NEW_OWNER = {"offers": {NEW: "zoe@lake.example"}, "owners": {NEW: NewOwner("Zoe")}}
WITH_PROXY = {
    "offers": {NEW: ""},
    "owners": {NEW: NewOwner(keeps_proxy=True)},
    "proxy": Proxy(2, "Ben", member(2).email),
}


@pytest.mark.parametrize(
    ("change", "is_invited", "words"),
    [
        ({}, True, "removed you"),
        ({"wrong": True}, False, "removed you"),
        ({"language": "de"}, True, "aus der Mitgliederliste"),
        ({"offers": {NEW: ""}}, False, "replaced your personal link"),
        ({"offers": {NEW: ""}}, True, None),  # the email with the new link says it
        (NEW_OWNER, True, "replaced your personal link"),
        (WITH_PROXY, True, "replaced your personal link"),
    ],
)
def test_a_member_is_told_once_that_a_ballot_was_discarded(paper, change, is_invited, words):
    store, writers = paper
    if is_invited:
        store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    writers.vote(member(1))
    look(store, writers)
    store.save_members(KEY, [replace(store.member(KEY, 1), **change)])

    writers.revoked = {member(1).code, member(2).code}  # the second member has not voted
    look(store, writers)
    look(store, writers)

    told = corrections(store)
    assert [address for address, _ in told] == ([member(1).email] if words else [])
    for _, text in told:
        assert words in text and "board@lake.example" in text
        assert NEW not in text and "Zoe" not in text
        assert "/elections/" not in text  # the page of a whole vote has no history


def test_a_member_known_from_an_earlier_version_gets_no_correction_at_the_close(paper):
    store, writers = paper
    store.save_members(KEY, [member(1, voted_at=1)])
    writers.vote(member(1))
    writers.status = dict.fromkeys(BOTH, "closed")

    look(store, writers)

    assert store.mails(KEY) == []


@pytest.mark.parametrize("has_old_file", [False, True])
@pytest.mark.parametrize("other", ["open", "closed"])
def test_a_member_is_told_once_that_a_ballot_is_invalid(paper, other, has_old_file):
    store, writers = paper
    writers.vote(member(1))
    writers.vote(member(2))
    look(store, writers)
    if has_old_file:
        store.save_members(KEY, [member(1, voted_at=1)])

    writers.invalid = {member(1).code}
    for status in (("closed", other), ("closed", other), ("certified", "certified")):
        writers.status = dict(zip(BOTH, status, strict=True))
        assert look(store, writers) == [1, 2]

    ((address, text),) = corrections(store)
    assert address == member(1).email and "invalid" in text and "no longer counts" in text


def test_whoever_has_a_receipt_is_told_that_the_vote_is_void(paper):
    """Nobody was invited by email, and an officer has marked the address as wrong."""
    store, writers = paper
    store.save_members(KEY, [member(1, wrong=True)])
    writers.vote(member(1))
    look(store, writers)

    writers.status = dict.fromkeys(BOTH, "voided")
    look(store, writers)

    assert [mail.member for mail in store.mails(KEY) if mail.kind == "void"] == [1]


def test_a_ballot_replaced_shortly_before_the_end_gets_a_mail(paper):
    store, writers = paper
    writers.vote(member(1))
    look(store, writers)
    writers.id = b"second"
    look(store, writers, START + 1)
    assert [mail.kind for mail in store.mails(KEY)] == ["receipt"]
    writers.status = dict.fromkeys(BOTH, "certified")
    look(store, writers, START + 2)
    assert [mail.kind for mail in store.mails(KEY)] == ["receipt", "replaced"]


def test_the_mail_with_the_final_result_leaves_though_the_site_was_killed(paper):
    """The cluster has recorded it, and nobody opens the page of the vote."""
    store, writers = paper
    writers.status = dict.fromkeys(BOTH, "certified")
    look(store, writers)
    mailing = mailing_of("1", "result", TEMPLATES["result"])
    begin(store, KEY, mailing)
    look(store, writers, START + 1)
    assert store.mails(KEY) == []
    writers.mailings = (bytes.fromhex(mailing.id),)
    for _ in range(2):
        look(store, writers, START + 2)
        assert [mail.kind for mail in store.mails(KEY)] == ["result", "result"]
    assert store.vote(KEY).ended_at == START


def test_those_who_have_not_voted_are_reminded_once_for_each_time(paper):
    store, writers = paper
    vote = store.vote(KEY)
    store.save(replace(vote, paper=replace(vote.paper, reminders="48, 24")))
    store.add_mails(new_mails("invitation", vote, store.members(KEY), START))
    hour, writers.closes = 3_600_000, START + 100 * 3_600_000
    writers.vote(member(1))

    def reminded(hours):
        """Looks so many hours after the opening. Returns who was reminded until then."""
        look(store, writers, START + hours * hour)
        return [mail.member for mail in store.mails(KEY) if mail.kind == "reminder"]

    assert reminded(0) == reminded(51) == []
    assert reminded(52) == reminded(53) == [2]
    writers.closes += 48 * hour  # both times come again, and the site is away for both of them
    assert reminded(99) == [2]
    assert reminded(130) == reminded(131) == [2, 2]
    assert reminded(149) == [2, 2]


def test_a_member_known_from_an_earlier_version_gets_no_mail_about_an_old_ballot(paper):
    store, writers = paper
    store.save_members(KEY, [member(1, voted_at=1)])
    writers.vote(member(1))
    assert look(store, writers) == [] and store.mails(KEY) == []
    writers.id = b"second"
    look(store, writers, START + 10**6)
    assert [mail.kind for mail in store.mails(KEY)] == ["replaced"]


def test_a_vote_with_a_fault_is_named_and_the_others_go_on(paper):
    store, writers = paper
    lost = sample_vote(key="lake/a", sealed={"lake/a": sample_vote().sealed[KEY]})
    store.save(lost)
    store.add_mails(new_mails("invitation", lost, [member(1)], START))
    writers.vote(member(1))
    writers.box["lake/a"], writers.status["lake/a"] = None, "open"  # a TypeError
    assert look(store, writers) == [1]
    assert [*store.problems] == ["Vote lake/a"]
    writers.box["lake/a"] = set()
    look(store, writers)
    assert store.problems == {}


def test_a_ballot_for_some_questions_is_noticed_when_the_others_close(paper):
    store, writers = paper
    writers.vote(member(1), BOTH[0])
    assert look(store, writers) == []
    writers.status[BOTH[1]] = "voided"
    assert look(store, writers) == [1]


def test_the_store_learns_when_a_vote_closes_and_ends(paper):
    store, writers = paper

    def times(now, *status):
        writers.status = dict(zip(BOTH, status, strict=True))
        look(store, writers, now)
        vote = store.vote(KEY)
        return vote.closes, vote.closed_at, vote.ended_at

    assert times(1, "sealed", "open") == (START + 5, 0, 0)
    assert times(2, "open", "closed") == (START + 5, 0, 0)
    assert times(3, "closed", "closed") == (START + 5, 3, 0)
    assert times(4, "closed", "voided") == (START + 5, 3, 0)
    assert times(5, "certified", "voided") == (START + 5, 3, 5)


def test_a_vote_that_does_not_answer_delays_no_other(paper):
    store, writers = paper
    lost = sample_vote(key="lake/a", sealed={"lake/a": sample_vote().sealed[KEY]})
    store.save(lost)
    store.add_mails(new_mails("invitation", lost, [member(1)], START))
    writers.vote(member(1))
    (problem,) = asyncio.run(VoteWatcher(store, SITES[0]).poll_all(writers, START)).items()
    assert problem == ("lake/a", "This is not possible: there is no such election.")
    assert store.members(KEY)[0].voted_at == START


def test_a_round_waits_for_a_locked_file_only_once(paper):
    store, _ = paper
    keys = [f"lake/{name}" for name in "abc"]
    for key in keys:
        store.save(sample_vote(key=key, sealed={key: sample_vote().sealed[KEY]}))
    statements = []
    store._db.execute("pragma busy_timeout = 0")
    store._db.set_trace_callback(statements.append)

    with closing(OfficeStore(store.file)) as other, other.change():
        polling = VoteWatcher(store, SITES[0]).poll_all(Writers(*BOTH, *keys), START)
        problems = asyncio.run(polling)

    assert problems == dict.fromkeys([KEY, *keys], "nothing was saved: database is locked")
    assert statements.count("begin immediate") == 1


def test_a_vote_that_is_being_sealed_is_no_problem(paper):
    store, _ = paper
    nothing = Writers()
    assert asyncio.run(VoteWatcher(store, SITES[0]).poll_all(nothing, START)) == {}
    store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    assert list(asyncio.run(VoteWatcher(store, SITES[0]).poll_all(nothing, START))) == [KEY]


def test_all_members_hear_that_a_candidate_has_withdrawn(paper):
    """Those who have chosen this candidate would be known by the mail."""
    store, writers = paper
    writers.vote(member(1))
    look(store, writers)
    store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    writers.candidates = CandidateChanges(("no",), (NewName("yes", "Oh yes"),))
    look(store, writers)
    look(store, writers)
    mails = [mail for mail in store.mails(KEY) if mail.kind == "candidates"]
    assert [mail.member for mail in mails] == [1, 2]
    text = filled(mails[0], store.vote(KEY), [member(1)], SITES).text
    changes = "yes is now called Oh yes.\nno has withdrawn, and gets no votes."
    assert f"\n\n{changes}\n" in text and member(1).code not in text


@pytest.mark.parametrize(("status", "kind"), [("open", "new time"), ("voided", "void")])
def test_invited_members_hear_at_once_what_has_changed(paper, status, kind):
    store, writers = paper
    look(store, writers)
    store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    writers.closes, writers.status = START + 9, dict.fromkeys(BOTH, status)
    look(store, writers)
    look(store, writers)
    assert [mail.member for mail in store.mails(KEY) if mail.kind == kind] == [1, 2]


def test_a_page_makes_the_site_look_once_for_each_change(paper):
    store, writers = paper
    watcher, (ann, ben) = VoteWatcher(store, SITES[0]), store.members(KEY)

    def voted(version):
        asyncio.run(watcher.catch_up(writers, KEY, [version, 1]))
        return [bool(each.voted_at) for each in store.members(KEY)]

    writers.vote(ann)
    assert voted(1) == [True, False]
    writers.vote(ben)
    assert voted(1) == [True, False]  # a look asks about every member, which takes long
    assert voted(2) == [True, True]


def test_the_loops_send_a_receipt_once_although_two_sites_have_the_store(paper):
    store, writers = paper
    inbox, both = Inbox(), (Loops(lambda: START), Loops(lambda: START))

    async def run():
        async with serving(inbox) as server, asyncio.TaskGroup() as tasks:
            sites = []
            for loops in both:
                watcher, sender = VoteWatcher(store, SITES[0]), MailSender(store, server, SITES)
                work = run_office(loops, store, watcher, lambda: nullcontext(writers), sender)
                sites.append(tasks.create_task(work))
                await loops.settle()
            writers.vote(member(2))
            await both[1].settle()
            assert inbox.addresses() == []
            await both[0].settle()
            assert inbox.addresses() == ["2@lake.example"]
            for each in sites:
                each.cancel()

    asyncio.run(run())
