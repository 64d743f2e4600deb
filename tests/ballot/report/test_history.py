"""The history of an election in sentences. Readers may be older than who wrote it."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from ballot.election.history import RECOVERED, Change, History
from ballot.election.messages import (
    EVENT_KINDS,
    AddVoters,
    CreateElection,
    ElectionCreated,
    MailsSent,
    Officer,
    OfficersChanged,
    RemoveVoters,
    RequestAdded,
    VotersAdded,
    VotersRemoved,
)
from ballot.election.state import Election
from ballot.report.history import Line, merged_lines, sentence
from tests.ballot.samples import accept, command, definition


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (
            {"kind": "mails_sent", "mail": "invitation", "own_text": True, "members": 11},
            "Ann Lee and Ben Ruiz began sending the invitation, in their own words, to 11 members.",
        ),
        (
            {"kind": "mails_sent", "mail": "reminder", "members": 5},
            "Ann Lee and Ben Ruiz began sending a reminder to at most 5 members.",
        ),
        (
            {"kind": "action_declined", "asks_for": "mails_sent", "mail": "result"},
            "Ann Lee and Ben Ruiz declined the request to send the result to members.",
        ),
        (
            {"kind": "backup_made", "members": 25},
            "Ann Lee and Ben Ruiz made a backup protected by a passphrase.",
        ),
        (
            {"kind": "links_downloaded", "members": 25},
            "Ann Lee and Ben Ruiz downloaded the links for 25 members and could use them to vote.",
        ),
        (
            {"kind": "ballot_withdrawn"},
            "There was a change of another kind: ballot withdrawn, by Ann Lee and Ben Ruiz.",
        ),
        (
            {"kind": "action_requested", "asks_for": "ballot_withdrawn", "reason": "{who}"},
            "Ann Lee and Ben Ruiz asked for a change of another kind (ballot withdrawn): {who}",
        ),
    ],
    ids=lambda value: value["kind"] if isinstance(value, dict) else "",
)
def test_a_sentence_for_each_kind_of_change(change, text):
    given = Change(number=1, id="", at=0, by=("Ann Lee", "Ben Ruiz"), **change)
    assert sentence(given, "") == text


@pytest.mark.parametrize("roll", ["codes", "listed"])
def test_a_repeated_command_is_no_change(roll):
    """`ballot add-voters` and `remove-voters` send all earlier additions and removals again."""
    a, b, c, d, e = (bytes([number]) * 16 for number in range(5))
    commands = [
        (AddVoters, {"credentials": (a, b, c)}),
        (AddVoters, {"credentials": (a, b, c)}),
        (AddVoters, {"credentials": (a, b, c, d)}),
    ]
    texts = ["Codes were created for 3 members.", "A code was created for 1 member."]
    if roll == "codes":
        replaced = {"credentials": (b,), "replacements": (e,)}
        commands += [
            (RemoveVoters, {"credentials": (a,)}),
            (AddVoters, {"credentials": (a, b, c, d)}),
            (RemoveVoters, {"credentials": (a,)}),
            (RemoveVoters, replaced),
            (RemoveVoters, {"credentials": (a, c)}),
            (RemoveVoters, replaced),
        ]
        texts += ["1 member removed.", "A new link was created for 1 member.", "1 member removed."]
    create = command(CreateElection, definition=definition(roll=roll))
    history = History()
    for event in accept(Election(), create, *(command(kind, **given) for kind, given in commands)):
        getattr(history, event.kind)(event)
    changes = history.value()[1:]
    assert [sentence(change, "") for change in changes] == texts
    assert [change.number for change in changes] == [*range(2, len(texts) + 2)]
    removed = [each.members - each.new_codes for each in changes if each.kind == "voters_removed"]
    assert removed == ([1, 0, 1] if roll == "codes" else [])


def test_the_log_of_an_earlier_version_has_repeated_commands():
    """They keep their numbers and ids, which programs have stored."""
    a, b, c, d = (bytes([number]) * 16 for number in range(4))
    history = History()
    for version, given in enumerate([(a, b), (a, b), (a, b, c)], start=1):
        history.voters_added(VotersAdded(version, 0, b"id", "", b"", given))
    for version, (given, added) in enumerate([((a,), ()), ((a,), ()), ((a, b), (d,))], start=4):
        history.voters_removed(VotersRemoved(version, 0, b"id", "", b"", given, added, 0))
    changes = history.value()
    again = "The list of members was submitted again, with no changes."
    assert [sentence(change, "") for change in changes] == [
        *("Codes were created for 2 members.", again, "A code was created for 1 member."),
        *("1 member removed.", again, "A new link was created for 1 member."),
    ]
    assert [change.members for change in changes] == [2, 2, 3, 1, 1, 2]


def test_the_guide_lists_all_kinds_of_changes():
    guide = Path(__file__).parents[3] / "docs/elections/http-api.md"
    # In the history, each request is `action_requested`, and ballots and keys are not there.
    kinds = {*EVENT_KINDS} & {*vars(History)} - {RequestAdded.kind, "slips_given"} | {RECOVERED}
    text = guide.read_text()
    assert [kind for kind in sorted(kinds) if f"`{kind}`" not in text] == []
    given = {"by": ("Ann",), "officers": ("Ann",)}
    for kind in kinds:
        change = Change(number=1, id="", at=0, kind=kind, asks_for="election_opened", **given)
        assert "another kind" not in sentence(change, "")


@pytest.mark.parametrize(("mail", "shown"), [("reminder", 15), ("invitation", 11)])
def test_a_reminder_does_not_tell_how_many_have_voted(mail, shown):
    history = History()
    history.mails_sent(MailsSent(1, 0, b"id", "Ann", b"", mail, 11, "", ""))
    assert history.value()[0].members == shown


def test_a_common_line_stands_after_what_each_question_had_before_it():
    said = [("1", "Box 1."), ("1", "Closed."), ("2", "Box 2."), ("2", "Closed.")]
    changes = [(key, at, Line("", text)) for at, (key, text) in enumerate(said)]
    lines = merged_lines(changes, {"1": "Who?", "2": "Roof"})
    assert [line.text for line in lines] == ["Who? Box 1.", "Roof: Box 2.", "Closed."]


def test_a_new_link_is_told_from_a_change_of_officers():
    ann = Officer("Ann", b"1")
    header = (1, 0, b"id", "Ann", b"")
    history = History()
    sealed = replace(definition(), officers=(ann,))
    history.election_created(ElectionCreated(*header, "lake/boat", sealed, b""))
    for officers in ((ann, Officer("Ben", b"2")), (Officer("Ben", b"3"), ann), (ann,)):
        history.officers_changed(OfficersChanged(*header, officers))
    assert [sentence(change, "UTC") for change in history.value()[1:]] == [
        "The officers are now Ann and Ben, by Ann.",
        "A new officer link was issued to Ben, by Ann.",
        "The officers are now Ann, by Ann.",
    ]
