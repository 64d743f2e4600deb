"""The answers that a person has given on the count page, in the order of time.

The browser sends all of them with each request, so "undo" only has to drop the last one. The
options of `ballot count` are computed from the list.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ballot.files.tables.questions import told
from ballot.files.tables.readings import listed


class PageAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """Everything that one click or one choice in a menu says about a file.

    - read: values of `--read`
    - replaces: earlier values of `--read` that no longer hold
    - method: the new counting method, or None to keep it
    - is_setting: the method is from the page's own menu, so it also holds for the next file
    - add_column, remove_column: a column, from 1, that joins or leaves an earlier `columns=`
    """

    read: tuple[str, ...] = ()
    replaces: tuple[str, ...] = ()
    method: str | None = None
    is_setting: bool = False
    add_column: int = 0
    remove_column: int = 0

    def as_field(self) -> str:
        """Returns the value of a form's field that gives this answer."""
        return msgspec.json.encode(self).decode()


def from_field(text: str) -> list[PageAnswer]:
    """Returns the answer in a form's field, or an empty list if there is none."""
    try:
        return [msgspec.json.decode(text, type=PageAnswer)]
    except msgspec.DecodeError:
        return []


def can_undo(answers: Sequence[PageAnswer]) -> bool:
    """Returns whether there is more than a method that was chosen before the first answer."""
    return not all(answer.is_setting for answer in answers)


def method_of(answers: Sequence[PageAnswer]) -> str:
    """Returns the latest method, or "" for the file's own."""
    for answer in reversed(answers):
        if answer.method is not None:
            return answer.method
    return ""


def read_of(answers: Sequence[PageAnswer]) -> list[str]:
    """Returns the values of `--read` that still hold."""
    read: list[str] = []
    for answer in answers:
        # A repeated value moves to the end, since it may override another one before it.
        read = [value for value in read if value not in (*answer.replaces, *answer.read)]
        if answer.add_column or answer.remove_column:
            read = _with_changed_columns(read, answer)
        read += answer.read
    return read


def _with_changed_columns(read: list[str], answer: PageAnswer) -> list[str]:
    """Adjusts `columns=` to a choice in a column's menu, which it would otherwise contradict."""
    try:
        before = [*told(read).columns]
    except ValueError:
        return read  # the count names the wrong value

    columns = [number for number in before if number != answer.remove_column]
    if before and answer.add_column not in (0, *before):
        columns.append(answer.add_column)
        if before == sorted(before):  # any other order was chosen, and may be that of the ranks
            columns.sort()
    if columns == before:
        return read

    read = [value for value in read if not value.startswith("columns=")]
    if columns:
        read.append(f"columns={listed(columns)}")
    return read


def layout_of(read: Sequence[str]) -> dict[str, str]:
    """Returns what the fields under "Use a different table layout" show, by their name."""
    layout = {"shape": "", "columns": "", "words": ""}
    for word in read:
        name, _, value = word.partition("=")
        if name in layout:
            layout[name] = value
    return layout


def about_layout(read: Sequence[str], typed: dict[str, str]) -> list[PageAnswer]:
    """Returns the answer that the fields of the layout give, or an empty list if none has changed.

    An empty field takes back what was said before.
    """
    shown = layout_of(read)
    new = []
    replaces = []
    for name, value in typed.items():
        if value == shown[name]:
            continue
        earlier = [word for word in read if word.startswith(f"{name}=")]
        if value:
            new.append(f"{name}={value}")
        if value and value != "grid" and "shape=turned" in earlier:
            earlier.remove("shape=turned")  # a turned table can have a further shape
        replaces += earlier

    if not new and not replaces:
        return []
    return [PageAnswer(tuple(new), tuple(replaces))]
