"""Finds names in the cells that may be misspellings of others."""

import re
from difflib import get_close_matches

from ballot.election.counting.choices import Choices
from ballot.election.messages import Choice
from ballot.files.dataset import Dataset
from ballot.files.formats.plain import plain_dataset
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key
from ballot.files.tables.outcomes import outcome_of
from ballot.files.tables.questions import ReadOptions

NAME_SIMILARITY_MIN = 0.85
"""From this similarity on, a rare name may be a misspelling of a frequent one."""

NAMES_COMPARED_MAX = 300
"""With more names than this, the spelling check is skipped: it would take too long."""

_ENDS_IN_WORD = re.compile(r"[^\W\d]{2}$")
"""Unlike "Option 1" and "Option A", which differ from their like on purpose."""


def about_spelling(data: Dataset, told: ReadOptions) -> list[str]:
    """Returns notes about likely misspellings. Raises FileError if they change who wins."""
    choices = data.choices
    contest = data.definition.contest
    assert isinstance(choices, Choices)
    meant = _misspelled(choices, [each.id for each in contest.candidates])
    if not meant:
        return []
    renamed = Choices()
    for choice, n in choices.items():
        cells = (tuple(meant.get(name, name) for name in cell) for cell in choice.marks)
        renamed.add(Choice(choice.kind, tuple(cells)), n)
    corrected = plain_dataset(data.path, "", contest, renamed)
    if not told.as_written and outcome_of(data) != outcome_of(corrected):
        listed = ", ".join(f"{name!r} ({other!r}?)" for name, other in meant.items())
        problem = (
            f"some names may be misspelled, and this changes who wins: {listed}; correct them, or "
            "use --read as-written to count them as they are"
        )
        raise FileError(data.path, None, problem)
    return [f"{name!r} may be a misspelling of {other!r}." for name, other in meant.items()]


def _misspelled(choices: Choices, names: list[str]) -> dict[str, str]:
    """Maps each rare name to the more frequent name that it resembles."""
    if len(names) > NAMES_COMPARED_MAX:
        return {}
    uses = choices.uses()
    meant = {}
    for name in names:
        others = [other for other in names if uses[other] >= 2 * uses[name] > 0]
        like = get_close_matches(name, others, n=1, cutoff=NAME_SIMILARITY_MIN)
        start = key(name).removesuffix(".") if name.endswith(".") else f"{key(name)} "
        if len(longer := [other for other in others if key(other).startswith(start)]) == 1:
            meant[name] = longer[0]  # Zoe and Zoe P. for Zoe Park
        elif like and all(map(_ENDS_IN_WORD.search, (name, like[0]))):
            meant[name] = like[0]
    return meant
