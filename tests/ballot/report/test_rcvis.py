"""The file for RCVis is valid, and has the figures of the count."""

from __future__ import annotations

import json
import random
from collections import Counter
from decimal import Decimal

import pytest
from msgspec.structs import replace

from ballot.cli.command_line import main
from ballot.report.rcvis import RCVIS_METHODS, TITLE_CHARS_MAX, rcvis_json
from tests.ballot.report.results import counted

TABLE = "Votes,Ann,Ben,Cleo\n5,1,,\n4,,1,\n2,,2,1\n1,,,1\n"


def validated(text):
    schema = pytest.importorskip("rcvformats.schemas.universaltabulator").SchemaV0()
    file = json.loads(text)
    assert schema.validate(file), schema.last_error()
    return file


def run_count(folder, table, *options):
    (folder / "chair.csv").write_text(table)
    return main(["count", f"{folder}/chair.csv", "--rcvis", f"{folder}/out.json", *options])


def test_ballot_count_writes_a_file_that_rcvformats_accepts(tmp_path):
    assert run_count(tmp_path, TABLE) == 0

    file = validated((tmp_path / "out.json").read_text())
    first, second = file["results"]
    assert file["config"] == {"contest": "chair"}
    assert first["tally"] == {"Ann": "5", "Ben": "4", "Cleo": "3"}
    assert first["tallyResults"] == [
        {"eliminated": "Cleo", "transfers": {"Ben": "2", "exhausted": "1"}}
    ]
    assert second["tally"] == {"Ann": "5", "Ben": "6"}
    assert second["tallyResults"] == [{"elected": "Ben", "transfers": {}}]


def test_shares_are_written_as_votes(tmp_path):
    # `--r` was short for `--read` before there was `--rcvis`.
    assert run_count(tmp_path, "Votes,Ann,Ben\n2.5,1,2\n1.25,2,1\n", "--r", "count=Votes") == 0

    (only,) = validated((tmp_path / "out.json").read_text())["results"]
    assert only["tally"] == {"Ann": "2.5", "Ben": "1.25"}


def test_another_method_is_refused_before_any_file_is_written(tmp_path, capsys):
    assert run_count(tmp_path, TABLE, "--method", "schulze", "--csv", f"{tmp_path}/out.csv") == 2
    assert "only IRV and STV" in capsys.readouterr().err
    assert not [*tmp_path.glob("out.*")]


def test_the_command_in_a_question_keeps_the_option(tmp_path, capsys):
    assert run_count(tmp_path, "Owner,Blue,Green,Shares\nA,1,2,20\nB,2,1,3\nC,2,1,5\n") == 2
    assert "--rcvis" in capsys.readouterr().err


def test_equal_and_reserved_names_stay_apart():
    definition, result = counted("a b c", {"a": 4, "b": 3, "c": 2})
    pairs = zip(definition.contest.candidates, ("Ann", "Ann", "exhausted"), strict=True)
    contest = replace(definition.contest, candidates=tuple(replace(c, name=n) for c, n in pairs))

    file = validated(rcvis_json(replace(definition, title="x" * 300, contest=contest), result))
    assert [*file["results"][0]["tally"]] == ["Ann (no. 1)", "Ann (no. 2)", "exhausted (no. 3)"]
    assert len(file["config"]["contest"]) == TITLE_CHARS_MAX


def test_a_winner_is_declared_when_the_surplus_moves():
    ballots = {"a c": 40, "b d": 35, "c": 5, "d": 9, "e": 11}
    definition, result = counted("a b c d e", ballots, "stv-scottish-wigm", seats=3)
    assert result.rounds[0].elected == ("a", "b")

    file = validated(rcvis_json(definition, result))
    assert file["config"]["threshold"] == "26"
    assert [each["elected"] for each in file["results"][1]["tallyResults"]] == ["B"]


def random_count(method, seed):
    rng = random.Random(seed)
    rankings = [" ".join(rng.sample("abcdef", rng.randrange(5))) for _ in range(seed % 15)]
    ballots = {each: rng.randrange(1, 30) for each in rankings}
    return counted("a b c d e f", ballots, method, seats=1 if method == "irv" else 1 + seed % 4)


@pytest.mark.long
def test_meek_has_its_totals_and_its_last_quota():
    for seed in range(45):
        definition, result = random_count("stv-meek", seed)
        file = validated(rcvis_json(definition, result))

        assert Decimal(file["config"]["threshold"]) == result.rounds[-1].quota
        entries = [entry for round_ in file["results"] for entry in round_["tallyResults"]]
        assert tuple(e["elected"].lower() for e in entries if "elected" in e) == result.winners


@pytest.mark.long
@pytest.mark.parametrize("method", [each for each in RCVIS_METHODS if each != "stv-meek"])
def test_the_transfers_lead_from_each_round_to_the_next(method):
    for seed in range(100):
        definition, result = random_count(method, seed)
        rounds = validated(rcvis_json(definition, result))["results"]

        votes = Counter({id.upper(): n for id, n in result.rounds[0].tally.items()})
        elected = []
        for round_ in rounds:
            del votes["exhausted"]
            assert votes == Counter({name: Decimal(n) for name, n in round_["tally"].items()}), seed
            for entry in round_["tallyResults"]:
                moved = {name: Decimal(n) for name, n in entry["transfers"].items()}
                votes.update(moved)
                votes[entry.get("elected") or entry["eliminated"]] -= sum(moved.values())
                if "elected" in entry:
                    elected.append(entry["elected"].lower())
        assert sorted(elected) == sorted(result.winners), seed
