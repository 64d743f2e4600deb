"""Of a form with several questions, only the chosen one is read."""

from __future__ import annotations

from itertools import permutations

import pytest

from ballot.files.reading import FileError
from tests.ballot.files.tables.answers import outcomes

QUESTIONS = {
    "Captain": ("irv", "Captain [Ida]|Captain [Jon]|Captain [Kim]", "1|2|3", "3|1|2"),
    "Vice captain": ("irv", "Vice captain - Jon|Vice captain - Ida", "2|1", "1|2"),
    "Cook": ("irv", "Cook [1st choice]|Cook [2nd choice]", "Ida|Jon", "Jon|Ida"),
    "Crew": ("approval", "Who may join the crew?", "Ida, Jon", "Ida"),
    "Pilot": ("plurality", "Pilot", "Ida", "Jon"),
    "Guest": ("approval", "Guest [Ida]|Guest [Jon]", "x|", "|x"),
}
"""The method, the headings, and the answers of three and of two voters. Ida wins each one."""

SURVEY = (
    "ResponseId|Q1_1|Q1_2|Q1_3|Q1_3_TEXT|Q2_1|Q2_2|Q3\n"
    "Response ID|Ida|Jon|Other|Text|Trip - Sea|Trip - Alps|Who cooks?\n"
    + "|".join(f'{{"ImportId":"QID{n}"}}' for n in range(8))
    + "\nR_a|1|2|3|Uma|2|1|Kim\nR_b|1|3|2|Uma|2|1|Kim\nR_c|2|1|||1|2|Lou\n"
)


def count(folder, text, method, *read):
    """Returns the winners and the number of ballots, if no question is asked."""
    file = folder / "form.tsv"
    file.write_text(text.replace("|", "\t"))
    results, has_asked = outcomes(file, method, read)
    assert not has_asked, read
    return results[0].winners, results[0].ballots


@pytest.mark.parametrize("names", [*permutations(QUESTIONS, 2), (*QUESTIONS,)], ids="+".join)
def test_other_questions_change_nothing(tmp_path, names):
    lines = ["|".join(QUESTIONS[name][i] for name in names) for i in (1, 2, 2, 2, 3, 3)]
    for name in names:
        method = QUESTIONS[name][0]
        assert count(tmp_path, "\n".join(lines), method, f"question={name}") == (("Ida",), 5)


@pytest.mark.parametrize(
    ("question", "winner"),
    [("Q1", "Ida"), ("Q2", "Alps"), ("trip", "Alps"), ("Q3", "Kim"), ("cooks", "Kim")],
)
def test_a_survey_question_is_chosen_by_code_or_title(tmp_path, question, winner):
    assert count(tmp_path, SURVEY, "irv", f"question={question}") == ((winner,), 3)


@pytest.mark.parametrize("end", ["[Choice {}]", "[{}]", "- Rank {}", "(preference {})"])
def test_a_rank_in_the_question_is_not_that_of_the_column(tmp_path, end):
    headings = "|".join(f"Give rank 1 to your favourite {end.format(n)}" for n in (2, 1))
    assert count(tmp_path, f"{headings}\nJon|Ida\nJon|Ida\nIda|Jon\n", "irv") == (("Ida",), 3)


@pytest.mark.parametrize("cell", ['["Ida","Jon"]', '{"a":[1,2]}', "['Ida', 'Jon']"])
def test_json_in_cells_is_refused(tmp_path, cell):
    quoted = cell.replace('"', '""')
    with pytest.raises(FileError, match="contains JSON"):
        count(tmp_path, "Ward|Picks\n" + f'4|"{quoted}"\n' * 3, "approval")
