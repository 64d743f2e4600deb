"""Warnings beside a result: ballots may be missing, or voting closed too early."""

from __future__ import annotations

from collections.abc import Sequence

from ballot.election.history import RECOVERED, RESTORED, Change
from ballot.election.messages import ElectionClosed
from ballot.election.officers import SCHEDULE
from ballot.i18n.language import say
from ballot.report.history import history_lines
from ballot.web.audit.own_clock import seconds_early
from ballot.web.base.cluster_reader import KnownElection


def result_warnings(known: KnownElection, changes: Sequence[Change]) -> tuple[str, ...]:
    """Returns the warnings that follow from the history of an election, once it has closed."""
    closes = [each for each in changes if each.kind == ElectionClosed.kind]
    if not closes or known.stats.status == "voided":
        return ()
    zone = known.sealed.time_zone or ""
    losses = (each for each in changes if each.kind in (RECOVERED, RESTORED))
    found = [line.text for line in history_lines(losses, zone)]
    is_scheduled = SCHEDULE in closes[-1].by and not closes[-1].after_box
    if is_scheduled and seconds_early(known.stats.closes):
        early = say(
            "Voting was closed too early: by this site's clock, the closing time has not come yet. "
            "Until then, this site opens no envelopes and signs no result. Tell the officers."
        )
        found.append(early)
    return tuple(dict.fromkeys(found))
