"""Decides what one session writes to the board. A pure state machine.

No slot has two holders that run, because:

1. Every write is a compare-and-swap, and takes only slots that no other member holds.
2. A session's processes are killed `KILL` leases after a time *before* its last confirmed write.
   The store confirms a write by its reply, or by showing the write's beat in a later read.
3. Others remove its entry a whole lease after a time *after* they first read that write.
4. A removed session never writes again.

Each node measures these times on its own clock. The gap between 2 and 3 lets the clocks differ in
speed by 20%.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Final, NamedTuple

from msgspec.structs import replace

from otp.cluster.board import Board, Claim, Member, Run, home, is_renewal
from otp.cluster.turns import RENEW, Other, Turns
from otp.core import previous_release
from otp.core.views.jobs import JobRecord, merged

STOP: Final = 0.7
"""The share of the lease without a renewal after which a node stops its singletons."""
KILL: Final = 0.8
"""The share of the lease without a renewal after which the kernel kills them."""
HAND_OVER_SECONDS_MAX: Final = 5.0
"""How long a stopping node tries to give back what it holds. This outlasts an election in etcd."""
RUNS_MAX: Final = 1000
"""The board remembers the last run of this many jobs, including removed ones."""

LOST_DATA: Final = "the record store was emptied or restored while this node was running"
OTHER_STORE: Final = "this node uses a different record store than its peers"


class LeaseLost(Exception):
    """The session is over, and its processes must be killed at once."""


class Refused(Exception):
    """The session may not join the board now. The message has the cause and the next step."""


class _Unanswered(NamedTuple):
    """Writes of one version whose outcome is unknown. Any of them may be the one that is saved."""

    version: int
    first_sent_at: float


class Rule:
    """The state of one session. Call `propose` after each read, and `confirm` after each write.

    `member` describes the node. `dead` are its earlier sessions, whose processes have all exited,
    and `last_board` is the last board that they saw.
    """

    def __init__(
        self, session: str, member: Member, *, dead: Collection[str], last_board: Board
    ) -> None:
        self._session = session
        self._member = member
        self._dead = dead
        self._last_board = last_board
        self._former_id = last_board.id
        self._older_boards: dict[str, str] = {}
        """By peer. An entry outlasts the connection, since the peer's singletons may still run."""
        self._expiries: dict[tuple[str, int], float] = {}
        """When each entry of the others expires, by session and beat."""
        self._first_beats: dict[str, int] = {}
        self._recovered_at: float | None = None
        """After a loss of data, the time by which all holders that the store forgot are dead."""
        self._proposed_at: float | None = None
        """Set while the outcome of a write is unknown."""
        self._unanswered: _Unanswered | None = None
        self._turns = Turns(member.lease)
        self._yields_until = -math.inf
        self._renewed_at = -math.inf
        self._read_at = -math.inf
        self._beat = 0

    @property
    def has_joined(self) -> bool:
        """Whether the store has confirmed a write of this session."""
        return self._beat > 0

    @property
    def is_holder(self) -> bool:
        """Whether the session's last confirmed write holds a slot."""
        return self._last_board.is_holder(self._session)

    @property
    def deadline(self) -> float:
        """The time at which the session's processes must be dead."""
        return self._renewed_at + KILL * self._member.lease

    @property
    def hindrance(self) -> str:
        """The cause of slow renewals while the store answers, or an empty text."""
        return self._turns.hindrance()

    def next_round(self) -> float:
        """Returns the time of the next attempt to renew, or of an earlier expiry."""
        since = self._renewed_at if self.has_joined else self._read_at
        attempt_at = max(since + RENEW * self._member.lease, self._yields_until)
        expiries = [at for at in self._expiries.values() if at > self._read_at]
        return min([attempt_at, *expiries])

    def can_skip_read(self, claim: Claim, now: float) -> bool:
        """Returns whether the session's last write can take the place of the next read.

        Then `propose` is sure to write, so the store still checks that board. Beside other members,
        the board has nearly always changed, and a failed swap costs more than a read.
        """
        is_alone = self._last_board.members.keys() == {self._session} and not claim.peer_boards
        is_due = now >= self._renewed_at + RENEW * self._member.lease
        return is_alone and is_due and self._proposed_at is None

    def propose(self, board: Board, claim: Claim, now: float) -> Board | None:
        """Returns the board to write, or None if the node can act on `board` as it is.

        `now` is a time after the read and before the write. Raises `LeaseLost` and `Refused`.
        It extends `deadline` if `board` shows a write that got no reply.
        """
        self._read_at = now
        self._yields_until = -math.inf
        others = self._live_others(board, now)
        if self.has_joined:
            self._check_own_entry(board)
            self._settle_unanswered(board, now)
        elif not self._may_join(board, others, now):
            return None
        self._check_peers(board, claim)
        self._observe_queue(others, now)

        # `last_board` keeps the fence growing, and jobs from repeating, after a loss of data.
        version = max(board.version, self._last_board.version) + 1
        runs = self._runs(board, claim)
        own = replace(
            self._member,
            wants=claim.wants,
            holds=self._granted(claim, others),
            resigned=claim.resigned,
            report=claim.report,
            beat=version,
            records_jobs=previous_release.SUPPORTED and bool(runs),
        )
        proposal = Board(
            id=board.id or self._session,
            version=version,
            members={**others, self._session: own},
            runs=runs,
            jobs=_jobs(board, claim),
        )
        if is_renewal(board, proposal) and not self._must_write(now):
            return None
        if pause := self._pause_for_others(board, proposal, now):
            self._yields_until = now + pause
            return None

        self._proposed_at = now
        if self._unanswered is None or self._unanswered.version != version:
            self._unanswered = _Unanswered(version, first_sent_at=now)
        return proposal

    def confirm(self, board: Board, now: float | None = None) -> None:
        """Records that the store has saved the last proposal, which extends `deadline`.

        `now` is the time of the reply. It only tells how slow the store is.
        """
        assert self._proposed_at is not None, "a write follows a proposal"
        self._turns.write_saved(0.0 if now is None else now - self._proposed_at)
        self._renew(board, sent_at=self._proposed_at)

    def leave(self, board: Board) -> Board | None:
        """Returns the board without this node's sessions, all of whose processes have exited."""
        ours = {self._session, *self._dead}
        if ours.isdisjoint(board.members):
            return None
        members = {key: member for key, member in board.members.items() if key not in ours}
        return replace(board, version=board.version + 1, members=members)

    def _renew(self, board: Board, *, sent_at: float) -> None:
        self._renewed_at = sent_at
        self._proposed_at = None
        self._unanswered = None
        self._beat = board.members[self._session].beat
        self._last_board = board

    def _settle_unanswered(self, board: Board, now: float) -> None:
        """Once the board has reached a write's version, the write is saved or never will be."""
        unanswered = self._unanswered
        if unanswered is None or self._proposed_at is None or board.version < unanswered.version:
            return

        seconds = now - self._proposed_at
        if board.members[self._session].beat == unanswered.version:
            self._turns.write_saved(seconds)
            self._renew(board, sent_at=unanswered.first_sent_at)
        else:
            self._turns.race_lost(seconds)
            self._proposed_at = None
            self._unanswered = None

    def _observe_queue(self, others: dict[str, Member], now: float) -> None:
        queue = []
        for session, member in others.items():
            seen_at = self._expiries[session, member.beat] - member.lease
            queue.append(Other(session, member.beat, member.lease, seen_at))
        self._turns.observe(queue, self._beat, now)

    def _pause_for_others(self, board: Board, proposal: Board, now: float) -> float:
        """Returns how long the write should wait. Only a renewal or a new report ever does."""
        if not self.has_joined or self._proposed_at is not None:  # see `_must_write`
            return 0.0

        age = now - self._renewed_at
        if is_renewal(board, proposal):
            return self._turns.queue_pause(age, now) or self._turns.gap_pause(age, now)

        # A report with an age in its text changes in every round, and would always jump the queue.
        own = replace(proposal.members[self._session], report=board.members[self._session].report)
        if is_renewal(board, replace(proposal, members={**proposal.members, self._session: own})):
            return self._turns.queue_pause(age, now)
        return 0.0

    def _must_write(self, now: float) -> bool:
        # A write without a reply can still arrive, and release a slot that the node has started to
        # use again. Only a newer write makes its comparison fail.
        if self._proposed_at is not None:
            return True
        return now >= self._renewed_at + RENEW * self._member.lease

    def _live_others(self, board: Board, now: float) -> dict[str, Member]:
        expiries = {}
        others = {}
        for session, member in board.members.items():
            if session == self._session or session in self._dead:
                continue
            entry = (session, member.beat)
            expiries[entry] = self._expiries.get(entry, now + member.lease)
            if now < expiries[entry]:
                others[session] = member
        self._expiries = expiries
        return others

    def _has_lost_data(self, board: Board) -> bool:
        last = self._last_board
        return bool(last.id) and (board.id != last.id or board.version < last.version)

    def _check_own_entry(self, board: Board) -> None:
        own = board.members.get(self._session)
        if self._has_lost_data(board) or (own is not None and own.beat < self._beat):
            raise LeaseLost(LOST_DATA)
        if own is None:
            raise LeaseLost("the other nodes saw no renewal for a whole lease")

    def _check_peers(self, board: Board, claim: Claim) -> None:
        """Two boards would each have a holder, so the nodes of the newer board stand back."""
        # After a loss of data, a peer names the former board until it has joined the new one.
        ours = (board.id, self._former_id)
        announced = {node: id for node, id in claim.peer_boards.items() if id}
        self._older_boards = {
            node: id
            for node, id in (self._older_boards | announced).items()
            if id not in ours and (not board.id or id < board.id)
        }
        if not self._older_boards:
            return
        if self.has_joined:
            raise LeaseLost(OTHER_STORE)
        raise Refused(
            f"{OTHER_STORE}, such as {next(iter(self._older_boards))}; give all nodes the same "
            "root id, and the same etcd and `prefix`, the same namespace and `kubernetes`, or the "
            "same `records_file`, then restart them"
        )

    def _may_join(self, board: Board, others: dict[str, Member], now: float) -> bool:
        """Returns False while a conflicting entry may be that of a node that has died."""
        if self._recovered_at is None and self._has_lost_data(board):
            members = [self._member, *self._last_board.members.values()]
            self._recovered_at = now + max(member.lease for member in members)
        if self._recovered_at is not None and now < self._recovered_at:
            raise Refused(
                f"{LOST_DATA}; singletons start again after one lease. "
                "Next time, stop all nodes first"
            )
        if self._session in board.members:  # the first write was saved, but got no reply
            return True
        conflicts = _conflicts(self._member, others)
        self._first_beats = {
            session: self._first_beats.get(session, others[session].beat) for session in conflicts
        }
        for session, text in conflicts.items():
            if others[session].beat != self._first_beats[session]:
                raise Refused(text)
        return not conflicts

    def _granted(self, claim: Claim, others: dict[str, Member]) -> dict[str, int]:
        holds = dict(claim.holds)
        for path, slots in claim.wants.items():
            free = 1 if slots == 1 else home(others, path, self._member.node)
            for other in others.values():
                free &= ~other.mask(path)
            holds[path] = holds.get(path, 0) | free
        return {path: mask for path, mask in holds.items() if mask}

    def _runs(self, board: Board, claim: Claim) -> dict[str, Run]:
        runs = dict(board.runs)
        if self._recovered_at is not None and not self.has_joined:
            for path, run in self._last_board.runs.items():
                if path not in runs or run.minute > runs[path].minute:
                    runs[path] = run
        runs.update(claim.runs)
        newest = sorted(runs, key=lambda path: (runs[path].minute, path))[-RUNS_MAX:]
        return {path: runs[path] for path in newest}


def _jobs(board: Board, claim: Claim) -> dict[str, JobRecord]:
    if not claim.jobs:
        return board.jobs
    jobs = dict(board.jobs)
    for path, record in claim.jobs.items():
        jobs[path] = merged(jobs.get(path, record), record)
    newest = sorted(jobs, key=lambda path: (max(jobs[path].last.started, jobs[path].since), path))
    return {path: jobs[path] for path in newest[-RUNS_MAX:]}


def _conflicts(own: Member, others: dict[str, Member]) -> dict[str, str]:
    """Returns the sessions that cannot share a board with `own`, each with an error message."""
    names = {name for other in others.values() for name in (other.node, *other.peers)}
    remedy = "give each cluster its own `prefix` in etcd, name in `kubernetes`, or `records_file`"
    conflicts = {}
    for session, other in others.items():
        both_discover = own.discovers and other.discovers
        if not both_discover and names.isdisjoint((own.node, *own.peers)):
            conflicts[session] = (
                f"the record store belongs to another cluster ({', '.join(sorted(names))}); "
                "to join it, set `discover: true` on all nodes, or list those nodes in `peers`; "
                f"to run every singleton again in a separate cluster, {remedy}"
            )
        elif own.has_other_authkey(other):
            conflicts[session] = (
                "the record store belongs to another cluster, whose nodes have a different "
                f"authkey; use the same `authkey_file`, or {remedy}"
            )
        elif other.node == own.node:
            conflicts[session] = (
                f"another node with the name {own.node!r} is already running in this cluster; "
                "stop one of them, or give each node its own `name`"
            )
    return conflicts
