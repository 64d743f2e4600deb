"""Applies `--read withdrawn=NAME` to files that list their candidates: all but tables."""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from ballot.election.candidates import with_names, withdrawal_problem
from ballot.election.counting.result import Result
from ballot.election.counting.vacancies import with_copies
from ballot.election.messages import Candidate
from ballot.election.redraw import Redraw, find_redraw
from ballot.election.short_names import short_names
from ballot.election.validation import NAME_CHARS_MAX
from ballot.files.dataset import Dataset, counted
from ballot.files.name_finder import NameFinder, hint
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key


def printed_as(given: str, standing: Mapping[str, Candidate]) -> list[str]:
    """Returns the keys of the candidates whom a result prints under this name."""
    printed = {
        id: {key(name.full), key(name.short), key(f"{name.full} ({name.party})")}
        for id, name in short_names([*standing.values()]).items()
    }
    return [own_key for own_key, each in standing.items() if key(given) in printed[each.id]]


def withdrawn_ids(
    file: Path,
    names: Mapping[str, str],
    standing: Mapping[str, Candidate],
    withdrawn: Sequence[str],
) -> list[str]:
    """Returns the id of each withdrawn candidate. Raises FileError.

    `names` has all names by id, and `standing` those candidates whom the result has so far.
    """
    ids = []
    finder = NameFinder((name, id) for id, name in names.items())
    for given in withdrawn:
        found = [id for id in names if key(given) in (key(names[id]), key(f"{names[id]} ({id})"))]
        found = found or [id for id in names if id == given]
        found = found or printed_as(given, standing) or finder.find(given)
        shown = given[:NAME_CHARS_MAX]
        if not found:
            advice = hint(given, names.values()) or "; spell the name as the file does"
            raise FileError(file, None, f"there is no candidate named {shown!r}{advice}")
        if len(found) > 1:
            options = " or ".join(repr(f"withdrawn={names[id]} ({id})") for id in found)
            raise FileError(file, None, f"several candidates are named {shown!r}; use {options}")
        ids += found
    return ids


def with_withdrawals(data: Dataset, withdrawn: Sequence[str]) -> Dataset:
    """Returns the election of a folder as if its officers had entered these withdrawals."""
    changes = data.inputs.changes
    names = {one.id: one.name for one in with_names(data.definition, changes).contest.candidates}
    standing = {one.id: one for one in data.present.contest.candidates}
    return without_candidates(data, withdrawn_ids(data.path, names, standing, withdrawn))


def without_candidates(data: Dataset, ids: Sequence[str]) -> Dataset:
    """Like `with_withdrawals`, but takes the ids of the candidates. Raises FileError."""
    changes = data.inputs.changes
    names = {one.id: one.name for one in with_names(data.definition, changes).contest.candidates}
    for id in ids:
        if id in changes.withdrawn:
            continue
        if problem := withdrawal_problem(data.definition, changes, id):
            raise FileError(data.path, None, f"{names[id]!r} cannot withdraw: {problem[1]}")
        changes = replace(changes, withdrawn=(*changes.withdrawn, id))
    if changes == data.inputs.changes:
        return data
    if data.inputs.totals:
        note = "Totals do not show which paper ballots are blank now, so there may be more of them."
        data = replace(data, notes=(*data.notes, note))
    # result.json belongs to the count with these candidates, so it is not compared.
    return replace(data, inputs=replace(data.inputs, changes=changes), expected=None)


def redraw_between(original: Dataset, without: Dataset, recount: Result) -> Redraw | None:
    """Returns how new lots have changed `recount`, which is the result of `without`, or None."""
    standing = {each.id for each in with_copies(without.present.contest, recount)}
    return find_redraw(partial(counted, original), partial(counted, without), recount, standing)
