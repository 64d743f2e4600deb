"""Checks and reports restores from a backup, which may have lost ballots, for `ballot verify`."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from ballot.i18n.local_time import time_text
from ballot.web.audit.signatures import SignedCount, SignedCounts, restores_fit

NOT_SIGNED = "Not signed: "
"""The heading of each line that repeats what anybody could have written into the file."""
NOT_STATED = (
    "This file does not say whether the server ever lost ballots: check the history of the vote."
)
"""The exports of older servers do not sign that. Anybody can make a file look like theirs."""


def restore_problems(signed: SignedCounts) -> Iterator[str]:
    """Yields a problem if a community has signed its count, but not this list of restores."""
    if signed.restores is UNSET:
        return
    name = signed.restores.community
    count = signed.counts.get(name)
    if count is None:
        yield f"counts.json: restores: {name} is not one of the communities"
    elif isinstance(count, SignedCount) and not restores_fit(count, signed.restores):
        yield f"counts.json: restores: the signature of {name} is invalid"


def restore_lines(signed: SignedCounts, *, alone: bool) -> Iterator[str]:
    """Yields a line for each restore, if the file has no `restore_problems`."""
    if signed.restores is UNSET:
        if alone:
            yield NOT_STATED
        return
    name = signed.restores.community
    is_signed = isinstance(signed.counts[name], SignedCount)
    for each in signed.restores.events:
        if each.backup_at is None:
            what = "the election resumed after data was lost. Some ballots may be missing"
        else:
            what = (
                f"the server was restored from its backup of {time_text(each.backup_at, '')}. "
                "Any ballots and changes between these times are missing"
            )
        line = f"On {time_text(each.at, '')}, {what}."
        yield f"{line} {name} has signed this note." if is_signed else NOT_SIGNED + line
