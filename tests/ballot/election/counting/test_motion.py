"""A motion has one decision, and an older vote whose signed result is wrong shows the right one."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ballot.cluster.versions import level_of
from ballot.election.counting.motion import corrected
from ballot.election.counting.tally import CountInputs, Shares, count
from ballot.election.messages import VOTE, Choice, OpenElection, Rules, WithdrawCandidate
from ballot.election.rules import ballots_counted, count_inputs
from ballot.files.dataset import exported
from ballot.files.export.folder import encoded
from ballot.report import minutes
from ballot.report.bars import bars
from ballot.report.conditions import conditions
from ballot.report.names import candidate_names
from ballot.report.reason import headline_with_reason
from ballot.report.result_json import result_fields
from ballot.report.result_page import ResultPage, render
from ballot.report.result_text import result_text
from tests.ballot.cli import test_verify
from tests.ballot.oracle.held_vote import HeldVote
from tests.ballot.samples import KEY, definition

FORM = {"title": "A boat?", "method1": "motion", "tie1": "1", "quorum1": "more than 1/2"}
TIED = ("yes", "no")
CARRIED = "The motion is carried: the officers broke a tie, with 2 votes each"
NO_QUORUM = "The motion is not decided: the quorum of more than 1/2 of all members was not reached"
WHY = "older counting rule"


def tied(members=5, *, is_old=False, **fields):
    """Returns a closed vote with two yes and two no."""
    vote = HeldVote(FORM | fields, dict.fromkeys(map(str, range(members)), 1), is_old=is_old)
    vote.officer(OpenElection)
    for member, answer in enumerate(TIED * 2):
        vote.vote(str(member), {answer: 1})
    return vote.close()


def test_a_casting_vote_carries_a_motion_that_has_its_quorum():
    vote = tied()
    assert vote.result().winners == ()
    vote.break_tie(TIED, ["yes"])
    assert vote.result().winners == ("yes",)
    assert headline_with_reason(vote.sealed, vote.result(), "certified", 5) == CARRIED


@pytest.mark.parametrize(
    ("members", "majority", "winners"),
    [(20, "", ()), (5, "2/3", ("no",)), (4, "more than 1/2 of all members", ("no",))],
)
def test_officers_cannot_decide_a_motion_that_a_rule_has_settled(members, majority, winners):
    vote = tied(members, majority1=majority)
    with pytest.raises(AssertionError, match="bad_command"):
        vote.break_tie(TIED, ["yes"])
    assert vote.result().winners == winners


@pytest.mark.parametrize(
    ("fields", "level"), [({}, 10), ({"tie1": ""}, 6), ({"quorum1": "50%", "majority1": "2/3"}, 5)]
)
def test_only_votes_that_need_the_rule_shut_out_older_versions(tmp_path, fields, level):
    sealed = replace(tied(**fields).sealed, edition=UNSET)
    assert level_of(sealed) == level
    files = encoded(exported(tmp_path, KEY, sealed, (), CountInputs()))
    assert (b"ballot-election/3" in files["election.json"]) == (level == 10)


@pytest.mark.parametrize(
    ("majority", "end"),
    [
        ("", "If yes and no are tied, the officers decide."),
        ("1/3 of all members", "a tie only if “yes” receives 1/3 of all members."),
        ("2/3", "Carried if “yes” receives 2/3 of votes."),
    ],
)
def test_members_read_when_officers_decide(majority, end):
    assert conditions(tied(majority1=majority).sealed)[-1].endswith(end)


@pytest.mark.long
@pytest.mark.parametrize(
    ("members", "signed", "right"), [(5, ("no", "yes"), CARRIED), (20, ("yes",), NO_QUORUM)]
)
def test_an_older_vote_keeps_its_signed_result_and_shows_the_correct_one(members, signed, right):
    vote = tied(members, is_old=True)
    vote.break_tie(TIED, ["yes"])
    sealed, result = vote.sealed, vote.result()
    assert result.winners == signed
    for text in (
        render(ResultPage(definition=sealed, result=result, status="certified", eligible=members)),
        minutes.minutes("T", [minutes.question(sealed, result, "certified", members)], ()),
        "\n".join(result_text(sealed, result, width=1000)),
    ):
        assert f"{right} (corrected result)" in text
        assert WHY in text
        assert ("The chair" in text) == (right == CARRIED)
    assert corrected(sealed, count(sealed, ballots_counted(vote.state))) is None  # no roll


def test_an_older_vote_with_the_right_result_has_no_correction():
    vote = tied(is_old=True)
    vote.break_tie(TIED, ["no"])
    assert corrected(vote.sealed, vote.result()) is None


@pytest.mark.parametrize("is_old", [False, True])
def test_exports_verify_and_give_the_correct_result(tmp_path, capsys, monkeypatch, is_old):
    vote = tied(is_old=is_old)
    vote.break_tie(TIED, ["yes"])
    monkeypatch.setattr(test_verify, "BALLOTS", ballots_counted(vote.state))
    monkeypatch.setattr(test_verify, "CountInputs", lambda **_: count_inputs(vote.state, "lot"))
    file = test_verify.write(tmp_path, test_verify.export(tmp_path, vote.sealed))
    code, text = test_verify.verify(capsys, file)
    assert code == 0
    assert CARRIED in text
    assert ("The signed result reads: The motion is rejected" in text) == is_old
    assert ("signed the uncorrected result" in text) == is_old
    assert ("the same result." in text) == ("signed this result" in text) == (not is_old)


@pytest.mark.parametrize("method", ["irv", "schulze", "star", "plurality", "approval"])
def test_a_withdrawal_makes_the_ballot_of_an_owner_blank(method):
    form = {"title": "Manager", "shares": "1", "method1": method, "candidates1": "Ann\nBen\nCleo"}
    vote = HeldVote(form, {"Ida": 20, "Kim": 30})
    vote.officer(OpenElection)
    vote.vote("Ida", {"ann": 1})
    vote.vote("Kim", {"cleo": 1})
    vote.officer(WithdrawCandidate, candidate="cleo")
    result = vote.close().result()
    assert (result.winners, result.blank, result.members.ballots) == (("ann",), 30_000, 2)


@pytest.mark.parametrize("quorum", ["", "more than 1/2"])
def test_bars_ask_for_no_further_vote_if_officers_decide(quorum):
    vote = tied(quorum1=quorum)
    undecided = vote.result()
    vote.break_tie(TIED, ["yes"])
    for result in (undecided, vote.result()):
        chart = bars(vote.sealed, result, candidate_names(vote.sealed.contest))
        assert chart.needed is None
        assert "the officers decide" in chart.note


@pytest.mark.parametrize("is_old", [False, True])
def test_json_has_the_corrected_result_beside_the_signed_one(is_old):
    vote = tied(is_old=is_old)
    vote.break_tie(TIED, ["yes"])
    fields = result_fields(vote.sealed, vote.result())
    assert ("corrected_result" in fields) == ("no" in fields["winners"]) == is_old
    assert [*fields.get("corrected_result", fields)["winners"]] == ["yes"]


# --- the rules, one by one ---------------------------------------------------------------------


def answers(yes, no, unit=1):
    return {Choice("v", (("yes",),)): yes * unit, Choice("v", (("no",),)): no * unit}


@pytest.mark.parametrize(
    ("yes", "no", "rules", "winners"),
    [
        (4, 2, Rules(threshold="2/3"), ("yes",)),
        (3, 2, Rules(threshold="2/3"), ("no",)),
        (2, 2, Rules(threshold="50%"), ("no",)),
        (4, 5, Rules(majorities=("1/3 of all members",)), ("no",)),
        (4, 2, Rules(quorum=6), ("yes",)),
        (4, 1, Rules(quorum=6), ()),
        (4, 2, Rules(quorums=("6 votes",)), ("yes",)),
        (4, 1, Rules(quorums=("6 votes",)), ()),
    ],
)
def test_yes_needs_its_quorum_its_majority_and_more_votes_than_no(yes, no, rules, winners):
    what = definition("motion", rules=rules)

    assert count(what, answers(yes, no), CountInputs(eligible=12)).winners == winners


@pytest.mark.parametrize(
    ("rules", "winners"),
    [
        (Rules(), ("no",)),
        (Rules(majorities=("2/3 of votes",)), ("no",)),
        (Rules(majorities=("2/3 of members",)), ("yes",)),
        (Rules(majorities=("3/5 of all members",)), ("yes",)),
        (Rules(majorities=("2/3 of all members",)), ("no",)),
        (Rules(majorities=("2/3 of members", "2/3 of votes")), ("no",)),
        (Rules(quorums=("10 votes", "4 members", "1/2 of all votes")), ("no",)),
        (Rules(quorums=("11 votes",)), ()),
        (Rules(quorums=("5 members",)), ()),
        (Rules(quorums=("2/3 of all votes",)), ()),
    ],
)
def test_each_rule_counts_either_members_or_their_shares(rules, winners):
    """Three owners with one vote each say yes, and one with seven votes says no."""
    inputs = CountInputs(eligible=5, shares=Shares(answers(3, 1), votes=20 * VOTE))
    what = definition("motion", rules=rules)

    assert count(what, answers(3, 7, VOTE), inputs).winners == winners


def test_a_majority_of_votes_needs_no_majority_of_members():
    inputs = CountInputs(shares=Shares(answers(1, 3)))

    assert count(definition("motion"), answers(7, 3, VOTE), inputs).winners == ("yes",)


def test_a_motion_without_ballots_is_open_and_misses_no_quorum():
    found = count(definition("motion", rules=Rules(tie="officers")), {})

    assert not found.winners
    assert not found.undecided
    assert "quorum" not in " ".join(found.notes)
