"""Decides whether "Re-open nominations" can leave several seats vacant, in a file without rules."""

from collections.abc import Sequence

from msgspec.structs import replace

from ballot.election.edition import needs_edition
from ballot.election.nobody import names_nobody
from ballot.election.validation import NAME_CHARS_MAX
from ballot.files.dataset import Dataset, counted
from ballot.files.formats.plain import with_options, with_vacancy_options
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key
from ballot.files.tables.questions import AmbiguousTable, Answer, Doubt, ReadOptions
from ballot.i18n.numbers import listing


def with_vacancies_as_told(data: Dataset, told: ReadOptions) -> Dataset:
    """Applies `--read vacant=NAME`, and adds a note on each option. Raises FileError."""
    known = {key(each.name) for each in data.definition.contest.candidates}
    for name in told.vacant:
        if key(name) not in known:
            problem = f"there is no option named {name[:NAME_CHARS_MAX]!r}"
            raise FileError(data.path, None, f"{problem}; spell the name as the file does")

    data = with_vacancy_options(data, told.vacant)
    if told.as_candidate and not told.vacant:
        data = replace(data, definition=with_options(data.definition, _option_names(data)))
    contest = data.definition.contest
    if contest.rules.vacant_seats:
        return data  # the rules of the result explain it
    effect = "nobody is elected" if contest.seats == 1 else "one seat remains vacant"
    options = sorted(each.id for each in contest.candidates if each.none_of_the_above)
    notes = (f"{id!r} is an option: if it wins, {effect}." for id in options)
    return replace(data, notes=(*data.notes, *notes))


def check_vacancy_rule(data: Dataset, told: ReadOptions, lot: str) -> None:
    """Raises AmbiguousTable if nobody has chosen a rule, and the two elect different people."""
    contest = data.definition.contest
    if data.has_own_rules or told.vacant or told.as_candidate or contest.seats == 1:
        return
    names = _option_names(data)
    data = replace(data, inputs=replace(data.inputs, lot=lot))
    vacating = with_vacancy_options(data, names)
    if not names or not needs_edition(vacating.definition.contest):
        return
    by_new, by_old = _elected(vacating), _elected(data)
    if {*by_new} == {*by_old}:
        return

    question = f"Can {listing(map(repr, names))} leave several seats vacant?"
    answers = (
        Answer(f"yes, {_outcome(by_new)}", tuple(f"vacant={name}" for name in names)),
        Answer(f"no, it counts as one candidate, {_outcome(by_old)}", ("as-candidate",)),
    )
    raise AmbiguousTable(data.path, Doubt(question, answers))


def _option_names(data: Dataset) -> list[str]:
    candidates = data.definition.contest.candidates
    return [each.name for each in candidates if each.none_of_the_above or names_nobody(each.name)]


def _elected(data: Dataset) -> list[str]:
    """Returns the ids of the people who win. In a file without rules, these are their names."""
    candidates, options = data.definition.contest.candidates, _option_names(data)
    people = {each.id for each in candidates if each.name not in options}
    return [id for id in counted(data).winners if id in people]


def _outcome(elected: Sequence[str]) -> str:
    return f"which elects {listing(elected) if elected else 'nobody'}"
