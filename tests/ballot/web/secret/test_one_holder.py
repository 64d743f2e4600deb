"""A single server makes the key and opens both envelopes, and no cluster accepts that anew."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election.messages import KeyMade, OpenElection, SkipCommunity, ValidateElection
from ballot.election.opening import ABSENT_MS, keys_of, notes, waits_for_key
from ballot.election.rules import ballots_counted
from ballot.installation import COMMUNITIES, Installation
from ballot.office.clock import DAY_MS
from ballot.report.opening_status import KEY_IS_LOST, opening_status
from ballot.web.secret.key_file import keys_file
from ballot.web.secret.locks import unlocked
from tests.ballot.samples import KEY, ranked
from tests.ballot.secret import NAMES, Vote, audit, holders, secret_definition
from tests.ballot.web.secret.four_sites import FIVE, cluster
from tests.ballot.web.secret.one_server import OneServer, files_with

__all__ = ["cluster"]

OWN = ("MI",)


def sealed_alone():
    return Vote(secret_definition(holders=holders(OWN)))


@pytest.fixture
def server(cluster):
    """A single server with a sealed vote."""
    cluster.vote, cluster.names, cluster.installation = (
        sealed_alone(),
        OWN,
        Installation(alone=True),
    )
    return cluster


def open_voting(server):
    vote = server.vote
    server.run(lambda: not waits_for_key(vote.state.opening), OWN)
    vote.keys = keys_of(KEY, vote.state.definition, vote.state.opening)
    vote.officer(OpenElection)
    for code in FIVE:
        vote.cast(code, [2, 1, 0])
    return vote


def refusal(server, name="MI"):
    site, file = server.site(name)
    try:
        return site.refusal(site._reader.known(KEY))
    finally:
        file.close()


@pytest.mark.parametrize("fault", ["killed before", "killed after", "lost", "twice"])
def test_one_holder_opens_both_envelopes_and_deletes_its_key(server, fault):
    server.fault = fault
    vote = open_voting(server).close()
    server.run(lambda: vote.state.status == "closed", OWN)
    assert ballots_counted(audit(KEY, vote.log)) == {ranked("b a"): 5}
    assert notes(vote.state.opening, 5) == ()
    assert [each.private for each in vote.log if isinstance(each, KeyMade)] == [b"", b""]
    key = server.kept("MI")
    vote.officer(ValidateElection)
    server.run(lambda: server.kept("MI") is None, OWN)
    assert key not in keys_file(server.folder, "MI").read_bytes()


def test_nobody_can_skip_the_only_holder():
    vote = sealed_alone().open()
    for code in FIVE:
        vote.cast(code, [1, 0, 0])
    vote.close()
    vote.at += 2 * ABSENT_MS
    assert vote.officer(SkipCommunity, community="MI") == "bad_state"
    news = opening_status(vote.state.opening, 5)
    assert (news.text, news.missing) == ("The list of ballots is being recorded.", ())


@pytest.mark.parametrize("sites", [NAMES, OWN, ()], ids=["all sites", "its own", "none"])
def test_a_site_of_a_cluster_makes_no_key_alone(server, sites):
    server.installation, server.names = COMMUNITIES, sites
    server.run(names=OWN)
    assert (server.sent, server.kept("MI")) == ({}, None)
    assert refusal(server)


def test_a_vote_goes_on_after_the_server_has_grown(server):
    vote = open_voting(server)
    server.installation, server.names = COMMUNITIES, NAMES
    assert refusal(server) == ""
    assert "not the ones that this site knows" in refusal(server, "CA")
    vote.close()
    server.run(lambda: vote.state.status == "closed")
    assert ballots_counted(vote.state) == {ranked("b a"): 5}


def test_without_its_key_the_server_takes_no_ballots_and_reports_nothing(server):
    vote = open_voting(server)
    keys_file(server.folder, "MI").unlink()
    assert refusal(server) == KEY_IS_LOST
    events = len(vote.close().log)
    server.run(names=OWN)
    assert (len(vote.log), server.kept("MI")) == (events, None)


def test_a_key_that_the_log_names_is_never_made_again(server):
    server.fault = "killed after"  # so each look sends one message
    server.run(lambda: bool(server.vote.state.opening.outer.public), OWN)
    keys_file(server.folder, "MI").unlink()
    server.run(names=OWN)
    assert (server.vote.state.opening.outer.confirmed, server.kept("MI")) == (b"", None)


# ------------------------------------------------------------ with an officer and a state folder


@pytest.fixture
def files(server, tmp_path):
    """Gives the server an officer, and a place for working keys."""
    made = OneServer(tmp_path)
    server.folder, server.installation = made.folder, made.installation
    made.appoint("Ann", "ann")
    return made


def test_the_lock_is_saved_before_the_log_names_the_key(server, files):
    server.fault = "killed before"
    server.run(lambda: bool(server.sent), OWN)
    assert unlocked(*files.locks(KEY).values(), KEY, "ann") == files.working_key(KEY)


def test_a_locked_key_takes_ballots_and_the_count_waits_for_an_officer(server, files):
    vote = open_voting(server)
    files.lose_state_folder()
    keys_file(server.folder, "MI").unlink()  # no backup has it
    assert refusal(server) == ""
    events = len(vote.close().log)
    server.run(names=OWN)
    assert len(vote.log) == events
    files.visit("ann")
    server.installation = replace(files.installation, alone=False)  # it has grown meanwhile
    server.names = NAMES
    server.run(lambda: vote.state.status == "closed", OWN)
    assert ballots_counted(vote.state) == {ranked("b a"): 5}


def test_a_backup_from_between_the_messages_about_the_key_is_enough(server, files):
    server.fault = "killed after"  # so each look sends one message
    server.run(lambda: bool(server.vote.state.opening.outer.public), OWN)
    files.lose_state_folder()
    server.run(names=OWN)
    assert (server.vote.state.opening.outer.confirmed, files.working_key(KEY)) == (b"", None)
    files.visit("ann")
    vote = open_voting(server).close()
    server.run(lambda: vote.state.status == "closed", OWN)
    assert ballots_counted(audit(KEY, vote.log)) == {ranked("b a"): 5}


@pytest.mark.parametrize("end", ["final", "90 days"])
def test_the_working_key_goes_once_the_journal_has_the_list_and_the_locks_later(server, files, end):
    vote = open_voting(server).close()
    server.run(lambda: vote.state.status == "closed", OWN)
    server.run(names=OWN)
    key, (lock,) = files.working_key(KEY), files.locks(KEY).values()
    assert key
    server.journal_has_all = True
    server.run(names=OWN)
    assert files.visit("ann") == []  # also if the site has not read the vote yet
    assert not files_with(key, files.key_dir) and files.locks(KEY)
    if end == "final":
        vote.officer(ValidateElection)
    else:
        server.stats, server.later_ms = {"closed_at": 1}, 91 * DAY_MS
    server.run(lambda: not files.keys.elections(), OWN)
    assert not files_with(lock, files.folder)


def test_a_lock_helps_if_a_recovery_undoes_the_opening_all_the_same(server, files):
    vote = open_voting(server).close()
    files.keys.delete_working_key(KEY)
    server.run(names=OWN)
    assert files.visit("ann") == [KEY]
    server.run(lambda: vote.state.status == "closed", OWN)
