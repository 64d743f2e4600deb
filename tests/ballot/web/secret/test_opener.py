"""The sites of four communities make keys and open envelopes, whatever happens to them."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from ballot.election.codes import code_hash
from ballot.election.messages import (
    AskForKey,
    EnvelopeCasted,
    EnvelopesOpened,
    KeyAsked,
    KeyMade,
    MakeKey,
    OpenElection,
    Report,
    ValidateElection,
)
from ballot.election.opening import keys_of, waits_for_key
from ballot.election.rules import ballots_counted, evolve
from ballot.election.state import Election
from ballot.web.audit import audited_log
from ballot.web.base.in_job import JobError
from ballot.web.secret import open_job
from ballot.web.secret.key_file import keys_file
from ballot.web.secret.open_job import Opened
from ballot.web.secret.opener import Opener
from tests.ballot.samples import KEY, ranked
from tests.ballot.secret import CODES, NAMES, signer
from tests.ballot.web.secret.four_sites import FIVE, NODES, Killed, cluster

__all__ = ["cluster"]  # fixtures

DAY_SECONDS = 86_400


def hold(cluster, codes=FIVE):
    """Lets people vote as soon as all keys are there, and closes the vote."""
    vote = cluster.vote
    cluster.run(lambda: not waits_for_key(vote.state.opening))
    vote.keys = keys_of(KEY, vote.state.definition, vote.state.opening)
    vote.officer(OpenElection)
    for code in codes:
        vote.cast(code, [1, 2, 0])
    vote.close()


def messages(cluster):
    """Returns who has said what in the log."""
    return [(e.actor, e.kind) for e in cluster.log if e.actor in NAMES]


# --- four sites ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "fault",
    [
        "lost",
        *(
            pytest.param(fault, marks=pytest.mark.long)
            for fault in ("", "unanswered", "twice", "killed before", "killed after")
        ),
    ],
)
def test_four_sites_open_a_vote_whatever_happens_to_their_messages(cluster, capsys, fault):
    cluster.fault = fault
    hold(cluster)
    assert cluster.vote.state.status == "opening"
    cluster.run(lambda: cluster.vote.state.status == "closed")
    assert ballots_counted(cluster.vote.state) == {ranked("a b"): 5}
    kinds = [kind for _, kind in messages(cluster)]
    assert kinds.count("key_made") == 2 and kinds.count("opening_reported") == 4
    if fault in ("", "twice"):
        assert capsys.readouterr().err == ""


@pytest.mark.long
def test_the_partner_records_the_list_if_the_first_community_does_not(cluster):
    hold(cluster)
    cluster.run(lambda: "CA" in cluster.vote.state.opening.outer.reports, ["CA"])
    cluster.run(lambda: cluster.vote.state.opening.outer.complete, ["MI"])
    cluster.run(lambda: cluster.vote.state.status == "closed", ["NY", "TX"])
    assert ("MI", "envelopes_opened") in messages(cluster)


# --- what other communities say ------------------------------------------------------------------


@pytest.mark.long
def test_no_site_makes_a_key_if_a_community_has_another_key_than_the_vote_says(cluster):
    cluster.keys["TX"] = "00" * 32
    cluster.run(names=NAMES[:3])
    assert messages(cluster) == []
    for name in NAMES[:3]:
        problem = cluster.openers[name].problem(cluster.vote.state.definition)
        assert problem == "The current key of TX does not match the one recorded for this vote."
    cluster.keys["TX"] = signer("TX").public_key().public_bytes_raw().hex()
    hold(cluster)


@pytest.mark.long
def test_no_site_makes_a_key_before_all_communities_have_shown_theirs(cluster):
    key, cluster.keys["TX"] = cluster.keys["TX"], None
    cluster.run(names=NAMES[:3])
    assert messages(cluster) == []
    assert cluster.openers["CA"].problem(cluster.vote.state.definition) == ""
    cluster.keys["TX"] = key
    hold(cluster)


@pytest.mark.long
def test_a_key_that_cannot_be_used_is_named_once(cluster, capsys):
    """TX and CA sign bytes that are no keys."""
    vote, line = cluster.vote, f"envelopes: {KEY}: {{}} has sent a key that cannot be used\n"
    vote.says("TX", AskForKey, KeyAsked, "inner", letter=b"no key")
    cluster.run(names=["NY"])
    assert capsys.readouterr().err == line.format("TX")
    cluster.run(names=["MI"])
    vote.says("CA", MakeKey, KeyMade, "outer", public=b"public", private=b"x" * 200)
    cluster.run(names=["MI"])
    assert capsys.readouterr().err == line.format("CA")
    assert waits_for_key(vote.state.opening) == "MI"


@pytest.mark.long
def test_a_site_asks_nobody_for_the_key_of_a_vote_with_a_result(cluster):
    cluster.run()
    assert cluster.asked
    cluster.asked, cluster.stats = 0, {"status": "closed"}
    cluster.run()
    assert cluster.asked == 0


@pytest.mark.long
def test_a_report_names_its_ballots_even_if_a_site_is_silent(cluster):
    hold(cluster)
    cluster.keys["NY"] = None
    reports = cluster.vote.state.opening.outer.reports
    cluster.run(lambda: "CA" in reports, ["CA"])
    assert reports["CA"].ballots


# --- the file ------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize(
    ("status", "days", "is_kept"),
    [
        ("sealed", 0, True),
        ("opening", 89, True),
        ("closed", 89, True),
        ("opening", 91, False),
        ("closed", 91, False),
        ("certified", 1, False),
        ("voided", 1, False),
        ("voided", 0, False),  # before it has opened
    ],
)
def test_when_keys_are_deleted(cluster, monkeypatch, status, days, is_kept):
    hold(cluster)
    private = {name: cluster.kept(name) for name in NAMES}
    assert all(private.values())
    if status == "certified":  # the site believes that only after its audit
        cluster.run(lambda: cluster.vote.state.status == "closed")
        cluster.vote.officer(ValidateElection)
    cluster.stats = {"status": status, "closed_at": 1 if days else 0}  # the writer says 1970
    cluster.run()
    cluster.later_ms = 1000 * days * DAY_SECONDS
    cluster.run()
    for name in NAMES:
        assert (cluster.kept(name) is not None) == is_kept
        content = keys_file(cluster.folder, name).read_bytes()
        assert (private[name] in content) == is_kept


@pytest.mark.long
def test_a_site_without_its_key_starts_no_process_again_and_again(cluster, capsys):
    hold(cluster)
    keys_file(cluster.folder, "CA").unlink()
    cluster.tasks = 0
    cluster.run(names=["CA"])
    assert cluster.tasks == 0
    assert capsys.readouterr().err.count("\n") == 1


def test_a_file_that_cannot_be_written_gives_one_line(cluster, capsys):
    site, file = cluster.site("MI")
    file.file.unlink()  # SQLite does not write into a file without a name
    cluster.site = lambda name: (site, file)
    cluster.run(names=["MI"])
    assert messages(cluster) == []
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"envelopes: MI: {file.file}: ")


@pytest.mark.long
def test_nothing_is_opened_if_the_site_cannot_note_it(cluster):
    hold(cluster)
    file = keys_file(cluster.folder, "CA")
    file.write_bytes(b"x" * 8192)
    with pytest.raises(JobError, match=f"^{file}: file is not a database$"):
        opened(cluster, "outer", "CA")


# --- which envelopes a community opens -----------------------------------------------------------


def opened(cluster, step, name):
    """Returns what the process of a site answers."""
    copy, file = audited_log.LogCopy(name, KEY, NODES[0]), keys_file(cluster.folder, name)
    return asyncio.run(audited_log.with_log(copy, open_job.open_envelopes, step, file))


@pytest.mark.long
def test_after_a_recovery_nobody_opens_other_envelopes(cluster, monkeypatch):
    """Two lists that differ by one ballot would show this ballot."""
    hold(cluster, CODES[:6])
    log, last = [*cluster.log], code_hash(CODES[5], "secret").hex()

    def killed(*_):
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(open_job, "contents_of", killed)
        with pytest.raises(Killed):  # it has noted what it opens before it does
            opened(cluster, "outer", "CA")
    others = enumerate((event for event in log if event.actor != last), start=1)
    cluster.log[:] = [msgspec.structs.replace(event, version=n) for n, event in others]
    assert opened(cluster, "outer", "CA") == Opened(Report(refused="others"))
    assert opened(cluster, "outer", "MI").report.envelopes == 5  # it has opened nothing before
    cluster.log[:] = log
    assert opened(cluster, "outer", "CA").report.envelopes == 6


@pytest.mark.long
def test_a_site_that_goes_on_reads_the_log_again_after_a_recovery(cluster):
    """The recovered log has neither the last ballot, nor the report of the site."""
    hold(cluster, CODES[:6])
    vote, lost = cluster.vote, []
    last = max(n for n, event in enumerate(vote.log) if isinstance(event, EnvelopeCasted))

    def reported_again():
        report = vote.state.opening.outer.reports.get("CA")
        if report is None or lost:
            return report
        lost[:], vote.log[last:], vote.state = vote.log[last:], [], Election()
        for event in vote.log:
            evolve(vote.state, event)
        vote.at += 1
        vote.close()
        return None

    cluster.run(reported_again, ["CA"])
    assert reported_again() == Report(refused="others")


@pytest.mark.long
def test_a_copy_that_is_behind_opens_nothing(cluster):
    hold(cluster)
    cluster.run(lambda: cluster.vote.state.opening.outer.complete, NAMES[:2])
    (event,) = [each for each in cluster.log if isinstance(each, EnvelopesOpened)]
    cluster.log.remove(event)
    with pytest.raises(JobError, match="does not have all envelopes"):
        opened(cluster, "inner", "NY")
    cluster.log.append(event)
    assert opened(cluster, "inner", "NY").report.envelopes == 5


@pytest.mark.long
def test_an_exception_while_deleting_old_keys_stops_no_other_work(cluster, monkeypatch, capsys):
    monkeypatch.setattr(Opener, "_is_over", lambda *_: 1 / 0)
    cluster.run(until=lambda: all(map(cluster.kept, NAMES)))
    assert "ZeroDivisionError" in capsys.readouterr().err
