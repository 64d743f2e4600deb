"""A permit lets a site send exactly one command in an officer's name, and gives nobody more."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.actors.ledger import decode_all
from ballot.election import messages as m
from ballot.election.audit import Auditor
from ballot.election.edition import with_edition
from ballot.election.permits import PERMITS_MAX, permit_hash
from tests.ballot.actors import test_officers
from tests.ballot.actors.memory_writer import TOKEN
from tests.ballot.actors.test_officers import act, office, sealed
from tests.ballot.samples import AT, KEY, command, definition

SECRET = "a random secret"


@pytest.fixture
def writer(monkeypatch):
    monkeypatch.setattr(test_officers, "definition", lambda **f: with_edition(definition(**f)))
    return sealed("Ann", "Ben", "Cat")


def permit(writer, name, step, *, follows=False):
    fields = {"step": step.command_id, "permit": permit_hash(SECRET, step), "follows": follows}
    return act(writer, name, m.PermitCommand, command=step, **fields)


def current(writer, kind, **fields):
    return command(kind, seen=office(writer, "Ann").changed, lasting=True, **fields)


def test_a_permitted_command_is_the_officers_own_and_still_needs_a_second_one(writer):
    step = current(writer, m.OpenElection)
    assert isinstance(permit(writer, "Ann", step), m.Recorded)
    assert not office(writer, "Ann").requests
    first = writer.done(step, SECRET)
    assert writer.done(step, SECRET) == writer.done(step, "Ann's token") == first
    assert [each.actor for each in office(writer, "Ann").requests] == ["Ann"]

    agreement = current(writer, m.ConfirmAction, command_id=step.command_id)
    assert permit(writer, "Ann", agreement).reason == "not_authorized"
    assert office(writer, "Ann").status == "sealed"
    permit(writer, "Ben", agreement)
    writer.done(agreement, SECRET)
    assert office(writer, "Ann").status == "open"

    auditor = Auditor(KEY)
    for entry in writer.entries:
        for _, event in decode_all(entry):
            if not isinstance(event, m.EpochStarted):
                auditor.add(event)
    assert auditor.state == writer.ledger.election


def test_the_secret_fits_no_other_command_and_the_command_no_other_secret(writer):
    step = current(writer, m.ExtendElection, closes=AT + 1000)
    permit(writer, "Ann", step)
    same_id = current(writer, m.InvalidateElection, command_id=step.command_id)
    for sent, secret in (
        (replace(step, closes=AT + 1), SECRET),
        (same_id, SECRET),
        (step, "another"),
        (step, ""),
        (step, TOKEN),
    ):
        assert writer.done(sent, secret).reason == "not_authorized"
    assert not office(writer, "Ann").requests


def test_only_an_officer_permits_and_only_what_the_rules_allow_now(writer):
    step = current(writer, m.OpenElection)
    fields = {"step": step.command_id, "permit": permit_hash(SECRET, step), "follows": True}
    by_cluster = current(writer, m.PermitCommand, actor="Ann", **fields)
    assert writer.done(by_cluster, TOKEN).reason == "not_authorized"
    assert permit(writer, "Ann", current(writer, m.ValidateElection)).reason == "bad_state"
    assert permit(writer, "Ann", replace(step, seen=1)).reason == "wrong_version"
    assert not writer.ledger.election.permits


@pytest.mark.parametrize(("revoked", "is_refused"), [("Ben", True), ("Cat", False)])
def test_a_permit_ends_with_its_officers_link(writer, revoked, is_refused):
    step = current(writer, m.InvalidateElection)
    permit(writer, "Ben", step, follows=True)
    officers = tuple(
        replace(each, token=m.credential_hash("new")) if each.name == revoked else each
        for each in office(writer, "Ann").officers
    )
    replaced = writer.done(command(m.ChangeOfficers, officers=officers), TOKEN)
    assert isinstance(replaced, m.Recorded)

    assert isinstance(writer.done(step, SECRET), m.Refused) == is_refused


def test_the_first_edition_takes_no_permits():
    writer = sealed("Ann")
    assert permit(writer, "Ann", current(writer, m.OpenElection)).reason == "bad_command"


@pytest.mark.parametrize("follows", [False, True])
def test_only_a_question_that_follows_takes_the_step_after_another_change(writer, follows):
    step = current(writer, m.OpenElection)
    permit(writer, "Ann", step, follows=follows)
    act(writer, "Ben", m.ReportDownload, members=3)
    assert isinstance(writer.done(step, SECRET), m.Recorded) == follows


def test_an_agreement_does_not_pass_to_a_new_request_with_the_same_id(writer):
    id = b"7" * m.COMMAND_ID_BYTES
    act(writer, "Ann", m.OpenElection, command_id=id)
    agreement = current(writer, m.ConfirmAction, command_id=id)
    permit(writer, "Ben", agreement, follows=True)
    act(writer, "Cat", m.InvalidateElection, command_id=id)
    assert writer.done(agreement, SECRET).reason == "not_authorized"
    assert office(writer, "Ann").status == "sealed"


def test_the_state_keeps_a_limited_number_of_permits(writer):
    for _ in range(PERMITS_MAX + 1):
        permit(writer, "Ann", current(writer, m.OpenElection))
    assert len(writer.ledger.election.permits) == PERMITS_MAX
