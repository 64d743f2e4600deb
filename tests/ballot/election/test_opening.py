"""Secret ballots: what voters, four communities and a dishonest one can do."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from ballot.election.codes import code_hash, code_hashes
from ballot.election.envelopes import SEAL_BYTES, choice_of, envelope_bytes, part_hash
from ballot.election.messages import (
    AskForKey,
    CloseElection,
    CommunitySkipped,
    ConfirmKey,
    EnvelopeCasted,
    Holder,
    InvalidateElection,
    KeyAsked,
    KeyConfirmed,
    KeyMade,
    MakeKey,
    OpenElection,
    OpeningReported,
    RemoveVoters,
    Report,
    SkipCommunity,
    ValidateBallot,
    ValidateElection,
)
from ballot.election.opening import ABSENT_MS, BallotBox, keys_of, notes, waits_for_key
from ballot.election.rules import ballots_counted, evolve, next_change
from ballot.election.validation import definition_problem
from tests.ballot.samples import KEY, chosen, contest, ranked, spoilt
from tests.ballot.samples import cast as named_ballot
from tests.ballot.secret import CODES, NAMES, Vote, envelope, holders, seal, secret_definition, wrap

FIVE = CODES[:5]


@pytest.fixture
def vote():
    """A vote in which five have chosen a before b, after the close."""
    vote = Vote().open()
    for code in FIVE:
        vote.cast(code, [1, 2, 0])
    return vote.close()


# --- definitions ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        ({"holders": holders()[:3]}, "4 communities"),
        ({"holders": (*holders()[:3], Holder("CA", bytes(32)))}, "4 communities"),
        ({"holders": (*holders()[:3], Holder("VT", holders()[0].key))}, "a key of its own"),
        ({"holders": (*holders()[:3], Holder("VT", b"short"))}, "a key of its own"),
        ({"officers": msgspec.UNSET}, "codes and officers"),
        ({"secrecy": "named"}, 'secrecy "secret"'),
        ({"contest": contest(candidates=" ".join(map(chr, range(0x4E00, 0x4F00))))}, "at most 255"),
    ],
)
def test_what_a_secret_vote_needs(changes, fault):
    assert definition_problem(secret_definition()) is None
    assert fault in definition_problem(replace(secret_definition(), **changes))
    assert "at least 5 members" in definition_problem(secret_definition(CODES[:4]))


# --- keys ----------------------------------------------------------------------------------------


def test_voting_opens_when_all_four_have_shown_that_they_have_their_key():
    vote, public = Vote(secret_definition(opens=1)), b"\4" + bytes(64)
    messages = [
        ("MI", AskForKey, KeyAsked, {"letter": b"l"}),
        ("CA", MakeKey, KeyMade, {"public": public, "private": b"p"}),
        ("MI", ConfirmKey, KeyConfirmed, {"public": public}),
    ]
    others = {"CA": "NY", "MI": "TX"}
    for step in ("outer", "inner"):
        for first, kind, event, fields in messages:
            name = first if step == "outer" else others[first]
            assert vote.officer(OpenElection) == "bad_state"
            assert next_change(vote.state, vote.at) is None  # nor does the schedule open it
            assert waits_for_key(vote.state.opening) == name
            for wrong in {*NAMES} - {name}:
                assert vote.says(wrong, kind, event, step, **fields) == "bad_state"
            assert vote.says(name, kind, event, step, by="VT", **fields) == "not_authorized"
            assert vote.says(name, kind, event, step, **fields).actor == name
    assert next_change(vote.state, vote.at) == 1
    keys = keys_of(KEY, vote.state.definition, vote.state.opening)
    assert keys == {"outer": public, "inner": public}
    assert vote.says("MI", AskForKey, KeyAsked, "outer", letter=b"new") == "bad_state"


def test_a_key_that_a_dishonest_writer_has_put_into_the_log_is_not_used():
    vote = Vote()
    vote.exchange_keys()
    made = next(event for event in vote.log if isinstance(event, KeyMade))
    evolve(vote.state, replace(made, version=vote.state.version + 1, public=b"its own"))
    assert set(keys_of(KEY, vote.state.definition, vote.state.opening)) == {"inner"}


# --- ballots -------------------------------------------------------------------------------------


def test_a_secret_vote_from_the_first_ballot_to_the_result():
    vote = Vote().open()
    assert vote.do(named_ballot(CODES[0])) == "bad_ballot"
    for code, marks in zip(
        CODES, ([1, 2, 0], [0, 0, 0], [2, 1, 3], [9, 2, 0], [1, 0, 7]), strict=False
    ):
        vote.cast(code, marks)
    first = vote.cast(CODES[5], [1, 2, 3])
    assert vote.cast(CODES[5], [3, 2, 1]).replaces == first.command_id
    vote.cast(CODES[6], [1, 0, 0])
    vote.officer(
        RemoveVoters,
        credentials=code_hashes(CODES[6:7], "secret"),
        ballots=(vote.state.present[code_hash(CODES[6], "secret").hex()],),
    )
    vote.close()
    assert vote.state.status == "opening"
    assert vote.officer(ValidateElection) == "bad_state"
    assert ballots_counted(vote.open_envelopes().state) == {
        ranked("a b"): 1,
        ranked("a c"): 1,
        ranked("b a"): 1,
        ranked("b a c"): 1,
        ranked("c b a"): 1,
        spoilt("blank"): 1,
    }
    assert vote.state.status == "closed"
    assert vote.officer(ValidateBallot, credential=first.actor) == "bad_state"
    assert vote.officer(ValidateElection).kind == "election_validated"


@pytest.mark.parametrize(
    ("method", "marks", "choice"),
    [
        ("plurality", [0, 1, 0], chosen("v", "b")),
        ("plurality", [1, 1, 0], spoilt("informal")),  # no page of a site makes it
        ("approval", [1, 1, 0], chosen("a", "ab")),
        ("approval", [2, 0, 0], spoilt("informal")),
        ("irv", [1, 1, 2], ranked("ab c")),
        ("star", [5, 0, 4], ("s", (("a",), ("c",)))),
        ("star", [6, 0, 0], spoilt("informal")),
        ("irv", [1, 2], spoilt("informal")),
        ("irv", [], spoilt("informal")),
    ],
)
def test_marks(method, marks, choice):
    found = choice_of(contest(method), bytes(marks))
    assert found == choice or (found.kind, found.marks) == choice


def test_envelopes_that_cannot_be_ballots():
    vote = Vote().open()
    content, other = (seal(vote.keys, CODES[0], marks) for marks in ([1, 0, 0], [0, 1, 0]))
    assert len(content) == envelope_bytes(contest())
    good = envelope(CODES[0], content)
    wrong = {
        "bad_ballot": [
            envelope(CODES[0], content + b"x"),
            replace(good, envelope=other),
            replace(good, signature=bytes(64)),
            envelope(CODES[0], content, key="lake/2"),
            replace(good, command_id=bytes(16)),
        ],
        "not_authorized": [replace(good, voter=bytes(32)), replace(good, voter=b"")],
        "other_ballot": [envelope(CODES[0], content, bytes(16))],
    }
    assert vote.do(replace(good, key="lake/2")) == "no_such_election"
    wrong["bad_ballot"].pop(3)
    for reason, commands in wrong.items():
        for each in commands:
            assert vote.do(each) == reason
    assert isinstance(vote.do(good), EnvelopeCasted)


def test_an_old_choice_never_comes_back():
    """A site that has kept a ballot back cannot bring it later, in no role."""
    vote = Vote().open()
    kept = envelope(CODES[0], seal(vote.keys, CODES[0], [1, 0, 0]))
    last = vote.cast(CODES[0], [0, 1, 0])
    assert vote.do(kept) == "other_ballot"
    assert vote.do(replace(kept, replaces=last.command_id)) == "bad_ballot"


# --- the opening ---------------------------------------------------------------------------------


def test_a_result_says_if_an_earlier_version_has_left_out_forged_ballots(vote):
    vote.open_envelopes()
    assert notes(vote.state.opening, 5) == ()
    assert notes(vote.state.opening, 7) == (
        "2 ballots in the log were not made by a voter, and not opened",
    )


def test_fewer_than_five_are_never_opened():
    vote = Vote().open()
    for code in FIVE[1:]:
        vote.cast(code, [1, 2, 0])
    vote.close()
    assert vote.found("outer") == (Report(refused="few"), [])
    vote.report("CA", "outer")
    vote.report("MI", "outer")
    assert vote.record("outer", [b"a"] * 5) == "bad_state"
    assert vote.officer(InvalidateElection).kind == "election_invalidated"  # the only way out


def test_the_copy_of_an_envelope_does_not_show_its_choice():
    """A holder of the outer key casts an inner envelope again, in a new outer one."""
    vote = Vote().open()
    for code in FIVE:
        vote.cast(code, [1, 2, 0])
    inner = vote.found("outer")[1][0]
    vote.do(envelope(CODES[6], wrap(vote.keys, CODES[6], inner)))
    assert ballots_counted(vote.close().open_envelopes().state) == {
        ranked("a b"): 5,
        spoilt("informal"): 1,
    }


def test_what_does_not_open_is_informal(vote):
    vote = Vote().open()
    for code in FIVE:
        vote.cast(code, [1, 2, 0])
    size = envelope_bytes(contest())
    vote.do(envelope(CODES[6], bytes(size)))
    vote.do(envelope(CODES[7], wrap(vote.keys, CODES[7], bytes(size - SEAL_BYTES))))
    stolen = next(event for event in vote.log if isinstance(event, EnvelopeCasted))
    vote.do(envelope(CODES[8], stolen.envelope))  # opens only for the voter who has made it
    assert ballots_counted(vote.close().open_envelopes().state) == {
        ranked("a b"): 5,
        spoilt("informal"): 3,
    }


@pytest.mark.parametrize("trick", ["drops", "repeats", "changes", "adds"])
def test_a_list_counts_only_if_both_have_it(vote, trick):
    report, contents = vote.found("outer")
    lists = {
        "drops": contents[1:],
        "repeats": [*contents, contents[-1]],
        "changes": sorted([*contents[1:], b"x" * len(contents[0])]),
        "adds": sorted([*contents, b"x" * len(contents[0])]),
    }
    other = replace(report, parts=(part_hash(lists[trick]),))
    vote.report("CA", "outer", other)
    vote.report("MI", "outer")
    for each in (contents, lists[trick]):
        assert vote.record("outer", each) == "bad_state"
    assert vote.report("CA", "outer") == "bad_state"  # it cannot change its mind
    assert vote.officer(InvalidateElection).kind == "election_invalidated"


def test_reports_need_the_signature_of_their_community_at_its_turn(vote):
    assert vote.report("CA", "outer", by="MI") == "not_authorized"
    assert vote.report("NY", "outer") == "not_authorized"
    assert vote.report("NY", "inner", Report(5, (bytes(32),))) == "bad_state"
    assert vote.report("CA", "outer", Report()) == "bad_command"
    assert isinstance(vote.report("CA", "outer"), OpeningReported)


def test_a_list_that_is_not_sorted_could_show_who_has_voted_when(vote):
    contents = [*reversed(vote.found("outer")[1])]
    report = Report(5, (part_hash(contents),))
    for name in ("CA", "MI"):
        vote.report(name, "outer", report)
    assert vote.record("outer", contents) == "bad_command"


def test_officers_go_on_without_a_community_after_a_day(vote):
    vote.report("MI", "outer")
    assert vote.officer(SkipCommunity, community="CA") == "bad_state"
    vote.at += ABSENT_MS
    for wrong in ("MI", "NY", "VT"):
        assert vote.officer(SkipCommunity, community=wrong) == "bad_state"
    assert isinstance(vote.officer(SkipCommunity, community="CA"), CommunitySkipped)
    assert vote.officer(SkipCommunity, community="MI") == "bad_state"
    assert vote.report("CA", "outer") == "not_authorized"
    vote.record("outer")
    assert vote.officer(SkipCommunity, community="NY") == "bad_state"  # it has a day of its own
    for name in ("NY", "TX"):
        vote.report(name, "inner")
    vote.record("inner")
    assert ballots_counted(vote.state) == {ranked("a b"): 5}
    (note,) = notes(vote.state.opening, 5)
    assert note.startswith("MI opened its envelopes alone, since CA did not take part")


def test_what_sites_do_is_no_change_for_officers():
    vote = Vote()
    changed = vote.state.changed
    vote.exchange_keys()
    assert vote.state.changed == changed
    assert vote.officer(OpenElection).kind == "election_opened"
    assert vote.officer(CloseElection).kind == "election_closed"


def test_the_log_has_the_ballots_of_a_box_again(vote):
    box = BallotBox(KEY)
    for event in vote.log:
        box.add(event)
    assert {*box.ballots} == {code_hash(code, "secret").hex() for code in FIVE}
