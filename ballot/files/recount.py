"""Compares the lots of a count with `--read withdrawn=NAME` with those of the count without it."""

from pathlib import Path

from msgspec.structs import replace

from ballot.election.counting.result import Result
from ballot.election.redraw import Redraw, has_lots
from ballot.files.dataset import Dataset
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import ReadOptions
from ballot.files.withdrawals import redraw_between


def redraw_in_file(
    where: Path,
    told: ReadOptions,
    data: Dataset,
    result: Result,
    *,
    method: str | None,
    seats: int | None,
) -> Redraw | None:
    """Returns how new lots have changed the `result` of `data`, which was read with these options.

    It reads the file again, since most readers drop the marks for withdrawn candidates.
    """
    if not told.withdrawn or not has_lots(result):
        return None

    try:
        whole = load_election(where, method=method, seats=seats, told=replace(told, withdrawn=()))
    except FileError:
        return None  # these options give no count with all candidates, and so no original draw

    inputs = replace(whole.inputs, eligible=data.inputs.eligible, lot=data.inputs.lot)
    return redraw_between(replace(whole, inputs=inputs), data, result)
