"""The kills of a demo on a time line, and whether a ballot was lost."""

from __future__ import annotations

import msgspec

from ballot.i18n.numbers import count, number

KILLS_SHOWN_MAX = 30
"""More kills than this are only a number."""

WIDTH_MIN = 0.8
"""A shorter mark, in percent of the line, can hardly be seen."""


class Kill(msgspec.Struct, frozen=True):
    """A killed process or node, how long after the first ballot, and what became of it.

    `lasted_s` is the time until its work went on, and 0 if nobody has measured it.
    """

    what: str
    where: str
    at_s: float
    became: str
    lasted_s: float = 0.0


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of a demo run, for its timeline. `ok` says whether all checks passed."""

    kills: tuple[Kill, ...]
    ballots: int
    lost: int
    seconds: float
    ok: bool


class Mark(msgspec.Struct, frozen=True):
    """A kill on the time line. `x` and `width` are in percent of the line."""

    kill: Kill
    at: str
    x: str
    width: str


def trial_headline(trial: Trial) -> str:
    """Returns what happened in a few words: "5 kills, 6,400 ballots, 0 lost"."""
    kills = f"{count(len(trial.kills), 'kill')}, " if trial.kills else ""
    return f"{kills}{count(trial.ballots, 'ballot')}, {number(trial.lost)} lost"


def trial_sentence(trial: Trial) -> str:
    """Returns what the checks after the demo have found."""
    if trial.ok:
        return (
            "Every ballot for which a voter received a receipt was counted once, and all five "
            "copies of the election are identical."
        )
    return "The checks after the demo found a problem. See the output in the terminal for details."


def time_line(trial: Trial) -> tuple[Mark, ...]:
    """Returns the kills, the first one first."""
    whole = max(trial.seconds, 0.001)
    marks = []
    for kill in trial.kills[:KILLS_SHOWN_MAX]:
        width = min(max(100 * kill.lasted_s / whole, WIDTH_MIN), 100.0)
        x = min(100 * kill.at_s / whole, 100 - width)
        marks.append(Mark(kill, f"{kill.at_s:.1f} s", f"{x:.1f}", f"{width:.1f}"))
    return tuple(marks)
