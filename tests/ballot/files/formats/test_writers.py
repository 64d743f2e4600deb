"""What other programs get: `ballot count` reads the same votes from it."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Candidate, Choice, Rules
from ballot.election.scores import scores_to_choice
from ballot.election.validation import KIND_OF_METHOD, new_rules
from ballot.files.formats.writers import OtherFormat, ballots_blt, ballots_csv
from ballot.files.load import load_election
from ballot.files.tables.questions import told
from ballot.report.tables import result_csv
from tests.ballot.samples import definition

BLANK = Choice("x", (("blank",),))
PEOPLE = {"a": "Ann Lee", "b": "Bo, the Older", "c": '=Cleo "C" Park', "d": "Åsa 4"}
ANSWERS = {"yes": "Yes", "no": "No", "abstain": "Abstain"}


def contest_of(method: str) -> tuple[Any, dict[str, str]]:
    names = ANSWERS if method == "motion" else PEOPLE
    what = definition(method, " ".join(names))
    rules = msgspec.convert(new_rules(method, {}), Rules)
    if rules.overvote is None:
        overvote = "skip" if KIND_OF_METHOD[method] == "r" else "not-counted"
        rules = msgspec.structs.replace(rules, overvote=overvote)
    people = tuple(Candidate(id, name) for id, name in names.items())
    contest = msgspec.structs.replace(what.contest, candidates=people, rules=rules)
    return msgspec.structs.replace(what, contest=contest), names


def choices(what: Any) -> Any:
    contest = what.contest
    ids, kind = [each.id for each in contest.candidates], KIND_OF_METHOD[contest.method]
    if kind == "s":
        scores = st.dictionaries(st.sampled_from(ids), st.integers(1, 5), min_size=1)
        return scores.map(lambda given: scores_to_choice(given, contest))
    if kind == "r":
        order = st.permutations(ids)
        return st.builds(
            lambda o, n: Choice("r", tuple((id,) for id in o[:n])), order, st.integers(1, 4)
        )
    most = len(ids) if kind == "a" else 1
    some = st.lists(st.sampled_from(ids), min_size=1, max_size=most, unique=True)
    return some.map(lambda chosen: Choice(kind, (tuple(id for id in ids if id in chosen),)))


@cache
def boxes(method: str) -> Any:
    what, _ = contest_of(method)
    return st.dictionaries(choices(what), st.integers(1, 40), min_size=3, max_size=9)


@pytest.mark.long
@pytest.mark.parametrize("method", KIND_OF_METHOD)
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(data=st.data())
def test_the_files_have_the_votes_and_the_winners(method: str, tmp_path: Path, data: Any) -> None:
    what, names = contest_of(method)
    box = {**data.draw(boxes(method)), BLANK: 2}
    expected = count(what, box, CountInputs(lot="x"))
    files = {"ballots.csv": ballots_csv}
    if KIND_OF_METHOD[method] == "r":
        files["ballots.blt"] = ballots_blt
    for name, write in files.items():
        file = tmp_path / name
        file.write_text(write(what, [(n, choice) for choice, n in box.items()], names))
        read = told(["scores"]) if method == "star" and name.endswith("csv") else None
        found = load_election(file, method=method, seats=1, told=read)
        result = count(found.definition, found.choices, CountInputs(lot="x"))
        assert result.ballots == expected.ballots, file.read_text()
        if not any(tie.by == "lot" for tie in expected.ties):
            by_name = {
                each.id: each.name.lstrip("'") for each in found.definition.contest.candidates
            }
            winners = {by_name[id].lower() for id in result.winners}
            assert winners == {names[id].lower() for id in expected.winners}, file.read_text()


def test_the_first_column_of_both_tables_has_a_name_for_programs() -> None:
    """Programs rely on the mark of one table, and on the other one without it."""
    what, names = contest_of("approval")
    result = result_csv(what, count(what, {BLANK: 1})).encode()
    ballots = ballots_csv(what, [(1, BLANK)], names).encode()
    assert (result[:5], ballots[:5]) == (b"\xef\xbb\xbfid", b"Votes")
    heads = [table.decode("utf-8-sig").partition(",")[0] for table in (result, ballots)]
    assert heads == ["id", "Votes"]


def test_blt_is_for_ranked_ballots() -> None:
    what, names = contest_of("approval")
    with pytest.raises(OtherFormat, match=r"ballots\.csv"):
        ballots_blt(what, [], names)
