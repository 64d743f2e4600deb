"""What sites do with a log that they cannot trust: they send, take, open and sign nothing."""

from __future__ import annotations

import asyncio
from functools import wraps
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from pathlib import Path

from ballot.election import messages as m
from ballot.election.opening import ABSENT_MS, keys_of, waits_for_key
from ballot.election.projections import Figures
from ballot.web.audit import audited_log, log_jobs
from ballot.web.audit.log_jobs import LogIsBroken
from ballot.web.audit.signatures import Signer
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.jobs import CountError
from ballot.web.results.count_job import Counted
from ballot.web.results.counts import Counts
from ballot.web.secret import opener
from ballot.web.secret.key_file import DEFINITION
from ballot.web.secret.open_job import open_envelopes
from ballot.web.voting import vote_routes
from ballot.web.voting.ballot_page import WriterClient
from otp.replication.messages import batch, entry_after
from tests.ballot.samples import KEY
from tests.ballot.secret import NAMES, holders, signer
from tests.ballot.trust.world import STRANGERS, VOTERS, World
from tests.support.errors import raises


def simple_world():
    made = World(0, "secret")
    made.officers, made.writer, made.away, made.in_hall = ["Ann"], "CA", "", []
    made.placement = replace(made.placement, writer="CA-A-1")
    for known in made.known.values():
        known.record = made.placement
    return made


@pytest.fixture
def world():
    made = simple_world()
    with made.running():
        yield made


def in_loop(test):
    return wraps(test)(lambda *args, **kwargs: asyncio.run(test(*args, **kwargs)))


def forge(world, kind, *fields, actor="Ann"):
    world.append(kind(0, world.now, world.dice.randbytes(16), actor, bytes(16), *fields))


def kinds_by(world, name):
    return [event.kind for event in world.log if event.actor == name]


async def closed(world):
    await world.seal()
    await world.open()
    await world.officer(m.CloseElection)


# --- keys ----------------------------------------------------------------------------------------


@in_loop
async def test_no_site_sends_its_key_for_a_letter_of_the_writer(world):
    await world.seal()
    forge(world, m.KeyAsked, "inner", b"the letter of the writer", b"", actor="TX")
    await world.sites_work()
    assert [event.kind for event in world.log[2:]] == ["key_asked"]
    assert world.known["NY"].broken == Broken("key_asked", "TX has not signed this", "CA-A-1")
    assert "breaks a rule" in world.sites["NY"].refusal(world.reads("NY"))


@in_loop
async def test_holders_must_be_the_communities_that_a_site_knows(world):
    await world.seal(holders=holders(("CA", "Mi", "Ny", "Tx")))
    await world.sites_work()
    assert len(world.log) == 2
    for name, site in world.sites.items():
        assert "not the ones that this site knows" in site.refusal(world.reads(name))


async def page_of(site, *questions):
    async def envelope_keys(known):
        return dict.fromkeys(("outer", "inner"), b"signed by the holders"), ""

    writer_client = SimpleNamespace(opener=site, envelope_keys=envelope_keys)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(vote_routes, "SecretBallotPage", lambda *_: "a ballot")
        return await vote_routes._secret_vote(KEY, [*questions], writer_client, {}, bool)


@in_loop
async def test_each_question_needs_the_right_holders_and_a_site_that_has_checked_them(world):
    await world.seal()
    await world.open()
    site, first = world.sites["NY"], world.reads("NY")
    assert await page_of(site, first) == "a ballot"
    assert "cannot check the keys" in await page_of(None, first)
    own = (*holders()[:3], m.Holder("TX", holders(("Eve",))[0].key))
    second = KnownElection(
        "lake/2", first.record, replace(first.sealed, holders=own), Figures("open")
    )
    assert "key of TX does not match" in await page_of(site, first, second)
    changed = replace(first, definition=replace(first.sealed, title="Another question"))
    assert "its key for a different vote" in await page_of(site, changed)


@in_loop
async def test_a_site_without_its_key_file_asks_the_others_before_it_takes_ballots(world):
    await world.seal()
    await world.open()
    world.files["NY"].forget(KEY)
    site, known = world._site("NY"), world.reads("NY")
    assert site._is_unchecked(known) and site.refusal(known) == ""
    del site._keys["TX"]
    assert site.refusal(known) == opener.CANNOT_CHECK


@in_loop
async def test_keys_that_other_holders_have_signed_do_not_stay(world):
    """After a restart, the copy of another community can be the first to answer."""
    await world.seal()
    await world.open()
    site, known = world.sites["NY"], world.reads("NY")
    writer_client = WriterClient(site._reader, {}, site)
    assert len((await writer_client.envelope_keys(known))[0]) == 2
    known.definition = replace(known.sealed, holders=holders(("A", "B", "C", "D")))
    assert (await writer_client.envelope_keys(known))[0] == {}
    known.stats = Figures("opening")
    assert await vote_routes._keys(writer_client, known) == {"outer": b"", "inner": b""}


@pytest.mark.parametrize("is_older", [False, True])
@in_loop
async def test_the_others_go_on_if_a_community_is_set_up_anew(world, is_older):
    """Also in a vote that was open before the upgrade: its key files have no definition."""
    await world.seal()
    await world.open()
    world.files["TX"].forget(KEY)
    for name in NAMES:
        if is_older:
            world.files[name]._run("delete from kept where name = ?", DEFINITION)
        world.sites[name] = world._site(name)  # a restart
        world.sites[name]._keys["TX"] = "00" * 32
    refusals = [site.refusal(world.reads(name)) for name, site in world.sites.items()]
    assert refusals == [
        "",
        "",
        "",
        "The current key of TX does not match the one recorded for this vote.",
    ]
    await world.officer(m.CloseElection)
    world.away = "TX"
    await world.open_envelopes()
    assert world.state.status == "closed"
    new = Signer("TX", signer("new"))
    counts = Counts(world.sites["TX"]._reader, new)
    assert not (await counts.result(world.reads("TX"))).count.signature  # it would look forged


# --- envelopes -----------------------------------------------------------------------------------


@in_loop
async def test_a_site_stops_at_a_broken_rule_and_keeps_its_keys(world, capsys):
    await world.seal()
    await world.open()
    forge(world, m.VotersRemoved, (), world.hashes(STRANGERS[0]), 0)
    await world.cast(STRANGERS[0])
    await world.officer(m.CloseElection)
    await world.sites_work()
    assert "opening_reported" not in kinds_by(world, "MI")
    assert capsys.readouterr().err.count("voters_removed: ") == 2  # once at CA, and once at MI
    forge(world, m.ElectionValidated)
    world.reads("MI")
    await world.sites["MI"]._forget(KEY, world.now)
    assert world.files["MI"].get(KEY, "key")
    world.now += 1000 * opener.KEPT_SECONDS + 1
    await world.sites["MI"]._forget(KEY, world.now)
    assert world.files["MI"].elections() == []


@in_loop
async def test_officers_can_declare_such_a_vote_void(world):
    await closed(world)
    forge(world, m.ActionDeclined, bytes(16))
    await world.sites_work()
    await world.officer(m.InvalidateElection)
    assert world.reads("MI").stage().status == "Declared void"
    await world.sites["MI"]._forget(KEY, world.now)
    assert world.files["MI"].elections() == []


@in_loop
async def test_no_list_leaves_a_site_for_a_report_that_its_partner_has_not_signed(world):
    await closed(world)
    await world.sites["MI"]._poll(world, world.reads("MI"))
    forge(world, m.OpeningReported, "outer", world.log[-1].report, b"", actor="CA")
    await world.sites["MI"]._poll(world, world.reads("MI"))
    assert world.log[-1].kind == "opening_reported" and not world.refused


@in_loop
async def test_a_report_about_another_log_is_not_believed(world):
    """In the copy of MI, all members have other codes. Both logs keep all rules."""
    await closed(world)
    other = simple_world()
    other.files, other.sites = world.files, world.sites
    for event in world.log[: -len(VOTERS) - 1]:
        other.append(event)
    other.dice.seed("other ids")
    await other.officer(m.AddVoters, credentials=other.hashes(*STRANGERS))
    for code in (*STRANGERS, *VOTERS[len(STRANGERS) :]):
        await other.cast(code)
    await other.officer(m.CloseElection)
    world.entries_on = lambda node: other.entries if node.startswith("MI") else world.entries
    await world.sites["MI"]._poll(other, world.reads("MI"))
    report = other.log[-1]
    assert (report.kind, report.report.envelopes) == ("opening_reported", len(VOTERS))
    world.append(report)
    with raises(LogIsBroken, "MI", "ballots", broken__event="opening_reported"):
        await world.task("NY", audited_log.state_of_log)


@in_loop
async def test_the_writer_cannot_invent_the_day_before_a_skip(world):
    await closed(world)
    await world.sites_work(away="MI")
    really = world.now
    world.now += ABSENT_MS
    await world.officer(m.SkipCommunity, community="MI")
    contents = next(iter(world.sites["CA"]._lists.values())).contents
    forge(world, m.EnvelopesOpened, "outer", tuple(contents), True, actor="CA")
    world.now = really
    await world.sites_work(away="MI")
    assert "opening_reported" not in kinds_by(world, "NY")
    with pytest.raises(CountError, match="too early"):
        await world.task("NY", open_envelopes, "inner", Path("NY"))
    world.now += ABSENT_MS
    await world.sites_work(away="MI")
    assert world.state.status == "closed"


@in_loop
async def test_no_site_signs_before_the_day_of_an_inner_community_has_passed(world):
    await closed(world)
    await world.sites_work(away="TX")
    really = world.now
    world.away = "TX"
    await world.open_envelopes()
    await world.officer(m.ValidateElection)
    site, known = world.sites["MI"], world.reads("MI")
    for world.now, is_signed in ((really, False), (really + ABSENT_MS, True)):
        await site._forget(KEY, world.now)
        counts = Counts(site._reader, site._signer, opener=site)
        assert bool((await counts.result(known)).count.signature) == is_signed


@in_loop
async def test_an_epoch_with_an_impossible_time_breaks_a_rule(world):
    """It is no event of the election, but the history has it."""
    await closed(world)
    began = msgspec.msgpack.encode(m.EpochStarted(1, "CA-A-1", 1 << 62, recovered=True))
    world.entries.append(entry_after(world.entries[-1].id, 1, batch([began])))
    with raises(LogIsBroken, "time", broken__event="epoch_started"):
        await world.task("NY", audited_log.state_of_log)


@in_loop
async def test_a_writer_gets_no_report_without_ballots_by_claiming_an_older_version(world):
    await closed(world)
    old = m.Refused("older_version", "NY-A-1 runs an older version: upgrade it first")

    async def command(sent, timeout):
        return old if sent.report.ballots else await world.command(sent)

    await world.sites["MI"]._poll(SimpleNamespace(command=command), world.reads("MI"))
    assert "MI" not in world.state.opening.outer.reports


# --- the own copy --------------------------------------------------------------------------------


def without_copy(world, name):
    async def read_log(copy, add, real=audited_log._read_log):
        if copy.node.startswith(name):
            raise audited_log.CopyError("away")
        await real(copy, add)

    return read_log


@in_loop
async def test_without_its_own_copy_a_site_sends_nothing_and_signs_nothing(world):
    await world.seal()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(audited_log, "_read_log", without_copy(world, "MI"))
        await world.sites_work()
        assert waits_for_key(world.state.opening) == "MI"
    await world.open()
    assert len(keys_of(KEY, world.state.definition, world.state.opening)) == 2
    await world.officer(m.CloseElection)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(audited_log, "_read_log", without_copy(world, "MI"))
        await world.sites_work()
        assert "opening_reported" not in kinds_by(world, "MI")
    await world.sites_work()
    site = world.sites["MI"]
    counts = Counts(site._reader, site._signer)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(audited_log, "_read_log", without_copy(world, "MI"))
        count = (await counts.result(world.reads("MI"))).count
        assert not count.node.startswith("MI") and not count.signature
        patch.setattr("ballot.web.results.counts.AGAIN_SECONDS", 0)
        patch.setattr(audited_log, "_read_log", audited_log._read_log.__defaults__[0])
        assert (await counts.result(world.reads("MI"))).count.signature


@in_loop
async def test_a_site_signs_the_status_of_its_own_log(world):
    await closed(world)
    await world.sites_work()
    site, known = world.sites["MI"], world.reads("MI")
    known.stats = replace(known.stats, status="certified")  # says another community
    assert (await Counts(site._reader, site._signer).result(known)).status == "closed"


@in_loop
async def test_after_a_failed_audit_a_site_asks_no_other_copy(world, monkeypatch):
    await closed(world)
    await world.sites_work()
    wrong = m.ActionDeclined(len(world.log) + 1, world.now, bytes(16), "Ann", b"", b"")
    began = m.EpochStarted(7, "TX-B-1", world.now)
    blamed = m.EpochStarted(7, "NY-A-1", world.now)
    own, asked = [*world.entries], []
    for events in ([began], [blamed, wrong]):
        own.append(entry_after(own[-1].id, 7, batch([*map(msgspec.msgpack.encode, events)])))
    world.entries_on = lambda node: asked.append(node) or (own if "MI" in node else world.entries)
    for _ in range(2):
        with raises(LogIsBroken, broken__event="action_declined", broken__writer="TX-B-1"):
            await world.task("MI")
    assert asked == ["MI-A-1"]
    monkeypatch.setattr(log_jobs, "BROKEN_SECONDS", 0)
    own[:] = world.entries  # `ballot recover` has gone on with an earlier log
    assert isinstance(await world.task("MI"), Counted)
    assert world.known["MI"].broken is None


@in_loop
async def test_a_site_reads_a_log_only_when_it_has_something_to_do(world, monkeypatch):
    monkeypatch.setattr(opener, "AGAIN_SECONDS", 60)
    asked = []
    world.entries_on = lambda node: asked.append(node) or world.entries
    await world.seal()
    await world.open()
    await world.sites_work()
    assert len(asked) == 6  # one for each message about a key
