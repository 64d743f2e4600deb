"""What a site knows of the elections. It reads the copies in its own data centre.

The reader asks for changes at intervals, the longest unread election first. So many elections cause
no more requests than a few.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from litestar.exceptions import ServiceUnavailableException
from msgspec import UNSET, UnsetType

import otp
from ballot.client import RETRYABLE, Elections
from ballot.cluster.topology import parse_node
from ballot.election.audit import time_fault
from ballot.election.candidates import present
from ballot.election.history import HISTORY, TURNOUT_STEP, Change
from ballot.election.messages import Definition, Paper
from ballot.election.opening import ENVELOPES
from ballot.election.projections import SUMMARY, Figures
from ballot.election.state import Opening
from ballot.i18n.language import say
from ballot.i18n.numbers import listing
from ballot.replication.messages import Record
from ballot.report.names import visible
from ballot.report.stages import STAGES, Stage, stage_of
from ballot.requests import HOST, CopyStatus, Projected
from ballot.web.base.api_types import Broken, CopyInfo, ElectionInfo, Turnout
from ballot.web.base.streams import Feed, Streams

POLL_SECONDS = 1.0
READS_AT_ONCE = 32
"""Elections that are read in one interval."""
READ_SECONDS_MAX = 1.0
"""How long one copy may take to answer."""
COPIES_ASKED_MAX = 3
TURNOUT_SECONDS = 60
"""While voting is open, turnout is public at most once a minute, in steps. A more exact one would
show who has voted when."""
TURNOUT_READ_SECONDS = 5
"""Turnout is read only in the first seconds of a minute. Otherwise the four sites would together
show several numbers in a minute."""
LAG_MAX = 1_000
"""Entries that a complete copy may lack while ballots arrive: it gets them within moments."""

KEYS_SHOWN_MAX = 60
"""More than the questions of one vote, so that one of another vote is among them."""

UNANSWERED = (*RETRYABLE, otp.Undecodable)
"""What a request raises without an answer, or with one that only a newer version can read."""
LONG_AGO = float("-inf")

T = TypeVar("T")


class KnownElection(msgspec.Struct):
    """An election as the site knows it. `node` has the copy that was read last."""

    key: str
    record: Record
    definition: Definition | None = None
    figures: Figures = Figures()
    turnout: Turnout | None = None
    node: str = ""
    read_at: float = LONG_AGO
    last_change: str = ""
    """The id of the last change in its history, as the site has read it."""
    changed_at: float = LONG_AGO
    """When the site has read of this change: an older status may lack it."""
    copy: CopyInfo | None = None
    copy_read_at: float = LONG_AGO
    minute: int = 0
    """The minute of the last turnout."""
    absent: bool = False
    """A copy has answered that nobody has created it."""
    unreadable: str = ""
    """Why this version cannot read the last answer, such as that of a newer node."""
    version_at: float = LONG_AGO
    """When the site has read that the log has grown."""
    broken: Broken | None = None
    """What the last audit of the own copy has found."""
    audited_version: int = 0
    audited_at: float = LONG_AGO
    """The version of the election before that audit, and its time."""
    reading: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)
    """Many requests at the same time cause one request to the cluster."""

    @property
    def is_unread(self) -> bool:
        """Whether it can exist, but no copy has told what it is."""
        return self.definition is None and not self.absent

    @property
    def closed(self) -> bool:
        """Whether the log and the result are public."""
        return self.figures.status in ("closed", "certified", "voided")

    @property
    def sealed(self) -> Definition:
        """The definition, which each election has that the reader shows."""
        assert self.definition is not None
        return self.definition

    @property
    def present(self) -> Definition:
        """The definition with the candidates as they are now."""
        return present(self.sealed, self.figures.candidates)

    @property
    def has_result(self) -> bool:
        """Whether its ballots count."""
        return self.closed and self.figures.status != "voided"

    def stage(self, *, is_counted: bool = True) -> Stage:
        """Returns what pages say of it. `is_counted`: whether the site has its result."""
        if self.broken is not None and (self.has_result or self.figures.status == "opening"):
            return STAGES["broken"]
        planned = self.sealed.closes or 0
        return stage_of(
            self.figures.status,
            closes=self.figures.closes,
            planned=planned,
            is_counted=is_counted,
            counts_slips=self.figures.counts_slips(int(time.time() * 1000)),
        )

    def info(self) -> ElectionInfo:
        """Returns what is public of it."""
        title = self.definition.title if self.definition else self.key
        return ElectionInfo(self.key, title, self.figures.status, self.turnout)


class Contested(ServiceUnavailableException):
    """These elections belong to different votes that claim the same address."""

    def __init__(self, keys: Sequence[str]) -> None:
        text = (
            "Several votes claim this address: {keys}. Tell the officers: the wrong one must be "
            "declared void."
        )
        super().__init__(say(text, keys=listing([visible(key) for key in keys[:KEYS_SHOWN_MAX]])))


def _claim(known: KnownElection, key: str) -> Paper | UnsetType | None:
    """Returns the paper of an election that claims this key; UNSET: it has the key itself."""
    paper = known.sealed.paper
    if paper and paper.key == key:
        return paper
    return UNSET if known.key == key and known.sealed.has_codes else None


def _first_questions(key: str) -> tuple[str, str]:
    """Returns the key of the first question of a paper: if it is the only one, and if not."""
    return key, f"{key}-1"


class ClusterReader:
    """Knows all elections of a cluster, and publishes their changes in `feed`.

    `sockets` is the folder with the sockets of the nodes on this machine. With `live`, turnout is
    exact at once: only for demonstrations.
    """

    def __init__(self, community: str, sockets: Path, *, live: bool = False) -> None:
        self.community, self.live = community, live
        self.streams = Streams()
        self.feed = Feed(self.streams)
        self.connected: bool | None = None
        """Whether the cluster answered the last time; None before the first time."""
        self._sockets = sockets
        self.folders: tuple[str, ...] = ()
        """The folders of the nodes on this machine, those of the own community first."""
        self._near = self._far = Elections([])
        self._known: dict[str, KnownElection] = {}
        self._version = 0
        self._first_minute = self._minute()

    # ------------------------------------------------------------ what pages ask

    def elections(self) -> list[KnownElection]:
        """Returns all elections in the order of their keys."""
        known = (k for k in self._known.values() if k.definition is not None)
        return sorted(known, key=lambda k: k.key)

    def known(self, key: str) -> KnownElection | None:
        """Returns an election as it was read last, or None."""
        return self._known.get(key)

    def paper(self, key: str) -> Paper | None:
        """Returns the paper with this key: the questions that people answer together.

        Raises Contested. Any election can name any key as that of its paper, so with the token of
        the cluster, one community could lead the links of a vote to a ballot of its own.
        """
        claims = [(k, paper) for k in self.elections() if (paper := _claim(k, key)) is not None]
        running = [each for each in claims if each[0].figures.status not in ("certified", "voided")]
        if len({paper for _, paper in running}) > 1:
            raise Contested([known.key for known, _ in running])
        return next((paper or None for _, paper in running or claims), None)

    async def find_paper(self, key: str) -> Paper | None:
        """Returns the paper with this key, also if the site has just learnt of its questions."""
        unread = self._unread(key)
        if unread and self.paper(key) is not None:
            unread = [known for known in unread if known.key in _first_questions(key)]
        await asyncio.gather(*(self.election(known.key) for known in unread))
        return self.paper(key)

    def may_be_contested(self, key: str) -> bool:
        """Returns whether the first question of a paper with this key was never read."""
        return any(known.key in _first_questions(key) for known in self._unread(key))

    def has_unread(self, key: str) -> bool:
        """Returns whether this election, or a question of this paper, exists but was never read.

        So a site that has just started does not deny a vote.
        """
        return bool(self._unread(key))

    def _unread(self, key: str) -> list[KnownElection]:
        return [
            known
            for each, known in self._known.items()
            if known.is_unread and (each == key or each.startswith(f"{key}-"))
        ]

    @property
    def has_read_all(self) -> bool:
        """Returns whether each election of the cluster was read at least once."""
        return self.connected is True and not any(k.is_unread for k in self._known.values())

    async def election(self, key: str) -> KnownElection | None:
        """Returns an election as it is now, or None."""
        known = self._known.get(key)
        if known is None:
            return None
        async with known.reading:
            old = time.monotonic() - POLL_SECONDS
            if known.read_at < max(old, known.changed_at):
                await self._read(known)
        return None if known.definition is None else known

    async def copy(self, key: str, node: str) -> CopyStatus | None:
        """Returns the status of one copy, or None if it does not answer."""
        try:
            async with asyncio.timeout(READ_SECONDS_MAX):
                return await self._ask(lambda elections: elections.copy(key, node))
        except (*UNANSWERED, TimeoutError):
            return None

    async def history(self, key: str) -> list[Change]:
        """Returns what has happened to an election; nothing if no copy answers."""
        known = self._known.get(key)
        if known is None:
            return []
        for node in self.nearest(known.record)[:COPIES_ASKED_MAX]:
            answer = await self._project(key, HISTORY, node)
            changes = _converted(known, answer, list[Change])
            if changes is None or not all(map(_has_dates, changes)):
                continue
            if changes and changes[-1].id != known.last_change:
                known.last_change, known.changed_at = changes[-1].id, time.monotonic()
            return changes
        return []

    async def copy_info(self, known: KnownElection) -> CopyInfo | None:
        """Returns how current the copy is that the site reads; None if it does not answer."""
        async with known.reading:
            if time.monotonic() - known.copy_read_at > POLL_SECONDS:
                known.copy = await self._copy_info(known)
                known.copy_read_at = time.monotonic()
        return known.copy

    async def _copy_info(self, known: KnownElection) -> CopyInfo | None:
        node, writer = known.node, known.record.writer
        own, first = await asyncio.gather(self.copy(known.key, node), self.copy(known.key, writer))
        if own is None or first is None:
            return None if own is None else CopyInfo(node, up_to_date=False)
        behind = max(first.commit - own.commit, 0)
        if not (known.closed or self.live):
            return CopyInfo(node, up_to_date=behind <= LAG_MAX)
        return CopyInfo(node, behind == 0, own.commit, behind)

    def nearest(self, record: Record) -> list[str]:
        """Returns the nodes with copies: those of this community first, and followers first."""
        return sorted(
            record.members,
            key=lambda node: (
                not is_own(node, self.community),
                node == record.writer,
            ),
        )

    # ------------------------------------------------------------ how the reader learns it

    async def run(self) -> None:
        """Reads changes until it is cancelled."""
        try:
            while True:
                try:
                    await self._poll()
                    self.connected = True
                except UNANSWERED as error:
                    if self.connected is not False:  # else it has said so
                        print(f"cannot read the cluster: {error}", file=sys.stderr, flush=True)
                    self.connected = False
                await asyncio.sleep(POLL_SECONDS)
        finally:
            self.streams.close()
            await self._disconnect()

    async def _poll(self) -> None:
        await self._connect()
        changes = await self._ask(lambda elections: elections.changes(self._version))
        self._version = changes.version
        for key, record in changes.records:
            if known := self._known.get(key):
                known.record = record
            else:
                self._known[key] = KnownElection(key, record)
        turnout = _may_read_turnout()  # at the start of a minute, old turnouts come first
        order = sorted(
            self._known.values(), key=lambda known: (known.minute if turnout else 0, known.read_at)
        )
        await asyncio.gather(*(self.election(known.key) for known in order[:READS_AT_ONCE]))

    async def _connect(self) -> None:
        """Connects to the nodes of this machine, those of the own community first."""
        exist = self._sockets.is_dir()
        nodes = sorted(p.name for p in self._sockets.iterdir() if p.name != HOST) if exist else []
        near = [node for node in nodes if parse_node(node).data_centre == self.community]
        far = [node for node in nodes if node not in near]
        folders = tuple(str(self._sockets / node) for node in (*near, *far))
        if folders != self.folders:
            await self._disconnect()
            self._near = Elections(folders[: len(near)] or folders)
            self._far = Elections(folders[len(near) :] or folders)
            self.folders = folders

    async def _disconnect(self) -> None:
        for elections in (self._near, self._far):
            async with elections:  # closes it
                pass

    async def _ask(self, action: Callable[[Elections], Awaitable[T]]) -> T:
        """Asks a node of the own community, or else another one. Raises RETRYABLE."""
        if not self.folders:
            raise otp.NotRunning(where=str(self._sockets), problem="there is no socket")
        try:
            return await action(self._near)
        except RETRYABLE:
            return await action(self._far)

    async def _read(self, known: KnownElection) -> None:
        """Reads the status of an election from the nearest copy that answers."""
        began = time.monotonic()
        for node in self.nearest(known.record)[:COPIES_ASKED_MAX]:
            figures = _converted(known, await self._project(known.key, SUMMARY, node), Figures)
            if figures is None:
                continue
            is_nearer = is_own(node, self.community) and not is_own(known.node, self.community)
            if known.definition is None or is_nearer:  # another community could have changed it
                answer = await self._project(known.key, "definition", node)
                if (definition := _converted(known, answer, Definition)) is None:
                    known.absent = figures.status == "absent"
                    continue
                known.definition = definition
            known.node, known.unreadable = node, ""
            self._update(known, figures)
            break
        known.read_at = began

    async def project(
        self, known: KnownElection, name: str, *, bytes_max: int = 0, only_own: bool = False
    ) -> Projected | None:
        """Returns a projection of the nearest copy that answers, or None."""
        for node in self.nearest(known.record)[:COPIES_ASKED_MAX]:
            if only_own and not is_own(node, self.community):
                break
            if (answer := await self._project(known.key, name, node, bytes_max)) is not None:
                return answer
        return None

    async def _project(
        self, key: str, name: str, node: str, bytes_max: int = 0
    ) -> Projected | None:
        options: Any = {"node": node, "timeout": READ_SECONDS_MAX, "bytes_max": bytes_max}
        try:
            answer = await self._ask(lambda elections: elections.projection(key, name, **options))
        except (*UNANSWERED, TimeoutError):
            return None
        return answer if isinstance(answer, Projected) else None

    def _update(self, known: KnownElection, figures: Figures) -> None:
        before = known.info()
        if known.figures.version != figures.version:
            known.version_at = time.monotonic()
        known.figures = figures
        known.turnout = self._turnout(known)
        if known.info() != before:
            self.feed.publish("election", known.info())

    def _turnout(self, known: KnownElection) -> Turnout | None:
        """Returns what is public of the turnout now."""
        ballots, now, minute = known.figures.casted_ballots, int(time.time()), self._minute()
        if known.figures.status != "open" or self.live:
            known.minute = minute
        if known.figures.status in ("absent", "sealed"):
            return None
        if known.closed or self.live:
            if known.turnout and known.turnout.exact and known.turnout.ballots == ballots:
                return known.turnout
            return Turnout(ballots, now, exact=True)
        if minute in (known.minute, self._first_minute) or not _may_read_turnout():
            # Another site, or this one before a restart, may have published it in this minute.
            return None if known.turnout and known.turnout.exact else known.turnout
        known.minute = minute
        rounded = ballots - ballots % TURNOUT_STEP
        return Turnout(rounded, minute * TURNOUT_SECONDS, exact=False)

    @staticmethod
    def _minute() -> int:
        return int(time.time()) // TURNOUT_SECONDS


def is_own(node: str, community: str) -> bool:
    """Returns whether a node belongs to a community. The empty name belongs to none."""
    return bool(node) and parse_node(node).data_centre == community


async def opening_of(
    reader: ClusterReader, known: KnownElection, *, only_own: bool = False
) -> Opening | None:
    """Returns how far the envelopes of a secret election are, None if no copy says it."""
    answer = await reader.project(known, ENVELOPES, only_own=only_own)
    if answer is None or answer.value is None:
        return None
    return msgspec.convert(answer.value, Opening, strict=False)


def _converted(known: KnownElection, answer: Projected | None, type: type[T]) -> T | None:
    """Returns the value of a copy. None: it does not answer, has stopped, or is of a newer version.

    So one election that the site cannot read does not stop the others. The log names it once.
    """
    if answer is None or answer.value is None:
        return None
    try:
        return msgspec.convert(answer.value, type, strict=False)
    except msgspec.ValidationError as error:
        if known.unreadable != (problem := str(error)):
            known.unreadable = problem
            text = f"cannot read {known.key}: {problem}; this site needs the version of its nodes"
            print(text, file=sys.stderr, flush=True)
        return None


def _has_dates(change: Change) -> bool:
    """Returns whether a page can show the times of a change. The writer could record any."""
    return not (time_fault(change.at) or time_fault(change.closes))


def _may_read_turnout() -> bool:
    return time.time() % TURNOUT_SECONDS < TURNOUT_READ_SECONDS
