"""`ballot verify`: what it says about a good export, and about each kind of damage."""

from __future__ import annotations

import functools
import json
import operator
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ballot.cli import command_line
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import (
    UNCHANGED,
    CandidateChanges,
    Definition,
    NewName,
    Officer,
    Paper,
    Rules,
)
from ballot.election.state import Status
from ballot.files.dataset import exported
from ballot.files.export.folder import encoded
from ballot.i18n.numbers import listing
from ballot.web.audit.signatures import (
    SignedCount,
    SignedCounts,
    Signer,
    basis_of,
    hash_of,
    load_signer,
)
from ballot.web.base.api_types import Count, Restores
from ballot.web.results.export_job import zipped
from tests.ballot.samples import contest, definition, ranked

KEY = "lake/site"
BALLOTS = {ranked("a b"): 6, ranked("b"): 3, ranked("c b"): 1}
ONLY_RESULT = "Only the result is proven"
Files = dict[str, Any]


@pytest.fixture(autouse=True)
def one_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the parser of the command line once for each test: it takes longer than the command."""
    monkeypatch.setattr(command_line, "_parser", functools.cache(command_line._parser))


def signers(folder: Path) -> dict[str, Signer]:
    return {name: load_signer(folder, name) for name in ("CA", "MI", "NY", "TX")}


def export(
    folder: Path,
    what: Definition | None = None,
    *,
    older: str = "",
    status: Status = "certified",
    eligible: int | None = None,
    changes: CandidateChanges = UNCHANGED,
) -> Files:
    """The files of an election that four communities have counted and signed.

    The sites of the `older` ones sign only the result.
    """
    what = what or definition()
    ballots = ((n, choice) for choice, n in BALLOTS.items())
    inputs = CountInputs(lot="seed", eligible=eligible, changes=changes)
    result = count(what, BALLOTS, inputs)
    basis = basis_of(what.contest, BALLOTS, inputs)
    counts: dict[str, SignedCount | str] = {}
    for name, signer in signers(folder).items():
        own = Count(name, f"{name}-A-1", 9, "aa", hash_of(result), 1_700_000_000)
        own_basis = UNSET if name in older else basis
        none = Restores(name, ()) if what.edition else UNSET
        signed = signer.sign(SignedCount(KEY, status, own, own_basis, none))
        counts[name], restores = msgspec.structs.replace(signed, restores=UNSET), signed.restores
    data = exported(Path(), KEY, what, ballots, inputs)
    evidence = SignedCounts(result, counts, restores=restores)
    files = {**encoded(data), "counts.json": msgspec.json.encode(evidence)}
    return {name: text if name.endswith("l") else json.loads(text) for name, text in files.items()}


def write(folder: Path, files: Files) -> Path:
    texts = {
        name: content if isinstance(content, bytes) else json.dumps(content).encode()
        for name, content in files.items()
    }
    file = folder / "export.zip"
    file.write_bytes(zipped(texts, 1_700_000_000))
    return file


def verify(capsys: pytest.CaptureFixture[str], *words: str | Path) -> tuple[int, str]:
    """The exit code and everything that is printed."""
    code = command_line.main(["verify", *map(str, words)])
    output = capsys.readouterr()
    assert "Traceback" not in output.err
    return code, output.out + output.err


def test_a_good_file_is_a_few_lines_that_people_can_quote(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code, text = verify(capsys, write(tmp_path, export(tmp_path)))
    prints = {name: each.community.fingerprint for name, each in signers(tmp_path).items()}
    assert (code, text.splitlines()) == (
        0,
        [
            "A question (lake/site): Final result",
            "a wins.",
            "Round 1: a 6, b 3, c 1",
            "10 ballots in total.",
            "Last counted on 2023-11-14 22:13 (UTC).",
            "10 ballots recounted from this file, with the same result.",
            "4 of 4 communities have signed this result, the ballots and the number of voters:",
            *(f"{name} {fingerprint}" for name, fingerprint in prints.items()),
            "Compare these fingerprints with the ones at /api/community on each site.",
        ],
    )


def test_a_rule_from_a_later_version(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = export(tmp_path)
    files["counts.json"]["result"]["rules"]["cap"] = 2

    code, text = verify(capsys, write(tmp_path, files))

    assert code == 2
    assert "if a later version of ballot wrote this export" in text


def test_one_signature_may_be_missing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = export(tmp_path)
    files["counts.json"]["counts"]["NY"] = "did not answer"
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 0
    assert "3 of 4 communities have signed this result" in text
    assert "NY is missing; the file says: did not answer.\n" in text
    del files["counts.json"]["counts"]["NY"]
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 0
    assert "3 of 4 communities have signed this result" in text
    assert "1 other community is not in the file.\n" in text


@pytest.mark.long
def test_an_export_says_who_has_withdrawn(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Earlier versions would count this candidate, so they refuse the format."""
    assert export(tmp_path)["election.json"]["format"] == "ballot-election/1"
    files = export(tmp_path, changes=CandidateChanges(("a",), (NewName("b", "Ben"),)))
    assert files["election.json"]["format"] == "ballot-election/2"
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 0 and "\nBen wins.\n" in text
    for other in (
        {"withdrawn": ["b"]},
        {"withdrawn": ["a"], "names": [{"id": "b", "name": "Carla"}]},
        {},
    ):
        files["election.json"]["changes"] = other
        code, text = verify(capsys, write(tmp_path, files))
        assert code == 1 and "the recount does not match" in text
    files["election.json"]["changes"] = {"withdrawn": ["x"]}
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 2 and "changes: x: there is no such candidate" in text


def sign(folder: Path, files: Files, name: str, what: str, **changes: object) -> None:
    """A community signs something else than the others, with its right key."""
    counts = files["counts.json"]["counts"]
    signed = msgspec.convert(counts[name], SignedCount)
    assert signed.basis is not UNSET
    changed = replace(signed, **{what: replace(getattr(signed, what), **changes)})
    counts[name] = msgspec.to_builtins(load_signer(folder, name).sign(changed))


@pytest.mark.parametrize(
    ("what", "changes", "news"),
    [
        ("count", {"hash": "bb"}, "a different result"),
        ("basis", {"ballots": "bb"}, "ballots that differ from those in ballots.jsonl"),
        (
            "basis",
            {"eligible": 60},
            "a number of voters that differs from the one in election.json",
        ),
        ("basis", {"lot": "x"}, "a lot that differs from the one in election.json"),
    ],
)
def test_a_community_that_has_signed_something_else_comes_first(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    what: str,
    changes: dict[str, Any],
    news: str,
) -> None:
    files = export(tmp_path)
    sign(tmp_path, files, "TX", what, **changes)
    code, text = verify(capsys, write(tmp_path, files))
    assert (code, text.splitlines()[0]) == (0, f"TX has signed {news}.")
    assert "3 of 4 communities have signed this result" in text
    code, text = verify(capsys, write(tmp_path, files), "--all")
    assert (code, f"4 are required; TX has signed {news}\n" in text) == (1, True), text
    sign(tmp_path, files, "NY", what, **changes)
    code, text = verify(capsys, write(tmp_path, files))
    assert (code, f"but 3 are required; NY and TX have signed {news}\n" in text) == (1, True), text


def test_all_demands_each_signature_of_four_communities(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = export(tmp_path)
    assert verify(capsys, write(tmp_path, files), "--all")[0] == 0
    del files["counts.json"]["counts"]["NY"]
    code, text = verify(capsys, write(tmp_path, files), "--all")
    assert (code, "3 communities have signed this result, but 4 are required" in text) == (1, True)
    code, text = verify(capsys, write(tmp_path, export(tmp_path, older="CA")), "--all")
    assert (code, "3 communities have signed the ballots and the number" in text) == (1, True)


@pytest.mark.parametrize(
    ("older", "line"),
    [
        ("CA", "MI, NY and TX have also signed the ballots and the number of voters."),
        ("CA MI", ONLY_RESULT),
        ("CA MI NY TX", ONLY_RESULT),
    ],
)
def test_signatures_of_older_sites_prove_only_the_result(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], older: str, line: str
) -> None:
    code, text = verify(capsys, write(tmp_path, export(tmp_path, older=older)))
    assert code == 0
    assert "4 of 4 communities have signed this result:\n" in text
    assert line in text


def test_a_result_that_is_not_final_may_have_been_replaced(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code, text = verify(capsys, write(tmp_path, export(tmp_path, status="closed")))
    assert code == 0
    assert "(UTC). A later vote may have replaced this result.\n" in text


# ------------------------------------------------------------ each value


EVERYTHING = Definition(
    "Where shall the hut stand?",
    contest(max_ranks=3, rules=Rules(overvote="skip", tie="lot", quorum=2)),
    roll="codes",
    about="Members decide.",
    opens=1_699_000_000_000,
    closes=1_700_000_000_000,
    time_zone="Europe/Berlin",
    paper=Paper("lake/hut", (KEY, "lake/boat"), 60, bytes(32), "All questions"),
    officers=(Officer("ann", bytes(32)), Officer("bo", b"b" * 32)),
)


def values(data: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """The place of each value that is no list and no object."""
    if isinstance(data, dict | list):
        for at, each in data.items() if isinstance(data, dict) else enumerate(data):
            yield from values(each, (*path, at))
    else:
        yield path


def other_values(value: Any) -> list[Any]:
    """Other values of the same type. The id of a candidate also becomes that of another one."""
    match value:
        case bool():
            return [not value]
        case int():
            return [value + 1]
        case str():
            return [
                f"{value}x",
                f"y{value[1:]}",
                *({"a", "b", "c"} - {value} if value in ("a", "b", "c") else ()),
            ]
    return [1, "x"]


def changes(files: Files) -> Iterator[tuple[str, Files]]:
    """Yields the files with each possible change of one value, and what was changed."""
    lines = [json.loads(line) for line in files["ballots.jsonl"].splitlines()]
    read = {**files, "ballots.jsonl": lines}
    for path in values(read):
        changed = json.loads(json.dumps(read))
        *parents, last = path
        place = functools.reduce(operator.getitem, parents, changed)
        for other in other_values(place[last]):
            place[last] = other
            text = b"".join(json.dumps(line).encode() + b"\n" for line in changed["ballots.jsonl"])
            yield " ".join(map(str, path)), {**changed, "ballots.jsonl": text}


def test_each_changed_value_is_found(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = export(tmp_path, EVERYTHING, eligible=60)
    files["counts.json"]["counts"]["TX"] = "did not answer"
    assert verify(capsys, write(tmp_path, files))[0] == 0
    accepted = {}
    for what, changed in changes(files):
        code, text = verify(capsys, write(tmp_path, changed))
        if code == 0:
            accepted[what] = text
    assert [*accepted] == ["counts.json counts TX"]
    assert "TX is missing; the file says: yid not answer.\n" in accepted["counts.json counts TX"]


def test_what_older_signatures_do_not_find_is_said(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = export(tmp_path, EVERYTHING, eligible=60, older="CA MI NY TX")
    accepted = set()
    for what, changed in changes(files):
        if what.startswith("counts.json"):
            continue  # the first signatures protect it, as in a new file
        code, text = verify(capsys, write(tmp_path, changed))
        if code == 0:
            assert ONLY_RESULT in text
            accepted.add(what)
    lower_ranks = {"ballots.jsonl 0 r 1 0", "ballots.jsonl 2 r 1 0"}
    assert accepted == {*lower_ranks, "election.json eligible", "election.json lot"}


@pytest.mark.long
def test_each_signature_that_is_left_out_is_found_or_said(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in signers(tmp_path):
        files = export(tmp_path)
        counts = files["counts.json"]["counts"]
        for part in ("count", "basis"):
            signature = counts[name][part].pop("signature")
            code, text = verify(capsys, write(tmp_path, files))
            assert (code, f"counts.json: the signature of {name} is invalid" in text) == (1, True)
            counts[name][part]["signature"] = signature
        del counts[name]["basis"]
        code, text = verify(capsys, write(tmp_path, files))
        others = listing(each for each in counts if each != name)
        assert (code, f"{others} have also signed the ballots and" in text) == (0, True)
        del counts[name]
        code, text = verify(capsys, write(tmp_path, files))
        assert (code, "1 other community is not in the file." in text) == (0, True)


def changed_lower_rank(files: Files) -> None:
    files["ballots.jsonl"] = files["ballots.jsonl"].replace(
        b'[["a"],["b"]]', b'[["a"],["c"],["b"]]'
    )


def precincts(files: Files) -> None:
    files["ballots.jsonl"] = files["ballots.jsonl"].replace(b'{"n":6,', b'{"n":6,"p":"north",')


def test_the_order_of_the_ballots_does_not_matter(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = export(tmp_path)
    good = verify(capsys, write(tmp_path, files))
    lines = files["ballots.jsonl"].replace(b'"n":6', b'"n":5').splitlines(keepends=True)
    files["ballots.jsonl"] = b"".join(reversed(lines)) + b'{"r": [["a"], ["b"]], "n": 1}\n'
    assert verify(capsys, write(tmp_path, files)) == good


def more_ballots(files: Files) -> None:
    files["ballots.jsonl"] += b'{"n":1,"r":[["b"]]}\n'
    files["election.json"]["ballots"]["count"] += 1


def uncounted_ballot(files: Files) -> None:
    files["ballots.jsonl"] += b'{"n":1,"r":[["b"]]}\n'


def other_result(files: Files) -> None:
    files["counts.json"]["result"]["winners"] = ["b"]


def exchanged_names(files: Files) -> None:
    first, second, *_ = files["election.json"]["contest"]["candidates"]
    first["name"], second["name"] = second["name"], first["name"]


def exchanged_communities(files: Files) -> None:
    counts = files["counts.json"]["counts"]
    counts["CA"], counts["MI"] = counts["MI"], counts["CA"]


def two_missing(files: Files) -> None:
    files["counts.json"]["counts"]["NY"] = "did not answer"
    del files["counts.json"]["counts"]["TX"]


def changed_definition(files: Files) -> None:
    files["election.json"]["title"] = "Another question"


def changed_rules(files: Files) -> None:
    files["election.json"]["contest"]["rules"]["overvote"] = "exhaust"


def other_election(files: Files) -> None:
    files["election.json"]["id"] = "lake-other"


def huge(files: Files) -> None:
    files["ballots.jsonl"] = b" " * (9 << 20)


def no_counts(files: Files) -> None:
    del files["counts.json"]


def counts_without_communities(files: Files) -> None:
    files["counts.json"]["counts"] = {}


@pytest.mark.parametrize(
    ("names", "text"),
    [("MI NY TX", "CA, MI, NY and TX have the same key"), ("TX", "CA and TX have the same key")],
)
def test_a_key_counts_only_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], names: str, text: str
) -> None:
    for name in names.split():
        load_signer(tmp_path, "CA")  # makes the key
        (tmp_path / f"community-{name}.key").write_bytes(
            (tmp_path / "community-CA.key").read_bytes()
        )
    code, output = verify(capsys, write(tmp_path, export(tmp_path)))
    assert (code, f"counts.json: {text}\n" in output) == (1, True), output
    assert ("1 community has signed this result, but 3 are required" in output) == (len(names) > 2)


@pytest.mark.parametrize(
    ("damage", "code", "where", "what"),
    [
        (
            more_ballots,
            1,
            "ballots.jsonl",
            "the recount does not match the result in counts.json: 11",
        ),
        (
            changed_lower_rank,
            1,
            "counts.json",
            "0 communities have signed this result, but 3 are required",
        ),
        (precincts, 1, "ballots.jsonl", "contains precincts, which no community signs"),
        (
            uncounted_ballot,
            2,
            "ballots.jsonl",
            "has 11 ballots, but the count in election.json is 10",
        ),
        (
            other_result,
            1,
            "counts.json",
            "0 communities have signed this result, but 3 are required",
        ),
        (exchanged_names, 1, "election.json", "the candidates or rules do not match the result"),
        (exchanged_communities, 1, "counts.json", "the signature of CA is invalid"),
        (
            two_missing,
            1,
            "counts.json",
            "2 communities have signed this result, but 3 are required; NY",
        ),
        (changed_definition, 1, "election.json", "the candidates or rules do not match the result"),
        (changed_rules, 1, "election.json", "the candidates or rules do not match the result"),
        (
            other_election,
            1,
            "election.json",
            "describes lake-other, but the signatures are for lake/site",
        ),
        (huge, 2, "ballots.jsonl", "is too large when unpacked"),
        (
            no_counts,
            2,
            "export.zip",
            "is not an export: an export must contain ballots.jsonl, counts.json and election.json",
        ),
        (counts_without_communities, 1, "counts.json", "0 communities have signed this result"),
    ],
)
def test_damage_is_found_and_the_message_says_where(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    damage: Callable[[Files], None],
    code: int,
    where: str,
    what: str,
) -> None:
    files = export(tmp_path)
    damage(files)
    found, text = verify(capsys, write(tmp_path, files))
    assert (found, f"{where}: {what}" in text) == (code, True), text


def test_a_cut_file_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = write(tmp_path, export(tmp_path))
    content = file.read_bytes()
    for size in range(0, len(content), 299):
        file.write_bytes(content[:size])
        code, text = verify(capsys, file)
        assert (code, "export.zip: is damaged or is not a zip file" in text) == (2, True), text


@pytest.mark.long
def test_a_changed_byte_is_found_or_harmless(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = write(tmp_path, export(tmp_path))
    content = file.read_bytes()
    _, good = verify(capsys, file)
    for at in range(5, len(content), 29):
        file.write_bytes(content[:at] + bytes([content[at] ^ 0x55]) + content[at + 1 :])
        code, text = verify(capsys, file)
        assert code in (1, 2) or text == good


def test_only_keys_of_the_list_are_accepted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, listed = write(tmp_path, export(tmp_path)), tmp_path / "fingerprints.txt"
    prints = {name: each.community.fingerprint for name, each in signers(tmp_path).items()}
    listed.write_text("".join(f"{name} {each}\n" for name, each in prints.items()))
    code, text = verify(capsys, file, "--fingerprints", listed)
    assert (code, text.splitlines()[-1]) == (0, "These fingerprints are in your list.")
    listed.write_text(listed.read_text().replace(str(prints["TX"]), "0000-0000-0000-0000-0000"))
    code, text = verify(capsys, file, "--fingerprints", listed)
    assert (code, f"TX {prints['TX']} is not in your list" in text) == (1, True)
    listed.write_text("CA: 1234")
    code, text = verify(capsys, file, "--fingerprints", listed)
    assert (code, f"{listed}:1: expected a community and its fingerprint" in text) == (2, True)


def test_other_files_and_other_compression_are_no_export(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = write(tmp_path, export(tmp_path))
    with ZipFile(file, "a", ZIP_DEFLATED) as zip, pytest.warns(UserWarning, match="Duplicate"):
        zip.writestr("counts.json", "{}")
    assert verify(capsys, file)[0] == 2
    code, text = verify(capsys, tmp_path / "missing.zip")
    assert (code, "file not found; expected the export.zip" in text) == (2, True)


def of_one_server(folder: Path, *, older: str = "") -> Files:
    files = export(folder, older=older)
    counts = files["counts.json"]
    counts |= {"counts": {"MI": counts["counts"]["MI"]}, "alone": True}
    return files


def test_one_signature_is_enough_for_a_single_server(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = of_one_server(tmp_path)
    (tmp_path / "list").write_text(f"MI {signers(tmp_path)['MI'].community.fingerprint}\n")
    code, text = verify(
        capsys, write(tmp_path, files), "--all", "--fingerprints", tmp_path / "list"
    )
    assert code == 0, text
    assert text.startswith("Signed by one server. Nobody else has counted the ballots.\n")
    assert not any(word in text for word in ("communit", ONLY_RESULT, "may have replaced"))
    del files["counts.json"]["alone"]
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 1
    assert "1 community has signed this result, but 3 are required" in text


def test_a_single_server_must_sign(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    files = of_one_server(tmp_path, older="MI")
    code, text = verify(capsys, write(tmp_path, files), "--all")
    assert code == 1
    assert "the server has not signed the ballots" in text
    files["counts.json"]["counts"]["MI"] = "has not signed its count"
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 1
    assert "the server has not signed this result" in text


def test_only_what_differs_is_reported_for_a_single_server(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = of_one_server(tmp_path)
    sign(tmp_path, files, "MI", "basis", ballots="bb")
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 1
    assert "- counts.json: MI has signed ballots that differ from those in ballots.jsonl\n" in text


def test_several_communities_overrule_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = of_one_server(tmp_path)
    lines = [f"{name} {each.community.fingerprint}" for name, each in signers(tmp_path).items()]
    (tmp_path / "list").write_text("\n".join(lines[:2]))
    code, text = verify(capsys, write(tmp_path, files), "--fingerprints", tmp_path / "list")
    assert code == 1
    assert "a single server, but your list has several fingerprints" in text
    files["counts.json"]["counts"]["CA"] = "did not answer"
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 1
    assert "a single server, but it lists several communities" in text


@pytest.mark.parametrize("has_true_ballots", [True, False])
def test_a_file_that_the_recount_ignores_is_refused(tmp_path, capsys, has_true_ballots):
    files = export(tmp_path)
    files["members.jsonl"] = files["ballots.jsonl"]
    if has_true_ballots:
        files["election.json"]["ballots"]["file"] = "members.jsonl"
        files["ballots.jsonl"] = b"anything"
    code, text = verify(capsys, write(tmp_path, files))
    assert code == 2
    assert ("ballots.file" if has_true_ballots else "members.jsonl") in text


def test_two_files_with_one_name_are_refused(tmp_path, capsys):
    files = export(tmp_path)
    file = write(tmp_path, files | {"ballots.jsonl": b"anything"})
    with ZipFile(file, "a") as zip, pytest.warns(UserWarning, match="Duplicate"):
        zip.writestr("ballots.jsonl", files["ballots.jsonl"])
    code, text = verify(capsys, file)
    assert code == 2 and "ballots.jsonl twice" in text
