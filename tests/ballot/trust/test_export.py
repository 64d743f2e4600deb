"""`ballot verify` follows a secret vote from its sealed codes to its ballots."""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode
from io import BytesIO
from zipfile import ZipFile

import pytest
from msgspec import UNSET
from msgspec.structs import replace

pytest.importorskip("litestar")

from ballot.election import messages as m
from ballot.election.envelopes import short_number
from ballot.web.audit.signatures import SignedCount
from ballot.web.results.export_job import ballot_file
from ballot.web.secret import open_job
from tests.ballot.cli.test_verify_secrets import verify
from tests.ballot.samples import KEY
from tests.ballot.trust.world import IN_HALL, NEW, VOTERS, World


def exported(world, hold=World.hold):
    """Holds a vote. Returns the files of its `export.zip`, with the counts of all four sites."""

    async def run():
        await hold(world)
        counts = {}
        for name, site in world.sites.items():
            made = await world.task(name)
            restores = made.restores if world.edition else UNSET
            own = SignedCount(KEY, made.status, made.count, made.basis, restores)
            own = site._signer.sign(own)
            counts[name] = replace(own, restores=UNSET)
        asked = "export.zip", made.count.hash, counts, False, own.restores
        return await world.task("NY", ballot_file, *asked)

    with world.running(), ZipFile(BytesIO(asyncio.run(run()))) as zip:
        return {name: zip.read(name) for name in zip.namelist()}


def plain(kind="secret", **fields):
    world = World(0, kind)
    vars(world).update({"away": "", "in_hall": [], **fields})
    return world


async def with_a_new_member(world):
    await world.seal()
    await world.open()
    await world.officer(m.AddVoters, credentials=world.hashes(NEW[0]))
    await world.close()
    await world.open_envelopes()


@pytest.fixture(scope="module")
def vote():
    world = plain()
    return world, exported(world, with_a_new_member)


def with_proof(files, change):
    counts = json.loads(files["counts.json"])
    change(counts["opening"])
    return files | {"counts.json": json.dumps(counts).encode()}


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 20))]
)
def test_each_honest_vote_is_proved(seed, tmp_path, capsys):
    world = World(seed, "secret")
    code, text = verify(tmp_path, capsys, exported(world), "--all")
    assert code == 0, text
    assert ("together" in text) == ("could have read or replaced" not in text) == (not world.away)


def test_it_says_what_is_proved(vote, tmp_path, capsys):
    world, files = vote
    code, text = verify(tmp_path, capsys, files, "--all", "--code", VOTERS[0])
    assert code == 0, text
    assert "CA, MI, NY and TX opened the envelopes together." in text
    assert "Sealed with 8 codes, 1 added and 0 removed since then. Nobody has signed" in text
    assert f"was counted. Its number is {short_number(world.link(VOTERS[0]))}" in text
    envelopes = [e.envelope for e in world.log if isinstance(e, m.EnvelopeCasted)]
    for each in (*envelopes, *world.log[-4].contents):
        assert b64encode(each) not in files["counts.json"]


def test_it_says_what_is_not_proved(vote, tmp_path, capsys):
    _, files = vote
    code, text = verify(
        tmp_path, capsys, with_proof(files, lambda p: p["reports"].pop()), "--code", VOTERS[0]
    )
    assert "with this code is in the ballot box" in text
    assert code == 0 and "together" not in text and "Only CA, MI and NY have signed" in text
    older = json.loads(files["counts.json"])
    del older["opening"]
    older = files | {"counts.json": json.dumps(older).encode()}
    code, text = verify(tmp_path, capsys, older, "--all", "--code", VOTERS[0])
    assert code == 0 and "This file does not prove who opened the envelopes." in text
    assert "together" not in text and "code was counted" not in text


def test_reports_of_older_sites_name_no_ballots(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(open_job, "ballots_hash_of", lambda state: m.UNSET)
    code, text = verify(tmp_path, capsys, exported(plain()), "--all")
    assert code == 0 and "Not all of their reports say which ballots" in text


def test_a_vote_that_was_only_on_paper(tmp_path, capsys, monkeypatch):
    async def nobody(world, code):
        pass

    monkeypatch.setattr(World, "cast", nobody)
    files = exported(plain(in_hall=IN_HALL), with_a_new_member)
    code, text = verify(tmp_path, capsys, files, "--all")
    assert code == 0 and "envelopes" not in text


@pytest.mark.parametrize("method", ["approval", "star", "schulze"])
def test_other_kinds_of_ballots(method, tmp_path, capsys, monkeypatch):
    """Among them ballots that are blank or not valid, and candidates that are not sorted."""
    world = plain()
    rules = m.Rules(ties_allowed=True) if method == "schulze" else m.Rules()
    people = world.contest.candidates[::-1]
    world.contest = replace(world.contest, method=method, rules=rules, candidates=people)
    marks = iter([b"\1\1\0", b"\0\0\0", b"\11\0\0", b"\1\2\2", b"\0\1\0", b"\1\1\1", b"\5\0\3"])
    real = world.ballot
    world.ballot = lambda code, _, id: real(code, next(marks), id)
    code, text = verify(tmp_path, capsys, exported(world, with_a_new_member), "--all")
    assert code == 0, text


def test_a_vote_that_is_not_secret_says_if_it_has_other_voters(tmp_path, capsys):
    _, text = verify(tmp_path, capsys, exported(plain("named"), with_a_new_member))
    assert "Sealed with 8 voters and closed with 9. Nobody has signed" in text


DAMAGE = {
    "all chose the same": lambda p: p.update(marks=[[p["marks"][0][0], len(VOTERS)]]),
    "a huge number": lambda p: p["reports"][0]["report"].update(envelopes=10**30),
    "no marks": lambda p: p.update(marks=[]),
    "very many marks": lambda p: p["marks"].extend([["", 10**15], ["", -(10**15)]]),
    "another signature": lambda p: p["reports"][0].update(signature=p["reports"][1]["signature"]),
    "a report twice": lambda p: p["reports"].__setitem__(1, p["reports"][0]),
    "the wrong step": lambda p: p["reports"][0].update(step="inner"),
    "no word of the ballots": lambda p: p["reports"][0]["report"].pop("ballots"),
    "no inner reports": lambda p: p.update(reports=p["reports"][:2]),
    "nothing": lambda p: p.update(reports=[], marks=[]),
    "a new code is hidden": lambda p: p.update(added=[]),
    "a code that never was": lambda p: p["removed"].append("00" * 16),
    "no code": lambda p: p["removed"].append("x"),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_proof_is_found(vote, tmp_path, capsys, damage):
    code, text = verify(tmp_path, capsys, with_proof(vote[1], DAMAGE[damage]))
    assert code == 1 and "counts.json: opening: " in text, text


def test_reports_must_fit_to_the_voters_and_the_ballots(vote, tmp_path, capsys):
    """Also if all four communities have signed the count."""
    _, files = vote
    other = exported(plain(), with_a_new_member)  # the same members, with other envelopes
    proof = json.loads(other["counts.json"])["opening"]
    code, text = verify(tmp_path, capsys, with_proof(files, lambda p: p.update(proof)))
    assert code == 1 and "opened ballots that differ from those in voters.jsonl" in text
    same = files | {"ballots.jsonl": b'{"n":%d,"v":["a"]}\n' % len(VOTERS)}
    assert (
        "ballots.jsonl does not contain the ballots that were" in verify(tmp_path, capsys, same)[1]
    )


def test_four_sealed_holders_overrule_alone(vote, tmp_path, capsys):
    _, files = vote
    counts = json.loads(files["counts.json"])
    counts |= {"counts": {"MI": counts["counts"]["MI"]}, "alone": True}
    code, text = verify(tmp_path, capsys, files | {"counts.json": json.dumps(counts).encode()})
    assert code == 1
    assert "a single server, but the vote was sealed for four communities" in text
