"""The rule for setting aside a box with too few paper ballots for a secret count.

Nobody knows whose ballots are in the box, so every member who took one gets a new code. The same
event moves the closing time. As two events, the schedule could close an overdue vote between them.

Only the tellers know how many ballots the box holds. The rule refuses what the log makes
implausible, and the history shows their number beside the number of ballots handed out.

The limits are part of `small_box="set-aside"`. Other limits need another value of that field.
"""

from __future__ import annotations

from typing import Final

from ballot.election import messages as m
from ballot.election.paper_ballots import ON_PAPER, are_missing
from ballot.election.state import Election
from ballot.election.validation import SECRET_BALLOTS_MIN, Problem

HANDED_OUT_MAX: Final = 9
"""With more paper ballots handed out, officers cannot claim that the box is too small to count."""
REVOTE_MINUTES_MIN: Final = 5
"""Voting stays open at least this long after a box is set aside, unless officers close it."""


def leaves_time(closes: int, at: int) -> bool:
    """Returns whether members can vote again before `closes`, which is 0 without a schedule."""
    return not closes or closes >= at + REVOTE_MINUTES_MIN * 60_000


def set_aside_problem(state: Election, command: m.SetBoxAside, at: int) -> Problem | None:
    """Returns why the box cannot be set aside at a time in ms, or None."""
    assert state.definition is not None
    handed_out = state.paper_ballots.out
    if not state.definition.small_box:
        return "bad_state", "this vote was sealed without the rule for setting a box aside"
    if state.status != "open" or not are_missing(state.paper_ballots):
        return "bad_state", "there are no paper ballots to set aside"
    if any(isinstance(request, m.CountSlips) for request in state.requests.values()):
        return "bad_state", "an officer has entered these ballots; answer that request first"
    if not 0 < command.box < SECRET_BALLOTS_MIN:
        return "bad_command", f"a box with {command.box:,} ballots must be counted"
    if command.box > handed_out:
        return "bad_command", f"the box cannot hold more ballots than the {handed_out} handed out"
    if handed_out > HANDED_OUT_MAX:
        return "bad_state", (
            f"{handed_out:,} members are voting on paper, and the limit for setting a box aside is "
            f"{HANDED_OUT_MAX}; take back the unused ballots first"
        )
    if command.closes < state.closes or (command.closes and not state.closes):
        return "bad_command", "setting a box aside cannot make voting close earlier"
    if not leaves_time(command.closes, at):
        return "bad_command", (
            f"members need at least {REVOTE_MINUTES_MIN} minutes to vote again; choose a later "
            "closing time"
        )
    return _codes_problem(state, command)


def _codes_problem(state: Election, command: m.SetBoxAside) -> Problem | None:
    """Checks that each member who votes on paper gets exactly one new code, and nobody else."""
    old = command.credentials
    new = command.replacements
    if len(new) != len(old) or any(len(code) != m.CREDENTIAL_HASH_BYTES for code in new):
        return "bad_command", "each member needs the hash of one new code"
    if len({*old, *new}) < len(old) + len(new):
        return "bad_command", "a code is listed twice"
    are_on_paper = all(state.present.get(code.hex()) == ON_PAPER for code in old)
    if not are_on_paper or len(old) != state.paper_ballots.out:
        return "wrong_version", "other members are voting on paper now; reload the page"
    if any(code in state.roll or code in state.removed for code in new):
        return "bad_command", "one of the new codes has been used before"
    return None
