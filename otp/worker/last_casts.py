"""Finds the casts that were sent before a shutdown, which a server still has to handle.

The shutdown comes from the node, so it overtakes casts that are on their way through the mailroom.
The worker therefore asks the mailroom for a receipt, which queues behind them. Later casts do not
count, or a server that casts to itself would delay each stop.
"""

from __future__ import annotations

from collections.abc import Callable

from otp.core.protocol import frames
from otp.core.protocol.frames import CAST, INFO, SYSTEM, Envelope
from otp.worker.mailbox import Mailbox, PendingCall


class LastCasts:
    """The casts that a stopping server owes. `poll` reads what has arrived, also on lanes."""

    def __init__(self, mailbox: Mailbox, receipt: PendingCall, poll: Callable[[], None]) -> None:
        self._mailbox = mailbox
        self._receipt = receipt
        self._poll = poll
        self._last: int | None = None  # the value of `mailbox.handled` at the last cast

    @property
    def have_arrived(self) -> bool:
        """Whether the mailroom has answered, or is gone."""
        return self._receipt.settled

    def remain(self) -> bool:
        """Returns whether any of them is on its way, or still in the mailbox."""
        if not self.have_arrived:
            return True

        mailbox = self._mailbox
        if self._last is None:
            self._poll()
            places = (n for n, envelope in enumerate(mailbox.queue, 1) if _is_owed(envelope))
            self._last = mailbox.handled + max(places, default=0)
        return mailbox.handled < self._last and bool(mailbox.queue)

    @property
    def include_current(self) -> bool:
        """Whether the message that was last taken from the mailbox has come in time."""
        return self._last is None or self._mailbox.handled <= self._last


def _is_owed(envelope: Envelope) -> bool:
    """The copies of a log and the processes of a durable child repeat their messages."""
    is_repeated = envelope.ref == frames.REPEATED or bool(envelope.member)
    return envelope.kind in (CAST, INFO) and envelope.codec != SYSTEM and not is_repeated
