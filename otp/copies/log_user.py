"""The error messages and addresses with which an application configures its replicated logs."""

from __future__ import annotations

from collections.abc import Callable

import msgspec


class ErrorMessages(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of errors and log lines that depend on what a log is for.

    - one, many: what people call one log, and several
    - without_space: the remedy for a copy that has no space left
    - no_quorum: the reason that callers get while too few copies reply
    - lost_quorum: says when the log `{key}` continues, after most copies were lost
    - full_etcd: the remedy for an etcd that refuses changes
    - lost_etcd: the remedy for an etcd that has lost its data
    - damaged: the remedy for a damaged copy
    """

    one: str = "log"
    many: str = "logs"
    without_space: str = "free some space"
    no_quorum: str = "no quorum: a majority of the log's copies are not responding"
    lost_quorum: str = "the log will resume when a majority of its copies are available"
    full_etcd: str = "compact and defragment it, then disarm its alarm"
    lost_etcd: str = "rebuild the records from the copies; a backup of etcd is too old"
    damaged: str = "it is moved aside, and a new copy is rebuilt from the others"

    @property
    def without_store(self) -> str:
        """Says what goes on while the record store is not available."""
        return f"Until then, {self.many} continue, but takeovers, moves and new {self.many} wait"


PLAIN = ErrorMessages()
"""The words for a log whose user has none of its own."""


class Addresses(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses at which a copy finds other processes.

    - copy: returns the address of the copy of a key on a node
    - manager: the process of each node that starts copies
    - coordination: the process of each node that serves the record store
    """

    copy: Callable[[str, str], str]
    manager: str
    coordination: str
