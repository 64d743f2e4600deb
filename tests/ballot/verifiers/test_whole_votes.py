"""Both verifiers on a vote.zip, and the figures that they print for one question."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from zipfile import ZIP_STORED

import msgspec
import pytest

from ballot.cli import command_line
from ballot.election import messages as m
from ballot.election.counting.tally import CountInputs, count
from ballot.files.dataset import exported
from ballot.files.export.archive import unpacked
from ballot.files.export.folder import encoded
from ballot.files.reading import FileError
from ballot.web.audit.signatures import SignedCount, SignedCounts, Signer, basis_of, hash_of
from ballot.web.base.api_types import Count, Restores
from ballot.web.results.export_job import zipped
from examples import verify as example
from tests.ballot.secret import signer
from tests.ballot.verifiers.random_exports import AT

KEYS = ("club/agm-1", "club/agm-2", "club/agm-3")
PAPER = m.Paper("club/agm", KEYS, 6, bytes(16), "Meeting")
MARKER = b'{"format":"ballot-vote-export/1"}'


def question(key, paper=PAPER, key_of="CLUB", signers="", status="certified", **edits):
    """Returns an export in which three of eight members say yes and two no.

    It is that of a single server, unless there are `signers`. "CA" signs with its own key, "CA!"
    with a forger's, and "CA-" signs only the result.
    """
    answers = (m.Candidate("yes", "Yes"), m.Candidate("no", "No"))
    contest = m.Contest("question", "motion", answers, m.Rules(), max_choices=1)
    definition = m.Definition("Dues", contest, roll="codes", paper=paper)
    ballots = {m.Choice("v", (("yes",),)): 3, m.Choice("v", (("no",),)): 2}
    inputs = CountInputs(eligible=8, slips=5)
    result = count(definition, ballots, inputs)

    own = Count("CLUB", "CLUB-A-1", 9, "aa", hash_of(result), AT)
    basis = basis_of(contest, ballots, inputs)
    made = SignedCount(key, status, own, basis, Restores("CLUB", ()))
    made = Signer("CLUB", signer(key_of)).sign(made)
    counts = {"CLUB": msgspec.structs.replace(made, restores=msgspec.UNSET)}
    signed = SignedCounts(result, counts, alone=True, restores=made.restores)
    if signers:
        counts = {}
        for each in signers.split():
            name = each[:2]
            own = Count(name, f"{name}-A-1", 9, "aa", hash_of(result), AT)
            made = SignedCount(key, status, own, msgspec.UNSET if "-" in each else basis)
            counts[name] = Signer(name, signer(each.rstrip("-"))).sign(made)
        signed = SignedCounts(result, counts)

    pairs = ((n, choice) for choice, n in ballots.items())
    files = encoded(exported(Path(), key, definition, pairs, inputs))
    files["election.json"] = json.dumps(json.loads(files["election.json"]) | edits).encode()
    return zipped({**files, "counts.json": msgspec.json.encode(signed)}, AT)


def vote(*exports, marker=MARKER):
    files = {f"{number}.zip": each for number, each in enumerate(exports, start=1)}
    return zipped({"vote.json": marker, **files}, AT, ZIP_STORED)


@pytest.fixture
def both(tmp_path, capsys):
    """Returns the exit code that the verifiers share, and the output of each."""
    file = tmp_path / "vote.zip"

    def run(content):
        file.write_bytes(content)
        code = command_line.main(["verify", str(file)])
        ours = "".join(capsys.readouterr())
        assert example.main([str(file)]) == code
        return code, ours, capsys.readouterr().out

    return run


def test_both_print_the_signed_figures_and_warn_of_a_changed_electorate(both):
    code, ours, theirs = both(question(KEYS[0], slips=2, set_aside=4))
    assert code == 0
    for text in (ours, theirs):
        assert "otes: Yes 3, No 2\n" in text
        assert "Signed note: 5 ballots were on paper.\n" in text
        assert "with 6 voters" in text and "closed with 8." in text
        assert "administrator could have changed ballots" in text
    assert "Turnout: 5 of 8 (62.5%).\n" in ours
    assert "Signed turnout: 5\n" in theirs and "Signed electorate: 8\n" in theirs

    claims = [line for line in ours.splitlines() if "aside" in line or "2 ballots" in line]
    assert [line.partition(":")[0] for line in claims] == ["Not signed"] * 2


def test_a_whole_vote_is_shown_in_its_signed_order(both, tmp_path, capsys):
    code, ours, theirs = both(vote(*map(question, KEYS[::-1])))
    assert code == 0
    assert ours.startswith("Meeting (club/agm): 3 questions, none missing.\n")
    assert ours.count("Yes 3, No 2") == theirs.count("Yes 3, No 2") == 3

    assert command_line.main(["verify", str(tmp_path / "vote.zip"), "--json"]) == 0
    found = json.loads(capsys.readouterr().out)["questions"]
    assert [(each["key"], each["eligible"]) for each in found] == [(key, 8) for key in KEYS]

    assert command_line.main(["count", str(tmp_path / "vote.zip")]) == 2
    assert "is a whole vote; unpack it" in capsys.readouterr().err


@pytest.mark.parametrize(("status", "warning"), [("certified", ""), ("closed", " (not final)")])
def test_a_whole_vote_ends_with_each_outcome(both, status, warning):
    ours = both(vote(*(question(key, status=status) for key in KEYS)))[1].splitlines()
    headline = ours[ours.index("Votes: Yes 3, No 2") - 1]
    assert ours[-3:] == [f"{number}. Dues{warning}: {headline}" for number in (1, 2, 3)]


def test_an_election_without_a_paper_is_a_whole_vote(both):
    assert both(vote(question("club/a", msgspec.UNSET)))[0] == 0
    assert both(vote(question("club/a", msgspec.UNSET), question("club/b", msgspec.UNSET)))[0] == 1


@pytest.mark.parametrize("share", [0.1, 0.5, 0.999])
def test_a_cut_vote_must_be_downloaded_again(both, tmp_path, capsys, share):
    content = vote(*map(question, KEYS))
    code, ours, theirs = both(content[: int(len(content) * share)])
    assert code == 2
    assert "download it again" in ours and "download it again" in theirs

    assert command_line.main(["count", str(tmp_path / "vote.zip")]) == 2
    assert "download it again" in capsys.readouterr().err


def test_a_repacked_vote_is_refused_only_if_it_is_cut(both):
    files = {"1.zip": question("club/a", msgspec.UNSET), "vote.json": MARKER}
    content = zipped(files, AT, ZIP_STORED)
    assert both(content)[0] == both(content + b"\n")[0] == both(b"\n" + content)[0] == 0
    assert both(content[:-30])[0] == 2


@pytest.mark.long
def test_a_download_that_is_cut_at_any_byte_is_unreadable(tmp_path):
    file = tmp_path / "download.zip"
    for content in (question(KEYS[0]), vote(*map(question, KEYS))):
        file.write_bytes(content)
        for size in reversed(range(len(content))):
            os.truncate(file, size)
            with pytest.raises(FileError, match="download it again"), unpacked(file, or_vote=True):
                pass
            with pytest.raises(example.UnreadableError, match="download it again"):
                example.read_zip(file)


def test_a_folder_and_a_pipe_are_not_called_missing(tmp_path, capsys):
    assert command_line.main(["verify", str(tmp_path)]) == example.main([str(tmp_path)]) == 2
    for text in capsys.readouterr():
        assert "is a folder; use the zip file" in text

    os.mkfifo(tmp_path / "download")
    assert command_line.main(["verify", str(tmp_path / "download")]) == 2
    assert "is a pipe" in capsys.readouterr().err


OTHER_VOTE = msgspec.structs.replace(PAPER, codes_hash=b"another election")
LAST = {
    "missing": (lambda: [], "club/agm-3 is missing"),
    "twice": (lambda: [question(KEYS[1])], "twice"),
    "same key, other vote": (lambda: [question(KEYS[2], OTHER_VOTE)], "belongs to a"),
    "not listed": (lambda: [question(KEYS[2]), question("club/agm-4")], "belongs to a"),
    "forged": (lambda: [question(KEYS[2], key_of="forger")], "signers"),
    "edited": (lambda: [question(KEYS[2], eligible=9)], "3.zip"),
}


@pytest.mark.parametrize("case", LAST)
def test_a_wrong_last_question_fails(both, case):
    last, problem = LAST[case]
    code, ours, theirs = both(vote(*map(question, KEYS[:2]), *last()))
    assert code == 1 and problem in ours and problem in theirs


@pytest.mark.parametrize(
    ("signers", "code"),
    [
        (("CA TX NY FL", "CA TX NY", "CA TX NY FL"), 0),
        (("CA TX NY", "TX NY FL", "CA NY FL"), 0),
        (("CA TX NY FL", "CA TX NY FL", "CA- TX! NY! FL!"), 1),
        (("CA TX NY FL", "CA TX NY FL", "CA TX NY FL!"), 1),
        (("CA TX NY", "CA TX NY", "CA- TX- XA! XB! XC!"), 1),
        (("CA- XA! XB! XC!", "CA TX NY", "CA TX NY"), 1),
    ],
)
def test_all_questions_need_the_same_signers_but_one_may_be_missing(both, signers, code):
    exports = [question(key, signers=each) for key, each in zip(KEYS, signers, strict=True)]
    assert [both(each)[0] for each in exports] == [0, 0, 0]

    found, ours, theirs = both(vote(*exports))

    assert found == code
    assert ("different signers" in ours) == ("different signers" in theirs) == bool(code)


@pytest.mark.parametrize(
    ("names", "cause"),
    [(("vote.json", "1.zip", "notes.txt"), "notes.txt"), (("1.zip", "2.zip"), "lacks vote.json")],
)
def test_an_extra_or_missing_file_is_named(both, names, cause):
    code, ours, theirs = both(zipped(dict.fromkeys(names, MARKER), AT))
    assert code == 2 and cause in ours and cause in theirs


@pytest.mark.long
def test_the_example_ends_quietly_if_nobody_reads_its_output(tmp_path):
    file = tmp_path / "export.zip"
    file.write_bytes(question(KEYS[0]))
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as pipe:
        command = [sys.executable, example.__file__, file]
        done = subprocess.run(command, stdout=pipe, stderr=subprocess.PIPE, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (-signal.SIGPIPE, b"")


def test_a_damaged_vote_is_unreadable(both, tmp_path):
    good = question(KEYS[0])
    assert "vote.zip/2.zip: is damaged" in both(vote(good, good[:-50]))[1]
    extra = zipped({"vote.json": MARKER, "1.zip": good, "../2.zip": good}, AT)
    for content in (vote(), vote(good, marker=b"\xff"), vote(vote(good)), extra):
        assert both(content)[0] == 2

    file = tmp_path / "later.zip"
    file.write_bytes(vote(good, marker=MARKER.replace(b"/1", b"/2")))
    assert (command_line.main(["verify", str(file)]), example.main([str(file)])) == (2, 3)
