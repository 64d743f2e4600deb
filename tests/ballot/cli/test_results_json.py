"""`ballot results --json` and `ballot count --json` show the same result.

Only `ballot count` shows a single tally also as a round.
"""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from ballot.cli.command_line import main
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.files.dataset import Dataset
from ballot.files.export.folder import save
from ballot.report.result_json import result_fields

ANSWERS = {"yes": "Yes", "no": "No"}
PEOPLE = {"a": "Ann", "b": "Ben"}


@pytest.mark.parametrize(
    ("method", "names", "choices"),
    [
        ("approval", PEOPLE, {Choice("a", (("a", "b"),)): 3, Choice("a", (("a",),)): 2}),
        ("motion", ANSWERS, {Choice("v", (("yes",),)): 3, Choice("v", (("no",),)): 2}),
        ("irv", PEOPLE, {Choice("r", (("a",), ("b",))): 3, Choice("r", (("b",),)): 2}),
    ],
)
def test_a_recount_prints_the_same(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    method: str,
    names: dict[str, str],
    choices: dict[Choice, int],
) -> None:
    candidates = tuple(Candidate(id, name) for id, name in names.items())
    rules = Rules(overvote="skip" if method == "irv" else "not-counted")
    definition = Definition("A question", Contest("q", method, candidates, rules))
    save(Dataset(tmp_path / "x", "x", definition, choices, count=5, inputs=CountInputs(lot="lot")))
    assert main(["count", "--json", str(tmp_path / "x")]) == 0
    counted = json.loads(capsys.readouterr().out)
    shown = result_fields(definition, count(definition, choices, CountInputs(lot="lot")))
    if method != "irv":
        (one,) = counted["rounds"]
        assert (one["tally"], one["elected"]) == (counted["tally"], counted["winners"])
        counted["rounds"] = []
    assert json.loads(msgspec.json.encode(shown)) == counted
    assert counted["names"] == names
