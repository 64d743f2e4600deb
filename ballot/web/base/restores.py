"""Tells members and officers that their server was restored from a backup."""

from __future__ import annotations

from collections.abc import Iterable

from ballot.election.history import RESTORED, Change
from ballot.report.history import sentence
from ballot.web.base.cluster_reader import ClusterReader


async def restore_notice(reader: ClusterReader, keys: Iterable[str]) -> str:
    """Returns the sentence of the history about the last restore."""
    found = await last_restore(reader, keys)
    return sentence(*found) if found else ""


async def last_restore(reader: ClusterReader, keys: Iterable[str]) -> tuple[Change, str] | None:
    """Returns the last restore of a vote, with the vote's time zone.

    A restore marks all unfinished questions, so one of them is enough.
    """
    if not reader.installation.alone:
        return None
    questions = [known for known in map(reader.known, keys) if known and known.definition]
    unfinished = [known for known in questions if not known.is_finished]
    for known in unfinished[:1] or questions:
        if changes := [each for each in await reader.history(known.key) if each.kind == RESTORED]:
            return changes[-1], known.sealed.time_zone or ""
    return None
