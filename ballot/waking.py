"""Checks that a dormant election may wake, which needs a log on a majority of its copies.

An empty copy can trust its journal only while the record says where the log ends. After a power
failure all copies are empty. An election that woke before most of them were refilled could get no
writer, and would need `ballot recover`. So whoever wants to wake it counts the copies first.

It also wakes if most members have neither a copy nor the log in their journal. No wait would help
then, and awake it reports its lost quorum like any other election.

The count only delays a wake. A wrong one cannot lose an entry: each writer still needs promises.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, Literal

import otp
from ballot.requests import JOURNAL, MANAGER, IsInJournal
from ballot.timeouts import scaled
from otp.replication.messages import Record, majority

ANSWER_SECONDS_MAX: Final = scaled(1.0)
"""Time for a node to tell whether it has a copy: less than the timeout of a client's attempt."""

_Answer = Literal["copy", "lost", "later"]


class HasCopy(otp.Request[bool], frozen=True):
    """Returns whether the copy on a manager's node can vote. If not, it is started, to refill."""

    key: str


def may_wake(server: otp.GenServer, key: str, record: Record, then: Callable[[bool], None]) -> None:
    """Asks the members. Calls `then` once: as soon as the election may wake, or at the end."""
    assert record.asleep is not None
    is_in_journal, answers = IsInJournal(key, record.asleep), list[_Answer]()
    needed = majority(len(record.members))

    def decided() -> bool:
        return max(answers.count("copy"), answers.count("lost")) >= needed

    def count(answer: _Answer) -> None:
        if not decided():
            answers.append(answer)
            if decided() or len(answers) == len(record.members):
                then(decided())

    def manager_replied(node: str, has_copy: bool, error: Exception | None) -> None:
        if error is not None:
            count("later")
        elif has_copy:
            count("copy")
        else:
            to = f"{JOURNAL}@{node}"
            server.send_request(to, is_in_journal, journal_replied, timeout=ANSWER_SECONDS_MAX)

    def journal_replied(has_log: bool | None, error: Exception | None) -> None:
        count("lost" if error is None and not has_log else "later")

    for node in record.members:
        replied = partial(manager_replied, node)
        server.send_request(f"{MANAGER}@{node}", HasCopy(key), replied, timeout=ANSWER_SECONDS_MAX)
