"""The key of a community, and what it signs."""

from __future__ import annotations

import stat
from functools import cache
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs
from ballot.election.messages import Choice
from ballot.election.validation import KIND_OF_METHOD, NOT_TALLIED, choice_problem
from ballot.files.dataset import exported
from ballot.files.export.folder import load, save
from ballot.web.audit.signatures import (
    KeyProblem,
    SignedCount,
    basis_of,
    basis_text,
    count_text,
    fingerprint,
    load_signer,
    signatures_fit,
)
from ballot.web.base.api_types import Basis, Count
from ballot.web.results.count_job import Counted
from ballot.web.results.exports import signed_counts
from tests.ballot.samples import chosen, contest, definition, ranked

PUBLIC = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
SIGNATURE = (
    "d03e981b90a2a68cf493cbb97cbc3f3982299cafd55df8af01ded828a65072fd"
    "f7822471d953cab42e4a36c2086a22db2c4419d01651c6034e69a59080a0dd0c"
)


def scores(*cells: str) -> Choice:
    """Scores of one-letter candidates: those with 5, with 4, and so on."""
    return Choice("s", tuple(tuple(cell) for cell in cells))


COUNT = Count("CA", "CA-A-1", 9, "aa", "bb", 1_700_000_000, PUBLIC)


def test_the_signed_texts_never_change() -> None:
    """Signatures from years ago must still fit."""
    signed = SignedCount("lake/site", "closed", COUNT, Basis("cc", 60, "dd"))
    head = b'{"at":1700000000,'
    rest = (
        b'"community":"CA","hash":"bb","key":"lake/site","log":"aa",'
        b'"node":"CA-A-1","position":9,"public_key":"' + PUBLIC.encode() + b'","status":"closed"}'
    )
    basis = b'"basis":{"ballots":"cc","eligible":60,"lot":"dd"},'
    assert count_text(signed) == b"ballot-count/1\n" + head + rest
    assert basis_text(signed) == b"ballot-basis/1\n" + head + basis + rest
    assert fingerprint(PUBLIC) == "21fe-31df-a154-a261-626b"
    old = SignedCount("lake/site", "closed", replace(COUNT, signature=SIGNATURE))
    assert signatures_fit(old)


@pytest.mark.parametrize(
    ("method", "ballots", "lines"),
    [
        (
            "irv",
            {ranked("b a"): 1, ranked("a - c"): 2, ranked("a cb"): 1, ranked("a bc"): 1},
            b'{"n":2,"r":[["a"],[],["c"]]}\n'
            b'{"n":2,"r":[["a"],["b","c"]]}\n'
            b'{"n":1,"r":[["b"],["a"]]}\n',
        ),
        (
            "approval",
            {chosen("a", "cb"): 3, chosen("a", "bc"): 1, chosen("a", ""): 1},
            b'{"n":1,"a":[]}\n{"n":4,"a":["b","c"]}\n',
        ),
        (
            "star",
            {scores("cb", "", "a"): 3, scores("bc", "", "a"): 1},
            b'{"n":4,"s":{"b":5,"c":5,"a":3}}\n',
        ),
    ],
)
def test_the_signed_ballots_are_the_lines_of_an_export_in_one_order(
    method: str, ballots: dict[Choice, int], lines: bytes
) -> None:
    """These bytes must never change: communities have signed their hash."""
    what, inputs = contest(method), CountInputs(eligible=60, lot="dd")
    assert basis_of(what, ballots, inputs) == Basis(sha256(lines).hexdigest(), 60, "dd")
    assert basis_of(what, dict(reversed(ballots.items())), inputs).ballots == (
        sha256(lines).hexdigest()
    )


@cache
def boxes(method: str) -> st.SearchStrategy[dict[Choice, int]]:
    """Each ballot that an election accepts, also with empty and equal ranks in any order."""
    what = contest(method)
    cell = st.lists(st.sampled_from("abc*"), max_size=3).map(tuple)
    marks = st.lists(cell, max_size=4).map(tuple)
    kind = KIND_OF_METHOD[what.method]
    if kind in "av":
        marks = cell.map(lambda chosen: (chosen,))
    usual = st.builds(Choice, st.just(kind), marks)
    others = st.sampled_from(NOT_TALLIED).map(lambda word: Choice("x", ((word,),)))
    accepted = st.one_of(usual, others).filter(lambda choice: choice_problem(what, choice) is None)
    return st.dictionaries(accepted, st.integers(1, 9))


@pytest.mark.long
@pytest.mark.parametrize("method", ["irv", "approval", "plurality", "star", "schulze"])
@settings(max_examples=50, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_who_reads_an_export_finds_the_signed_ballots(method: str, data: st.DataObject) -> None:
    """Otherwise a true file would look changed."""
    what = definition(method)
    ballots = data.draw(boxes(method))
    pairs = ((n, choice) for choice, n in ballots.items())
    with TemporaryDirectory() as folder:
        path = Path(folder, "export")
        save(exported(path, "lake/site", what, pairs, CountInputs(eligible=None, lot="dd")))
        read = load(path)
    signed = basis_of(what.contest, ballots, CountInputs(lot="dd"))
    assert basis_of(read.definition.contest, read.choices, read.inputs) == signed


def test_a_community_keeps_its_key(tmp_path: Path) -> None:
    first, again = load_signer(tmp_path, "CA"), load_signer(tmp_path, "CA")
    assert first.community == again.community
    assert load_signer(tmp_path, "MI").community.public_key != first.community.public_key
    files = sorted(tmp_path.iterdir())
    assert [file.name for file in files] == ["community-CA.key", "community-MI.key"]
    assert {stat.S_IMODE(file.stat().st_mode) for file in files} == {0o600}


@pytest.mark.parametrize(
    ("content", "text"), [(b"", "is damaged"), (b"-----BEGIN", "is damaged"), (None, "No such")]
)
def test_a_problem_with_the_key_is_one_sentence(
    tmp_path: Path, content: bytes | None, text: str
) -> None:
    folder = tmp_path if content is not None else tmp_path / "missing"
    if content is not None:
        (folder / "community-CA.key").write_bytes(content)
    with pytest.raises(KeyProblem, match=text):
        load_signer(folder, "CA")


def test_signatures_fit_only_their_own_election_status_count_and_basis(tmp_path: Path) -> None:
    signer = load_signer(tmp_path, "CA")
    count = replace(COUNT, public_key="")
    signed = signer.sign(SignedCount("lake/site", "closed", count, Basis("cc", 60, "dd")))
    assert signatures_fit(signed)
    assert signatures_fit(replace(signed, basis=UNSET))
    assert not signatures_fit(replace(signed, key="lake/other"))
    assert not signatures_fit(replace(signed, status="certified"))
    other = load_signer(tmp_path, "MI").community.public_key
    for changes in ({"at": 1}, {"hash": "cc"}, {"public_key": other}, {"signature": "xx"}):
        assert not signatures_fit(replace(signed, count=replace(signed.count, **changes)))
    first = signed.count.signature
    for changes in ({"ballots": "bb"}, {"eligible": 6}, {"lot": ""}, {"signature": first}):
        assert not signatures_fit(replace(signed, basis=replace(signed.basis, **changes)))
    later = signer.sign(replace(signed, count=replace(count, at=1)))
    assert not signatures_fit(replace(signed, basis=later.basis)), "it is for its own count only"
    assert not signatures_fit(replace(signed, basis=replace(signed.basis, signature=UNSET)))


def test_an_export_has_the_signatures_of_older_sites_and_no_wrong_ones(tmp_path: Path) -> None:
    """A wrong signature would spoil the file: `ballot verify` accepts none."""
    basis = Basis("cc", 60, "dd")
    signed = {
        name: load_signer(tmp_path, name).sign(
            SignedCount("lake/site", "closed", replace(COUNT, community=name), basis)
        )
        for name in ("CA", "MI", "NY")
    }
    older = replace(signed["MI"], basis=UNSET)
    wrong = replace(signed["NY"], basis=replace(signed["NY"].basis, eligible=6))
    own = Counted(signed["CA"].count, (), b"", "", None, signed["CA"].basis)
    others = {"MI": older, "NY": wrong, "TX": "did not answer"}
    assert signed_counts("lake/site", own, others) == {
        "CA": signed["CA"],
        "MI": older,
        "NY": "sent a wrong signature",
        "TX": "did not answer",
    }
