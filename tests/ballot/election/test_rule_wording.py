"""Election files may have harmless words after a majority or a quorum."""

from __future__ import annotations

import pytest

from ballot.office.draft.election_file import BadFile, read_election_file

MOTION = """
key: club/roof
title: Mend the roof?
method: motion
candidates: {yes: "Yes", no: "No"}
"""


@pytest.fixture(params=["voters: codes.txt", "people: members.csv"])
def notes_on(request, tmp_path):
    def notes_on(rule):
        file = tmp_path / "roof.yaml"
        file.write_text(f"{MOTION}{request.param}\nrules:\n  {rule}\n", encoding="utf-8")
        notes = []
        read_election_file(file, notes)
        return notes

    return notes_on


@pytest.mark.parametrize(
    "rule",
    [
        "threshold: 2/3 supermajority",
        "threshold: 2/3 der Stimmen",
        "threshold: 2/3 des suffrages exprimés",
        "threshold: 2/3 of members present and voting",
        "threshold: 2/3 of the votes cast by eligible members",
        "threshold: 2/3 at the members' meeting",
        "threshold: 2/3 not counting abstentions",
        "threshold: 60% or more (articles 4 and 5)",
        "threshold: 50% + 1",
        "quorum: 25% of the membership",
        "quorum: 25% of members present",
        "quorum: 1/3 der Mitglieder",
        "quorum: 10% turnout",
        "quorum: 10% of the units",
        "threshold: 2/3 (at least 2/3, by the present bylaws)",
    ],
)
def test_harmless_words_get_a_warning(notes_on, rule):
    (note,) = notes_on(rule)
    assert f"is counted as {rule.split()[1]} of" in note


def test_common_wording_of_a_threshold_gets_no_warning(notes_on):
    assert notes_on("threshold: 2/3 of the votes") == []


@pytest.mark.parametrize(
    "rule",
    [
        "threshold: 2/3 of the membership",
        "threshold: 2/3 of all voting members",
        "threshold: 2/3 of the voting rights",
        "threshold: 2/3 of eligible voters",
        "threshold: 2/3 of those present",
        "threshold: 2/3 aller Mitglieder",
        "threshold: 2/3 des copropriétaires",
        "threshold: 2/3 of votes cast, including abstentions",
        "threshold: 2/3 of the board",
        "threshold: 75% of the shares",
        "quorum: 25% of votes cast",
        "quorum: 25% or 10 members",
        "quorum: 50% plus one",
    ],
)
def test_words_that_ask_for_another_rule_are_refused(notes_on, rule):
    with pytest.raises(BadFile, match="would only mean"):
        notes_on(rule)


def test_a_caller_that_cannot_warn_refuses_unknown_words(tmp_path):
    file = tmp_path / "roof.yaml"
    file.write_text(MOTION + "people: members.csv\nrules: {threshold: 2/3 of the crew}")
    paper = read_election_file(file)
    with pytest.raises(BadFile, match="would only mean"):
        paper.definitions(can_warn=False)
