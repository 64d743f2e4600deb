"""The audit of a log: what it refuses, how it says so, and the logs of earlier versions."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.audit import BrokenRule
from ballot.election.codes import code_hash, code_hashes
from ballot.election.envelopes import part_hash
from ballot.election.opening import ABSENT_MS, ballots_hash_of
from ballot.election.rules import ballots_counted
from ballot.election.state import Election
from tests.ballot.election.counting.test_shares import HASHES as OWNERS
from tests.ballot.election.counting.test_shares import NEW, House
from tests.ballot.election.test_paper_ballots import hall, slips
from tests.ballot.samples import AT, KEY, accept, cast, command, definition, ranked, refuse
from tests.ballot.secret import CODES, Vote, audit, secret_definition

SIX = CODES[:6]
HASHES = code_hashes(CODES, "secret")


def event(log, kind, *fields, actor="Ann", at=AT, id=b"made up by a node"[:16]):
    """Returns an event that could follow a log."""
    return kind(len(log) + 1, at, id, actor, bytes(16), *fields)


def broken(log, *events):
    """Returns the kind of the event that breaks a rule after a good log, and the rule."""
    audit(KEY, log)
    with pytest.raises(BrokenRule) as raised:
        audit(KEY, [*log, *(replace(e, version=len(log) + n) for n, e in enumerate(events, 1))])
    return raised.value.kind, raised.value.rule


@pytest.fixture
def vote():
    made = Vote().open()
    for code in SIX:
        made.cast(code, [1, 2, 0])
    return made


def test_an_honest_log_gives_the_state_of_the_writer(vote):
    vote.close().open_envelopes()
    assert audit(KEY, vote.log) == vote.state
    assert ballots_counted(vote.state) == {ranked("a b"): 6}


def test_the_log_of_another_election(vote):
    with pytest.raises(BrokenRule, match="another election"):
        audit("lake/2", vote.log)


def test_a_request_for_a_key_needs_its_signature():
    log = Vote().log
    asked = event(log, m.KeyAsked, "outer", b"the letter of the writer", b"", actor="MI")
    assert broken(log, asked) == ("key_asked", "MI has not signed this")


def test_ballots_that_no_member_has_cast(vote):
    first, other = vote.log[-6], HASHES[7].hex()
    plain = event(vote.log, m.BallotCasted, m.Ballot(other, ranked("c")), actor=other)
    for wrong in (
        first,
        replace(first, actor=other),
        replace(first, command_id=bytes(16), replaces=first.command_id),
        replace(first, command_id=bytes(16), envelope=vote.log[-1].envelope),
        plain,
    ):
        assert broken(vote.log, wrong)[0] == wrong.kind


def test_changes_that_the_history_would_not_show(vote):
    for wrong in (
        event(vote.log, m.VotersRemoved, (), (bytes(16),), 0),
        event(vote.log, m.ActionDeclined, bytes(16)),
        event(vote.log, m.ElectionClosed, at=-1),
        event(vote.log, m.ElectionClosed, actor="schedule"),
        event(vote.log, m.ElectionClosed, actor="Eve"),
    ):
        assert broken(vote.log, wrong)[0] == wrong.kind


def test_one_of_two_officers_changes_nothing(vote):
    two = tuple(m.Officer(name, m.credential_hash(name)) for name in ("Ann", "Bob"))
    vote.officer(m.ChangeOfficers, officers=two)
    asked = vote.officer(m.CloseElection)
    alone = event(vote.log, m.ElectionClosed, actor="Bob")
    assert broken(vote.log, alone) == ("election_closed", "no second officer has agreed to this")
    other = event(vote.log, m.ElectionInvalidated, actor="Bob", id=asked.command_id)
    assert broken(vote.log, other)[0] == "election_invalidated"


def test_a_list_that_the_communities_have_not_reported(vote):
    *log, last = vote.close().open_envelopes().log
    assert broken(log, replace(last, contents=(bytes([0, 0, 1]),) * 6)) == (
        "envelopes_opened",
        "this is not the next part of the list",
    )


@pytest.mark.parametrize("trick", ["an envelope twice", "more envelopes", "another number"])
def test_a_community_that_is_alone_cannot_weigh_envelopes(vote, trick):
    """Else the totals would show what is in each of them."""
    vote.close().at += ABSENT_MS
    vote.officer(m.SkipCommunity, community="MI")
    contents = vote.found("outer")[1]
    more = contents[-1] if trick == "an envelope twice" else b"\xff" * len(contents[0])
    contents = [*contents[trick == "an envelope twice" :], more]
    report = m.Report(6 + (trick == "another number"), (part_hash(contents),))
    answer = vote.report("CA", "outer", report)
    assert "bad_command" in (answer, vote.record("outer", contents))


def test_a_report_fits_only_the_ballots_that_it_names(vote):
    report = vote.close().found("outer")[0]
    assert report.ballots == ballots_hash_of(vote.state)
    others = Vote().open()
    for code in SIX:
        others.cast(code, [0, 0, 1])
    assert others.close().report("MI", "outer", report) == "bad_state"
    vote.report("CA", "outer", report.findings)  # that of an older site
    vote.report("MI", "outer", report)
    assert vote.record("outer").complete


def test_reports_name_the_question_and_the_members_without_a_ballot():
    states = [Vote().state, Vote(secret_definition(title="Other")).state, Vote().state]
    states[2].roll.pop()
    assert len({*map(ballots_hash_of, states)}) == 3


def test_only_the_audit_can_cast_a_ballot_with_the_hash_of_a_code():
    state, hashed = Election(), code_hash(CODES[0])
    log = accept(
        state,
        command(m.CreateElection, definition=definition(roll="codes")),
        command(m.AddVoters, credentials=(hashed,)),
        command(m.OpenElection),
    )
    assert refuse(state, cast(hashed.hex(), actor=hashed.hex())).reason == "not_authorized"
    log += accept(state, cast(CODES[0]))
    for name in (hashed.hex().upper(), f" {hashed.hex()}", "Ann", "00" * 16):
        again = replace(log[-1], actor=name, ballot=m.Ballot(name, ranked("b")))
        assert broken(log, again)[0] == "ballot_casted"


def test_a_finding_shows_no_credential():
    commands = command(m.CreateElection, definition=definition()), command(m.OpenElection)
    log = accept(Election(), *commands, cast("a password"))
    _, rule = broken(log, replace(log[-1], command_id=bytes(16)))
    assert rule == "the rules refuse this as already_voted"


def test_earlier_versions_have_recorded_codes_without_an_effect():
    a, b = HASHES[:2]
    log = accept(Election(), command(m.CreateElection, definition=definition(roll="listed")))
    for number, codes in enumerate([(a,), (a, b, b)]):
        log.append(event(log, m.VotersAdded, codes, id=bytes([number]) * 16))
    assert audit(KEY, log).roll == {a, b}
    log = Vote().log
    for number, codes in enumerate([(a,), (a, b)]):
        log.append(event(log, m.VotersRemoved, codes, (), 0, id=bytes([number]) * 16))
    assert audit(KEY, log).removed == {a, b}
    assert broken(log, event(log, m.VotersAdded, (a,)))[0] == "voters_added"  # it never comes back


def test_a_ballot_after_the_closing_time_counts_only_in_the_batch_that_made_the_close_due():
    """The writer follows the schedule before each batch, whose events have the same time."""
    timed = replace(definition(roll="codes"), closes=AT + 1)
    add = command(m.AddVoters, credentials=(code_hash(CODES[0]),))
    state = Election()
    log = accept(state, command(m.CreateElection, definition=timed), add)
    opens, casts = accept(state, command(m.OpenElection), cast(CODES[0]), at=AT + 1)
    assert audit(KEY, [*log, opens, casts]) == state

    log.append(replace(opens, at=AT))
    other = event(log, m.VotersAdded, (bytes(16),), at=AT + 1)
    late = ("ballot_casted", "this ballot was cast after the closing time")
    assert broken(log, casts) == broken(log, other, casts) == late


def test_an_officer_can_enter_the_box_alone():
    meeting = hall()
    meeting.events[-2] = replace(meeting.events[-2], actor="Ann")  # no schedule opens this vote
    meeting.does(m.CountSlips, **slips((1, ranked("a"))))
    assert audit(KEY, meeting.events) == meeting.state


def test_a_new_code_can_get_another_share():
    house = House()
    change = {"credentials": OWNERS[:1], "replacements": (NEW,), "shares": (7_000,)}
    house.does(m.RemoveVoters, **change, ballots=(b"",))
    assert audit(KEY, house.events).shares[NEW] == 7_000
