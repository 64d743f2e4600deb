"""Parses decimal numbers as spreadsheets write them: 85.25, 85,25, or 1.250,5."""

import re
from collections.abc import Iterable

from ballot.election.messages import SHARE_MAX, VOTE

DECIMALS_MAX = 3
GROUP = 3
"""Digits between the signs for thousands."""
_THOUSANDS = re.compile(
    r"[ '\N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}\N{RIGHT SINGLE QUOTATION MARK}]"
)
_NUMBER = re.compile(r"\d+(?:[.,]\d+)*")


class AmbiguousNumber(ValueError):
    """Numbers such as 1.250 can mean two things. A person must say which."""


def decimal_sign(cells: Iterable[str]) -> str:
    """Returns which sign stands before decimals. Raises AmbiguousNumber if no cell tells."""
    unclear = ""
    for cell in cells:
        signs = [sign for sign in cell if sign in ".,"]
        if not _NUMBER.fullmatch(cell) or not signs:
            continue
        digits = len(cell) - 1 - max(cell.rfind("."), cell.rfind(","))
        before = len(cell) - digits - 1
        if len({*signs}) > 1 or digits != GROUP or before > GROUP or cell.startswith("0"):
            return signs[-1] if signs.count(signs[-1]) == 1 else "," if signs[-1] == "." else "."
        if len(signs) > 1:  # 1.250.000
            return "," if signs[0] == "." else "."
        unclear = unclear or cell
    if unclear:
        whole, decimals = re.split("[.,]", unclear)
        raise AmbiguousNumber(
            f"“{unclear}” could mean {whole},{decimals} or {whole}.{decimals.rstrip('0') or 0}. "
            f"Write {whole}{decimals} or {whole}.{decimals}0."
        )
    return "."


def parts_of(cell: str, sign: str) -> int | str:
    """Returns a share in parts of `VOTE`, or what is wrong with it."""
    cell = without_spaces(cell)
    other = "," if sign == "." else "."
    whole, _, decimals = cell.partition(sign)
    first, *groups = whole.split(other)
    if not _NUMBER.fullmatch(cell) or (decimals and not decimals.isdecimal()):
        return "it must be a number of votes, such as 85 or 85.25"
    if groups and (len(first) > GROUP or any(len(group) != GROUP for group in groups)):
        return f"other numbers use “{sign}” as the decimal separator, but this one uses “{other}”"
    whole = "".join((first, *groups))
    if len(decimals.rstrip("0")) > DECIMALS_MAX:
        return f"it can have at most {DECIMALS_MAX} decimal places"
    parts = int(whole) * VOTE + int(decimals[:DECIMALS_MAX].ljust(DECIMALS_MAX, "0"))
    if parts == 0:
        return "it must be greater than 0"
    return parts if parts <= SHARE_MAX else f"it can be at most {SHARE_MAX // VOTE:,}"


def without_spaces(cell: str) -> str:
    """Returns a number without what separates thousands, apart from points and commas."""
    return _THOUSANDS.sub("", cell)
