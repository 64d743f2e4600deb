"""`ballot count`, from the files to the last line of its output."""

from __future__ import annotations

import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from ballot.cli.command_line import main
from ballot.files.export.folder import SAMPLE

Run = Any
VOTES = "Ann,Ben,Carla\n" + "1,2,\n" * 4 + ",1,2\n" * 3 + ",2,1\n" * 2


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs the command; returns exit code, output and errors."""

    def counted(*words: object) -> tuple[int, str, str]:
        code = main(["count", *map(str, words)])
        return code, *capsys.readouterr()

    return counted


@pytest.fixture
def votes(tmp_path: Path) -> Path:
    file = tmp_path / "votes.csv"
    file.write_text(VOTES)
    return file


def directory(folder: Path, lines: str | bytes, **contest: Any) -> Path:
    """An election of a and b with these ballots."""
    names = contest.pop("names", {"a": "Ann", "b": "Ben"})
    data = lines.encode() if isinstance(lines, str) else lines
    packed = isinstance(lines, bytes)
    told = {"file": "x.jsonl.gz" if packed else "x.jsonl", "kind": "ranked", "count": 3}
    election = {
        "format": "ballot-election/1",
        "id": "x",
        "title": "T",
        "contest": {
            "id": "q",
            "method": "irv",
            "candidates": [{"id": id, "name": name} for id, name in names.items()],
            **contest,
        },
        "ballots": {**told, "count": contest.pop("count", 3)},
    }
    (folder / "election.json").write_text(json.dumps(election))
    (folder / told["file"]).write_bytes(data)  # type: ignore[operator]
    return folder


def test_the_winner_is_first_and_then_why(run: Run, votes: Path) -> None:
    code, out, error = run(votes)
    assert (code, error) == (0, "")
    assert out.startswith("Ben won in round 2 with 5 of 9 votes (55.6%). Ann received 1 fewer.\n")
    assert "\nBen        3  5\n" in out
    assert "1. Eliminated: Carla (2). Votes transferred: Ben +2.\n" in out


def test_json_has_winners_and_rounds(run: Run, votes: Path) -> None:
    _, out, _ = run(votes, "--json")
    found = json.loads(out)
    assert found["winners"] == ["Ben"]
    assert found["rounds"][0]["tally"] == {"Ann": 4, "Ben": 3, "Carla": 2}
    assert found["rounds"][0]["transfers"] == [{"source": "Carla", "target": "Ben", "votes": 2}]
    _, out, _ = run(votes, "--json", "--method", "approval", "--read", "marks")
    found = json.loads(out)
    assert found["rounds"][0]["tally"] == found["tally"] == {"Ann": 4, "Ben": 9, "Carla": 5}


@pytest.mark.parametrize("formula", ["=1+1", "\uff1d1+1", "@SUM(1)"])
def test_a_table_for_a_spreadsheet(run: Run, votes: Path, tmp_path: Path, formula: str) -> None:
    votes.write_text(VOTES.replace("Ann", formula))
    run(votes, "--csv", tmp_path / "result.csv")
    text = (tmp_path / "result.csv").read_text("utf-8-sig")
    assert text.splitlines() == [
        "id,candidate,elected,round 1,round 2",
        f"'{formula},'{formula},,4,4",
        "Ben,Ben,1,3,5",
        "Carla,Carla,,2,",
        ",exhausted,,0,0",
    ]


def test_a_page_for_a_browser(run: Run, votes: Path, tmp_path: Path) -> None:
    pytest.importorskip("jinja2")
    votes.write_text(VOTES.replace("Ann", "<script>"))
    assert run(votes, "--html", tmp_path / "result.html")[0] == 0
    page = (tmp_path / "result.html").read_text("utf-8")
    assert "Ben wins" in page and "&lt;script&gt;" in page and "<script>" not in page


def test_the_sample_equals_its_result(run: Run) -> None:
    code, out, _ = run(SAMPLE)
    assert (code, out.splitlines()[-1]) == (0, "The result matches result.json.")


def test_another_result_is_a_failure(run: Run, tmp_path: Path) -> None:
    directory(tmp_path, '{"n":3,"r":[["a"]]}\n')
    (tmp_path / "result.json").write_text('{"winners": ["b"]}')
    code, out, _ = run(tmp_path)
    assert code == 1
    assert "The result differs from result.json:\nwinners: a, expected b" in out
    assert run(tmp_path, "--seats", "1")[0] == 0  # other options, other results


def test_a_lot_is_shown_and_can_be_repeated(run: Run, votes: Path) -> None:
    votes.write_text("Vote\nAnn\nBen\n")
    code, out, _ = run(votes)
    assert code == 0
    assert "Ann and Ben had 1 vote each. Lots were drawn." in " ".join(out.split())
    assert "Lots were drawn from the hash of the ballots" in " ".join(out.split())
    assert run(votes)[1] == out
    winners = {
        json.loads(run(votes, "--json", "--lot", str(dice))[1])["winners"][0] for dice in range(9)
    }
    assert winners == {"Ann", "Ben"}


def test_a_quorum_is_checked_with_the_number_of_people(run: Run, tmp_path: Path) -> None:
    names = {"a": "Ann", "b": "None of these"}
    rules = {"ties_allowed": True, "default_option": "b", "quorum": "1/2"}
    directory(tmp_path, '{"n":3,"r":[["a"]]}\n', names=names, method="schulze", rules=rules)
    assert "The quorum was not checked" in run(tmp_path)[1]
    assert json.loads(run(tmp_path, "--json", "--eligible", 6)[1])["winners"] == ["a"]
    assert json.loads(run(tmp_path, "--json", "--eligible", 7)[1])["winners"] == ["b"]


def test_names_cannot_control_the_terminal(run: Run, tmp_path: Path) -> None:
    names = {"a": "<script>\x1b[31m\u202egnp.exe", "b": "N" * 256}
    code, out, _ = run(directory(tmp_path, '{"n":2,"r":[["a"]]}\n{"n":1,"r":[["b"]]}', names=names))
    assert code == 0
    assert "<script>[U+001B][31m[U+202E]gnp.exe" in out
    assert all(c.isprintable() for c in out if c != "\n")
    assert max(map(len, out.splitlines())) <= 80


def test_ten_million_equal_ballots_are_one_line(run: Run, tmp_path: Path) -> None:
    directory(tmp_path, '{"n":10000000,"r":[["a"]]}\n', count=10_000_000)
    assert "10,000,000 of 10,000,000 votes" in run(tmp_path)[1]


@pytest.mark.parametrize(
    ("lines", "says"),
    [
        ('{"n":1,"r":[["a"]]}\n{"n":1,"r":[' + "[]," * 500_000 + "]}\n", "x.jsonl:2: line is long"),
        (b"\0", "x.jsonl.gz:"),
        (b"\n", "x.jsonl.gz:"),
        ('{"n":1,"r":[["a"]]}\n{"n":1,"r":[["z"]]}', "x.jsonl:2: unknown candidate 'z' at rank 1"),
    ],
    ids=["long-line", "bomb", "bomb-of-lines", "unknown"],
)
def test_bad_ballots_are_one_line_with_the_next_step(
    run: Run, tmp_path: Path, lines: str | bytes, says: str
) -> None:
    if isinstance(lines, bytes):
        lines = gzip.compress(lines * 30_000_000)
    code, out, error = run(directory(tmp_path, lines))
    assert (code, out, error.count("\n")) == (2, "", 1)
    assert error.startswith(f"ballot: {tmp_path}/{says}")
    next_step = (
        "list identical ballots once" if says == "x.jsonl.gz:" else "expected a ballot in JSON"
    )
    assert next_step in error


@pytest.mark.parametrize("words", [["--seats", "0"], ["--method", "borda"], []])
def test_wrong_usage(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["count", *words])
    assert ended.value.code == 2
    assert capsys.readouterr().err.count("\n") == 1
