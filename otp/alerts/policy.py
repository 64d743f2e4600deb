"""Decides when to run the command of `alerts`, and when to ping. Pure.

A problem has a key, which stays the same while the ages and counts in its text change. Each channel
reports a failure of the other: a failed ping is a problem for the command, and a failed command
stops the pings.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Literal, NamedTuple

from otp.core.status.states import STATES

NO_ANSWER: Final = "the node: no answer"
"""The key of a check that has failed, and so says nothing about other problems."""
EXITED: Final = "the node: exited"
FAILED_PING: Final = "the node: failed_ping"
DOWN: Final = ": down"
"""Ends the key of a child that is down or in a crash loop, since it changes between the two."""
LINES_MAX: Final = 50
"""How many problems one alert lists, and how many that have ended."""
_WAITING: Final = STATES["waiting"].text
_ON_ITS_WAY: Final = (_WAITING, STATES["starting"].text, STATES["unready"].text)
_DOWN_STATES: Final = ("crash loop", *(state.text for state in STATES.values() if state.is_down))


class Alert(NamedTuple):
    """One run of the command. Only `lines` may contain text from a child."""

    event: Literal["problem", "recovery", "test"]
    headline: str
    lines: tuple[str, ...]


class Policy:
    """The state of a node's alerts. `told` has the keys of the last alert that was delivered.

    The caller reports each check, then delivers `pending` and pings if `may_ping`.
    """

    def __init__(self, grace: float, told: Iterable[str] = (), *, has_command: bool = True) -> None:
        self._grace = grace
        self._has_command = has_command
        self.current = {key: key for key in told}
        """The problems that count, with their texts."""
        self._told = {**self.current}  # the problems of the last delivery
        self._seen_since = dict.fromkeys(self.current, 0.0)  # the problems of the last check
        self._found: dict[str, str] = {}
        self._ended: dict[str, str] = {}  # since the last delivery, in order, with their texts
        self._is_changed = False
        self._is_testing = False
        self.ping_error = ""
        self.command_error = ""

    def checked(self, found: Mapping[str, str], now: float) -> None:
        """Takes the problems of a check: their texts by key."""
        self._found = {**found}
        present = {**found, FAILED_PING: self.ping_error} if self.ping_error else found
        # One check without a problem does not end it, since a crashing child runs now and then.
        counted = {
            key: text
            for key, text in self.current.items()
            if key in present or key in self._seen_since or NO_ANSWER in present
        }
        self._seen_since = {key: self._seen_since.get(key, now) for key in present}
        for key, text in present.items():
            if key in counted or now - self._seen_since[key] >= self._grace:
                counted[key] = text
        if counted or not present:  # a recovery needs a clean check
            self._count(counted)

    def exited(self, reason: str) -> None:
        """The node has failed. Further failures before a recovery send no alert."""
        self._count({**self.current, EXITED: reason})

    def test(self) -> None:
        """Asks for a test alert. It follows any real one that is pending."""
        self._is_testing = True

    def _count(self, problems: dict[str, str]) -> None:
        self._is_changed |= problems.keys() != self.current.keys()
        if self._has_command:
            earlier = {**self._ended, **self.current, **self._told}
            ended = [(key, text) for key, text in earlier.items() if key not in problems]
            self._ended = dict(ended[:LINES_MAX])
        self.current = problems

    @property
    def pending(self) -> Alert | None:
        """The alert to deliver now. After a failure, it has the newest state, not a backlog."""
        if not self._has_command:
            return None
        if self._has_news:
            ended = (f"ended: {_name_of(key, text)}" for key, text in self._ended.items())
            lines = (*_limited([*self.current.values()]), *ended)
            if not self.current:
                return Alert("recovery", "all is well again", lines)
            count = len(self.current)
            headline = "1 problem" if count == 1 else f"{count} problems"
            return Alert("problem", "the node is down" if self._is_down else headline, lines)
        if self._is_testing:
            return Alert("test", "this is a test", _limited([*self._found.values()]))
        return None

    @property
    def _has_news(self) -> bool:
        return self._is_changed and not self._is_next_turn

    @property
    def _is_next_turn(self) -> bool:
        """Whether the only change is that a start has got further, and is still going on."""
        if not self._ended or self.current.keys() - self._told.keys():
            return False
        if any(_state_in(key, text) not in _ON_ITS_WAY for key, text in self._ended.items()):
            return False

        waited = [key for key in self.current if _state_in(key, self._told[key]) == _WAITING]
        states = [_state_in(key, self.current[key]) for key in waited]
        return bool(states) and all(state in _ON_ITS_WAY for state in states)

    @property
    def _is_down(self) -> bool:
        # A later node only knows the key, and shows that as the text.
        return self.current.get(EXITED, EXITED) != EXITED

    def delivered(self, error: str) -> None:
        """Takes the result of `pending`. After an error, the alert stays pending."""
        self.command_error = error
        if error:
            return
        if self._has_news:
            self._told = {**self.current}
            self._is_changed = False
            self._ended = {}
        else:
            self._is_testing = False

    @property
    def may_ping(self) -> bool:
        """Whether the last check found nothing, and somebody would learn of the next problem."""
        return not (self._found or self.command_error)

    def pinged(self, error: str) -> None:
        """Takes the result of a ping."""
        self.ping_error = error


def _state_in(key: str, text: str) -> str:
    """Returns the state that the text gives for a child that is down, or ""."""
    if not key.endswith(DOWN):
        return ""
    path = key.removesuffix(DOWN)
    return next((state for state in _DOWN_STATES if text.startswith(f"{path}: {state}")), "")


def _name_of(key: str, text: str) -> str:
    """Names a problem that has ended, in the words in which it was reported."""
    if not key.endswith(DOWN):
        return key
    # A later node only knows the key.
    state = _state_in(key, text) or "down, or in a crash loop"
    return f"{key.removesuffix(DOWN)}: {state}"


def _limited(lines: list[str]) -> tuple[str, ...]:
    if len(lines) > LINES_MAX:
        return (*lines[:LINES_MAX], f"and {len(lines) - LINES_MAX} more; see `otp status`")
    return tuple(lines)
