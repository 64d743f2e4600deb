"""The jobs that a site gives to another process, and their answers."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec
from msgspec import UNSET, UnsetType

from ballot.election.messages import CandidateChanges, Definition, Report, Step
from ballot.election.state import Opening, Status
from ballot.report.bars import Bars
from ballot.web.base import api_types
from ballot.web.base.signatures import SignedCount

SECONDS_MAX = 300
"""Limit of a task. The largest elections have millions of ballots."""
SIZE_BYTES = 8
"""Before a task is its size, since the pipe stays open."""
BallotFile: TypeAlias = Literal["ballots.csv", "ballots.blt", "export.zip"]


class Task(msgspec.Struct, frozen=True, tag="count"):
    """The copy to count: election `key` on `node`. `folders` are the sockets of nodes.

    `status` is what the site has read of the election. The answer follows the audited log.
    """

    community: str
    key: str
    status: Status
    node: str = ""
    folders: tuple[str, ...] = ()


class FileTask(Task, frozen=True, tag="file"):
    """A file with the ballots, whose result must have this hash. An export also has the counts."""

    file: BallotFile = "ballots.csv"
    hash: str = ""
    counts: dict[str, SignedCount | str] = {}


class OpenTask(Task, frozen=True, tag="open", kw_only=True):
    """The envelopes to open. `file` has the key: see `ballot.web.secret.key_file`."""

    step: Step
    file: str


class AuditTask(Task, frozen=True, tag="audit"):
    """Asks only for the audit of the log."""


class Audited(msgspec.Struct, frozen=True, tag="audited"):
    """The state of an election whose log has passed the audit, without its ballots."""

    status: Status
    definition: Definition
    opening: Opening | None


class Opened(msgspec.Struct, frozen=True, tag="opened"):
    """The report of a community, and the sorted list of contents."""

    report: Report
    contents: list[bytes] = []


class Comparison(msgspec.Struct, frozen=True, tag="compare"):
    """The own answer and that of another site, as JSON."""

    definition: Definition
    own: bytes
    other: bytes


class ChosenFile(msgspec.Struct, frozen=True, tag="chosen"):
    """A file that somebody has chosen on a page, with the options that `ballot count` has, too."""

    name: str
    content: bytes
    method: str = ""
    seats: int | None = None
    read: tuple[str, ...] = ()


class PageTask(msgspec.Struct, frozen=True, tag="page"):
    """The own answer as JSON, to show it in another language: see `counted`."""

    definition: Definition
    answer: bytes
    closed_at: int
    eligible: int | None


class PaperBallotTable(msgspec.Struct, frozen=True, tag="slips"):
    """A table with the ballots on paper for one question, as an officer has sent it."""

    name: str
    content: bytes
    definition: Definition
    changes: CandidateChanges


class ResultPages(msgspec.Struct, frozen=True, tag="pages"):
    """A result as readers get it.

    - language: what links to them ask for
    - parts: see `ballot.report.result_page.page_parts`
    - headline, bars: the content of the small page for other web sites

    By share, there are no bars: see `ballot.report.shares`.
    """

    language: str
    parts: tuple[str, ...]
    headline: str
    bars: Bars | None

    def size(self) -> int:
        """Returns about how many bytes it has."""
        return sum(map(len, self.parts))


class Counted(msgspec.Struct, frozen=True, tag="counted"):
    """A result, and how it was counted.

    - result, digest: as JSON, and the hash of these bytes
    - table: the file results.csv. By share, there is none
    - figures: the whole result, if only officers may see it
    - eligible: how many people could vote, if there is a list
    - status, opening: those of the election in the counted log
    """

    count: api_types.Count
    winners: tuple[str, ...]
    result: bytes
    digest: str
    pages: ResultPages
    basis: api_types.Basis | UnsetType = UNSET
    is_tied: bool = False
    table: bytes = b""
    figures: bytes = b""
    eligible: int | None = None
    status: Status = "closed"
    opening: Opening | None = None


class Content(msgspec.Struct, frozen=True, tag="content"):
    """A file, a part of a page, or in a few words what differs between two results."""

    content: bytes


class Failed(msgspec.Struct, frozen=True, tag="failed"):
    """Why there is no answer. With `for_all`, another copy cannot help.

    `broken` is what the audit has found, in an entry of this `epoch`.
    """

    text: str
    for_all: bool = False
    broken: api_types.Broken | None = None
    epoch: int = 0


AnyTask: TypeAlias = (
    Task | FileTask | OpenTask | AuditTask | Comparison | ChosenFile | PageTask | PaperBallotTable
)
Success: TypeAlias = Counted | Content | Opened | Audited | ResultPages
Answer: TypeAlias = Success | Failed
