"""`ballot verify` and examples/verify.py, which was written from the docs, give the same verdict.

A difference is a fault in one of them, or in docs/spec/export-format.md or
counting-rules.md. Correct the page first, and then change the example from the page.
"""

from __future__ import annotations

import ast
import functools
import json
import re
import sys
import tarfile
from collections import Counter
from itertools import product
from pathlib import Path
from random import Random

import pytest
from msgspec import UNSET

from ballot.cli import command_line
from ballot.election.counting.tally import METHODS
from ballot.files.reading import RATIO_FREE_BYTES
from ballot.web.audit.signatures import fingerprint
from ballot.web.results.export_job import zipped
from examples import verify as example
from tests.ballot.cli.test_verify_secrets import files_of
from tests.ballot.secret import CODES, holders
from tests.ballot.verifiers import random_exports
from tests.ballot.verifiers.alterations import altered, each_edit, signed_again
from tests.ballot.verifiers.random_exports import AT, random_export, tied_motion
from tests.compat.releases import archives

VERIFIED, FAILED, UNREADABLE, INCOMPLETE = range(4)

WARNINGS = {
    "not final": ("A later vote may have replaced", "the result is not final"),
    "corrected": (r"\(corrected result\)", "Corrected result"),
    "single server": ("administrator could have changed",) * 2,
    "one holder": ("could have read or changed",) * 2,
    "too few": (r"^(?!(\d) of \1)\d of \d communities", r"only \d communities signed"),
    "differing": (
        "signed (a different|ballots that|a number of|voters that|a lot)",
        "signed (an)?other",
    ),
    "restored": ("resumed after|restored from", "the vote resumed"),
    "electorate": (r"and closed with \d", "but closed with"),
    "codes": ("removed since then", "codes changed after sealing"),
    "fingerprints": ("^Compare th.* fingerprint", "anyone can make keys"),
    "no basis": ("Only the result is proven", "too few counts have a basis"),
    "some basis": ("have also signed", "signed only the result"),
    "no restores": ("whether the server ever lost",) * 2,
    "no opening": ("does not prove that the voters", "has no opening"),
    "no report": ("have signed what they found", "report is missing"),
    "no ballot box": ("Not all of their reports", "names no ballot box"),
}
"""How `ballot verify` and the example word each warning."""
OURS, THEIRS = range(2)


def warnings_in(text, verifier):
    return {kind for kind, words in WARNINGS.items() if re.search(words[verifier], text, re.M)}


@pytest.fixture
def verdict(tmp_path, capsys, monkeypatch):
    """Runs both verifiers on a zip file, and returns the verdict that they must share."""
    monkeypatch.setattr(command_line, "_parser", functools.cache(command_line._parser))
    file = tmp_path / "export.zip"

    def run(content, about="", options=()):
        file.write_bytes(content)
        ours = command_line.main(["verify", str(file), "--json", *options])
        output = capsys.readouterr()
        theirs = example.main([str(file), *options])
        said = "".join(capsys.readouterr())
        details = f"{about}: {file}\n{output.err}\n{said}"

        if (ours, theirs) == (UNREADABLE, INCOMPLETE):
            assert "unknown" in said, details  # a format, method or rule of a later version
            return FAILED
        if ours != VERIFIED:
            # Impossible rules are unreadable for one program, and a wrong hash for the other.
            assert theirs in (FAILED, UNREADABLE), details
            return FAILED

        fields = json.loads(output.out)
        questions = fields.get("questions", [fields])
        expected = INCOMPLETE if any(each["unchecked"] for each in questions) else VERIFIED
        assert theirs == expected, details
        assert all(each["final"] for each in questions) != ("not final" in said), details
        is_corrected = any("corrected_result" in each["result"] for each in questions)
        assert is_corrected == ("Corrected result" in said), details

        command_line.main(["verify", str(file), *options])
        text = capsys.readouterr().out
        assert warnings_in(text, OURS) == warnings_in(said, THEIRS), f"{details}\n{text}"
        return expected

    return run


@pytest.fixture(scope="module")
def secret_vote():
    return files_of(CODES)


def test_the_example_needs_only_cryptography():
    modules = set()
    for node in ast.walk(ast.parse(Path(example.__file__).read_bytes())):
        if isinstance(node, ast.Import):
            modules |= {each.name for each in node.names}
        elif isinstance(node, ast.ImportFrom):
            modules.add(node.module)
    packages = {name.partition(".")[0] for name in modules}
    assert packages - sys.stdlib_module_names == {"cryptography"}


def test_both_recount_each_method(verdict):
    for seed in range(len(METHODS)):
        files = random_export(seed)
        assert verdict(zipped(files, AT), seed) != FAILED

        counts = json.loads(files["counts.json"])
        counts["result"]["winners"].append("ann")
        forged = signed_again({**files, "counts.json": json.dumps(counts).encode()})
        assert verdict(zipped(forged, AT), seed) == FAILED


def test_both_compare_fingerprints(verdict, secret_vote, tmp_path):
    file = tmp_path / "communities.txt"
    options = ("--fingerprints", str(file))
    text = "".join(f"{each.name} {fingerprint(each.key.hex())}\n" for each in holders())
    file.write_text(text)
    assert verdict(zipped(secret_vote, AT), options=options) == VERIFIED
    file.write_text(text.replace("TX", "WA"))
    assert verdict(zipped(secret_vote, AT), options=options) == FAILED


@pytest.mark.long
@pytest.mark.parametrize(
    "archive",
    [
        each.values[0]
        for each in archives("", since="104c51b") + archives("-stores", since="6158690a")
    ],
    ids=lambda path: path.name,
)
def test_both_accept_the_exports_of_releases(verdict, archive):
    with tarfile.open(archive) as tar:
        verdicts = {
            each.name: verdict(tar.extractfile(each).read(), each.name)
            for each in tar
            if each.name.endswith(".zip") and not each.name.endswith("backup.zip")
        }
    assert verdicts
    assert FAILED not in verdicts.values()


@pytest.mark.long
@pytest.mark.parametrize(
    "first", [0, *(pytest.param(n, marks=pytest.mark.very_long) for n in (250, 500, 750))]
)
def test_both_accept_random_votes(verdict, first):
    seeds = range(first, first + 250)
    verdicts = Counter(verdict(zipped(random_export(seed), AT), seed) for seed in seeds)
    assert verdicts[FAILED] == 0
    assert verdicts[VERIFIED] > 200


@pytest.mark.long
@pytest.mark.parametrize("method", ["stv-meek", "star"])
def test_both_fill_several_seats_alike(verdict, method):
    for seed in range(80):
        assert verdict(zipped(random_export(seed, method), AT), seed) != FAILED


@pytest.mark.long
@pytest.mark.parametrize(
    "first", [0, *(pytest.param(n, marks=pytest.mark.very_long) for n in (200, 400))]
)
def test_both_leave_the_same_seats_vacant(verdict, first):
    with_copies = 0
    for seed in range(first, first + 200):
        files = random_export(seed, is_new=True)
        assert verdict(zipped(files, AT), seed) == VERIFIED
        with_copies += b'#2"' in files["counts.json"]
    assert with_copies > 10


def without_basis(counts):
    for each in counts["counts"].values():
        del each["basis"]


def with_unsigned_restores(counts):
    counts["counts"]["ZZ"] = "did not answer"
    counts["restores"] = {"community": "ZZ", "events": []}


REMOVALS = {
    "basis": without_basis,
    "restores": lambda counts: counts.pop("restores"),
    "restores unsigned": with_unsigned_restores,
    "opening": lambda counts: counts.pop("opening"),
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("signer", "evidence"),
    [
        *product(['"alone"', '"TX"'], ["basis", "restores", "opening", "envelopes"]),
        ('"TX"', "restores unsigned"),
    ],
)
def test_a_new_export_fails_without_its_evidence(tmp_path, capsys, monkeypatch, signer, evidence):
    if evidence == "envelopes":  # only its signers can leave that out
        monkeypatch.setattr(random_exports, "ballots_hash", lambda *_: UNSET)
    files = export_with(signer, '"inner"', is_new=True)
    counts = json.loads(files["counts.json"])
    if evidence in REMOVALS:
        REMOVALS[evidence](counts)
    files["counts.json"] = json.dumps(counts).encode()

    def exit_codes(content):
        file = tmp_path / "export.zip"
        file.write_bytes(content)
        return command_line.main(["verify", str(file), "--json"]), example.main([str(file)])

    vote = {"vote.json": b'{"format":"ballot-vote-export/1"}', "1.zip": zipped(files, AT)}
    for content in (zipped(files, AT), zipped(vote, AT)):
        assert exit_codes(content) == (FAILED, FAILED)
        said = capsys.readouterr().out
        assert f"({evidence.split()[0]})" in said and "evidence was removed" in said

    # Nor can the file be made to look older: the edition is in the signed hash.
    files["election.json"] = files["election.json"].replace(b"election/6", b"election/5")
    assert {*exit_codes(zipped(files, AT))} <= {FAILED, UNREADABLE}


@pytest.mark.long
def test_both_correct_the_same_tied_motions(verdict):
    for seed in range(80):
        assert verdict(zipped(tied_motion(seed), AT), seed) != FAILED


@pytest.mark.long
@pytest.mark.parametrize("is_signed_again", [False, True])
@pytest.mark.sampled(2)
def test_both_refuse_the_same_changes(verdict, is_signed_again):
    verdicts = Counter()
    for seed in range(150):
        original = random_export(seed)
        random = Random(f"{seed} {is_signed_again}")
        for _ in range(4):
            place, files = altered(original, random)
            if is_signed_again:
                files = signed_again(files)
            verdicts[verdict(zipped(files, AT), f"{seed} {place}")] += 1

    # Some changes are harmless, such as another order of the ballots, or a newly signed time.
    assert verdicts[FAILED] > (400 if is_signed_again else 540)
    assert verdicts[VERIFIED] > (50 if is_signed_again else 0)


def export_with(*words, is_new=False):
    """Returns the first complete random export with these words, and no restore or lost count."""
    method = next((name for name in METHODS if f'"{name}"' in words), "")
    for seed in range(1000):
        files = random_export(seed, method, is_new=is_new)
        text = b"".join(files.values()).decode()
        is_complete = text.count('"basis"') == text.count('"public_key"')
        is_plain = not re.search('backup_at|did not answer|"closed"', text)
        if is_complete and is_plain and all(word in text for word in words):
            return files
    raise AssertionError(words)


@pytest.mark.long
@pytest.mark.parametrize(
    "words",
    [
        ('"alone"', '"set_aside"', '"slips"', '"inner"'),
        ('"alone"', '"totals"'),
        ('"TX"', '"shares"', '"plurality"', '"n":'),
    ],
    ids=["secret", "paper totals", "by share"],
)
@pytest.mark.sampled(2)
def test_an_edit_fails_or_warns_or_changes_only_unsigned_lines(
    words, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(command_line, "_parser", functools.cache(command_line._parser))
    file = tmp_path / "export.zip"

    def outputs(files):
        """Yields whether each verifier passes, its warnings, and the lines that it vouches for."""
        file.write_bytes(zipped(files, AT))
        for verifier, main in (
            (OURS, lambda words: command_line.main(["verify", *words])),
            (THEIRS, example.main),
        ):
            passes = main([str(file)]) == VERIFIED
            text = capsys.readouterr().out
            lines = [line for line in text.splitlines() if not line.startswith("Not signed: ")]
            yield passes, warnings_in(text, verifier), lines

    original = export_with(*words)
    honest = [*outputs(original)]
    assert [passes for passes, _, _ in honest] == [True, True]

    outcomes = Counter()
    for place, files in each_edit(original):
        for (passes, warnings, lines), (_, usual, true) in zip(outputs(files), honest, strict=True):
            if not passes:
                outcomes["fails"] += 1
            elif warnings - usual:
                outcomes["warns"] += 1
            else:
                assert lines == true, place
                outcomes["same"] += 1
    assert outcomes["fails"] > 200 and outcomes["warns"] and outcomes["same"], outcomes


@pytest.mark.parametrize("line", [b'{"voter":"\xff"}', b'{"a":' * 200_000], ids=["bytes", "nested"])
def test_both_refuse_unreadable_voters(verdict, secret_vote, line):
    assert verdict(zipped({**secret_vote, "voters.jsonl": line}, AT)) == FAILED


def with_file(name, content, times=1):
    return lambda files: zipped({**files, name: content * times}, AT)


def with_directory(offset, content):
    """Overwrites bytes of the first entry in the zip file's directory."""

    def damage(files):
        packed = bytearray(zipped(files, AT))
        start = int.from_bytes(packed[-6:-2], "little") + offset
        packed[start : start + len(content)] = content
        return packed

    return damage


def with_huge_time(files):
    election = json.loads(files["election.json"])
    election["codes"]["closes"] = 10**40
    return zipped({**files, "election.json": json.dumps(election).encode()}, AT)


DAMAGE = {
    "huge time": with_huge_time,
    "empty": lambda files: b"",
    "cut off": lambda files: zipped(files, AT)[:-100],
    "no beginning": lambda files: zipped(files, AT)[100:],
    "encrypted": with_directory(8, b"\x01"),
    "wrong compression": with_directory(10, b"\x0c"),
    "wrong checksum": with_directory(16, bytes(4)),
    "another file": with_file("notes.txt", b""),
    "oversized": with_file("ballots.jsonl", b"\n", RATIO_FREE_BYTES + 1),
    "no JSON": with_file("election.json", b"{"),
    "wrong type": with_file("counts.json", b"[]"),
    "nested": with_file("counts.json", b'{"a":', 200_000),
    "nested ballot": with_file("ballots.jsonl", b'{"n":1,"r":' + b"[" * 200_000),
    "no text": with_file("ballots.jsonl", b"\xff\x00\xfe"),
    "long number": with_file("ballots.jsonl", b'{"x":"blank","n":%b}' % (b"9" * 5000)),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_file_gets_one_error(secret_vote, tmp_path, capsys, damage):
    file = tmp_path / "export.zip"
    file.write_bytes(DAMAGE[damage](secret_vote))
    for main, words in ((command_line.main, ["verify"]), (example.main, [])):
        assert main([*words, str(file)]) == UNREADABLE
        (line,) = "".join(capsys.readouterr()).splitlines()
        assert str(file) in line
