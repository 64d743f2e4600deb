"""Checks the log of a working copy in the background, and repairs it from the node's journal."""

from __future__ import annotations

import time
from functools import partial

from ballot.requests import JOURNAL, GetJournalPart, JournalPart
from otp.copies.copy_server import CopyServer
from otp.copies.repair import is_same_entry
from otp.copies.store import StoreCorrupt, StoreError
from otp.replication.messages import START

CHECK_SECONDS = 5.0
CHECK_SHARE = 0.0004
"""The share of one core for checking a log. It is small: a node may have hundreds of copies."""


class JournalRepair:
    """Repairs damaged log entries from the node's journal.

    An entry that cannot be repaired stays, and the copy keeps voting until it needs that entry.
    """

    def __init__(self, server: CopyServer) -> None:
        self._server = server
        self._check = server.log_check
        self._check_at = time.monotonic() + CHECK_SECONDS
        self._reported = 0

    def follow(self) -> None:
        """Checks more of the log, if due. Call it after each step; an idle copy is not checked."""
        if (now := time.monotonic()) < self._check_at:
            return
        self._check_at = now + CHECK_SECONDS
        if (position := self._check.find_damage()) is None:
            return
        self._check.skip(position)
        server = self._server
        before = server.store.if_intact(position - 1)
        request = GetJournalPart(server.key, before.id if before else START)
        server.send_request(JOURNAL, request, partial(self._repair, position))

    def _repair(self, position: int, part: JournalPart, error: Exception | None) -> None:
        store = self._server.store
        entries = () if error else part.entries
        outcome = "the journal does not have it"
        for entry in entries:
            # After a recovery, a journal may have another log, so only the hashes count.
            if is_same_entry(store, position, entry, is_committed=False):
                try:
                    store.replace_entry(entry)
                    outcome = "it was repaired from the journal"
                    self._reported = 0
                except StoreCorrupt:  # its text says that the copy is moved aside, but it stays
                    outcome = "it cannot be repaired in place"
                except StoreError as failure:
                    outcome = str(failure)
        if position != self._reported:
            self._server.log(f"entry {position} was damaged, and {outcome}; check the hardware")
        self._reported = position
