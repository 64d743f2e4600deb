"""What the public history and the summary show of an election."""

from __future__ import annotations

import pytest

from ballot.election import messages as m
from ballot.election.history import RECOVERED, RESTORED, History
from ballot.election.officers import SCHEDULE
from ballot.election.projections import Figures, Summary
from ballot.election.state import Election
from tests.ballot.election.test_candidates import CODES, Meeting
from tests.ballot.samples import AT, accept, command, definition


def project(projection, events):
    for event in events:
        getattr(projection, event.kind)(event)
    return projection.value()


def last_change(meeting):
    return meeting.project(History())[-1]


def test_without_officers_the_history_names_only_the_schedule():
    log = accept(
        Election(),
        command(m.CreateElection, definition=definition(roll="codes")),
        command(m.OpenElection),
        command(m.CloseElection, actor=SCHEDULE),
    )
    changes = project(History(), log)
    assert [each.by for each in changes] == [(), (), (SCHEDULE,)]
    assert not changes[-1].after_box


@pytest.mark.parametrize(
    ("mail", "members", "shown"),
    [("reminder", 1, 5), ("reminder", 5, 5), ("reminder", 7, 10), ("invitation", 7, 7)],
)
def test_a_reminder_hides_how_many_have_voted(mail, members, shown):
    meeting = Meeting("Ann")
    meeting.does(m.SendMails, mail=mail, members=members)
    assert last_change(meeting).members == shown


def test_the_history_names_the_officer_with_a_new_link():
    meeting = Meeting("Ann", "Ben")
    officers = (meeting.state.definition.officers[0], m.Officer("Ben", m.credential_hash("new")))
    asked = meeting.does(m.ChangeOfficers, officers=officers)
    meeting.does(m.ConfirmAction, command_id=asked.command_id, actor="Ben")
    assert last_change(meeting).new_links == ("Ben",)


def test_the_history_says_what_was_declined():
    meeting = Meeting("Ann", "Ben")
    asked = meeting.does(m.OpenElection)
    meeting.does(m.DeclineAction, request=asked.command_id, actor="Ben")
    change = last_change(meeting)
    assert (change.kind, change.asks_for) == ("action_declined", "election_opened")


def test_the_history_says_why_a_community_has_opened_nothing():
    event = m.OpeningReported(9, AT, bytes(16), "MI", b"", "outer", m.Report(refused="few"), b"")
    [change] = project(History(), [event])
    assert (change.community, change.step, change.refused) == ("MI", "outer", "few")


@pytest.mark.parametrize(
    ("event", "kind", "backup_at"),
    [
        (m.EpochStarted(2, "node", AT, recovered=True), RECOVERED, 0),
        (m.BackupRestored(2, "node", AT, recovered=True, backup_at=AT - 1), RESTORED, AT - 1),
    ],
)
def test_the_history_shows_where_changes_may_be_missing(event, kind, backup_at):
    [change] = project(History(), [event])
    assert (change.kind, change.backup_at) == (kind, backup_at)


def test_the_summary_counts_the_codes_that_are_missing():
    meeting = Meeting("Ann")
    meeting.does(m.AddVoters, credentials=(bytes(16),))
    missing = [project(Summary(), meeting.events[:end]).missing_codes for end in (1, 2, 3)]
    assert missing == [len(CODES), 0, 0]


def test_a_new_round_has_not_closed():
    kinds = (m.OpenElection, m.CloseElection, m.InvalidateElection, m.OpenElection)
    create = command(m.CreateElection, definition=definition())
    log = accept(Election(), create, *map(command, kinds))
    assert [project(Summary(), log[:end]).closed_at for end in (3, 5)] == [AT, 0]


@pytest.mark.parametrize(("slips", "awaits"), [(0, False), (1, True)])
def test_only_a_vote_with_members_on_paper_awaits_their_ballots(slips, awaits):
    assert Figures(status="open", closes=AT, slips=slips).awaits_paper_ballots(AT) == awaits
