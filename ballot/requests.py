"""Requests to elections, managers and journals, and their addresses."""

from __future__ import annotations

import re
from typing import Annotated, Any, Literal, Protocol, TypeAlias

import msgspec

import otp
from ballot.election import messages as m
from ballot.election.counting.result import Result
from ballot.election.projections import Figures
from ballot.election.state import PaperBallots, Status
from otp.copies.copy_requests import Changes
from otp.copies.log_user import Addresses, ErrorMessages
from otp.replication.messages import Entry, EntryId

GROUP = "elections"
"""The `otp.Via` group of elections, and the address of the supervisor of a node's copies."""
MANAGER = "manager"
COPIES = "copies"
"""The registry in which each copy registers the key of its election, on its node."""
COUNTING = "counting"
"""The process of each node that counts ballots."""
HOST = "host"
JOURNAL = "journal"
"""The process of each node that saves its copies to a disk."""
COORDINATION = "coordination"
"""The process of each node that serves the record store."""

_PART = r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
_KEY = re.compile(f"({_PART})/({_PART})")


def key_problem(key: str) -> str | None:
    """The error in an election's key, or None for a valid key."""
    if _KEY.fullmatch(key):
        return None
    return f"key {key[:80]!r}: expected FACILITY/ID, made up of letters, digits, '.', '_' and '-'"


def question_key(paper: str, number: int) -> str:
    """Returns the key of a question, if a paper has several."""
    return f"{paper}-{number}"


def slug(key: str) -> str:
    """The key as a child id and folder name; a key never contains `~`."""
    return key.replace("/", "~")


def key_of(slug: str) -> str:
    """The key of a slug."""
    return slug.replace("~", "/")


def copy_address(key: str, node: str) -> str:
    """The address of one copy's process."""
    return f"{GROUP}/{slug(key)}/copy@{node}"


ADDRESSES = Addresses(copy=copy_address, manager=MANAGER, coordination=COORDINATION)
ERROR_MESSAGES = ErrorMessages(
    one="election",
    many="elections",
    without_space=(
        "enlarge it: `docker run --shm-size=1g`, `mount -o remount,size=...`, or another "
        "--data-dir in RAM"
    ),
    no_quorum="no quorum: fewer than three of the election's five copies are responding",
    lost_quorum=(
        "the election will continue when three of its five copies are available, or after `ballot "
        "recover {key}`"
    ),
    full_etcd=(
        "compact and defragment it, then disarm its alarm, as described under `When etcd is full` "
        "in docs/elections/recovery.md"
    ),
    lost_etcd="follow `When the records are lost` in docs/elections/recovery.md",
)
"""The words in the errors of copies and of the record store."""


class NodeLog(msgspec.Struct, frozen=True):
    """The log of an election that a node has: in its copy, or in its journal.

    - last, last_at: the last entry, and its time in milliseconds since 1970
    - members, barrier: the nodes of its epoch, and the position of the first entry of this epoch.
      If that is not committed, of an earlier epoch since which the nodes have been the same
    - promised, commit, voter, incarnation: those of the copy. A journal has committed entries only
    """

    key: str
    node: str
    source: Literal["copy", "journal"]
    last: EntryId
    last_at: int
    members: tuple[str, ...]
    barrier: int
    commit: int
    promised: int = 0
    voter: bool = False
    incarnation: int = 0


class GetNodeLogs(otp.Request[list[NodeLog]], frozen=True):
    """Returns all logs on a node; with `key`, those of one election. Send it to its journal."""

    key: str = ""


class GetLogKeys(otp.Request[list[str]], frozen=True):
    """Returns the elections of which a node has a log; with `key`, this one or none.

    Send it to the journal of the node.
    """

    key: str = ""


class JournalPart(msgspec.Struct, frozen=True):
    """Entries in order, after `prev`; `end`: these are the last ones."""

    prev: EntryId
    entries: tuple[Entry, ...]
    end: bool


class GetJournalPart(otp.Request[JournalPart], frozen=True):
    """Returns a part of a log in the journal, after an entry; from the start if it is unknown."""

    key: str
    after: EntryId


class IsInJournal(otp.Request[bool | None], frozen=True):
    """Returns whether the log in a journal ends with this entry; None if the journal is off."""

    key: str
    last: EntryId


class MaySleep(otp.Request[tuple[str, ...] | None], frozen=True):
    """Asks the manager whether an election may sleep.

    Returns the unreachable members, or None if the election must stay awake.
    """

    key: str


class GetKnownRecords(otp.Request[Changes], frozen=True):
    """Returns the records and nodes that a manager knows. It has them without the record store.

    They may be late.
    """


class LogPart(msgspec.Struct, frozen=True):
    """Committed entries in order, as many as fit in one frame; `end`: no more are committed."""

    entries: tuple[Entry, ...]
    end: bool
    refused: m.Refused | None = None


class GetLog(otp.Request[LogPart], frozen=True):
    """Returns the committed log after a position. A copy refuses it until the election closes."""

    key: str
    after: Annotated[int, msgspec.Meta(ge=0)]


class Outcome(msgspec.Struct, frozen=True, tag="outcome"):
    """Status of an election, and its result if the request has `count`."""

    status: Figures
    result: Result | None = None


CODES_MAX = 10_000
"""Limit of codes in one request: the answer has 0.3 MB."""
COMMANDS_MAX = 256
"""Limit of commands in one request."""


class CommandBatch(otp.Request[list[m.Recorded | m.Refused | m.Retry]], frozen=True):
    """Carries out commands for one election. The reply has one answer for each, in order.

    The commands are encoded, so that one that cannot be decoded does not affect the others.
    """

    key: str
    commands: Annotated[tuple[msgspec.Raw, ...], msgspec.Meta(max_length=COMMANDS_MAX)]
    token: str = ""
    """That of an officer. Voters need none: they have credentials."""


class GetOutcome(otp.Request[Outcome | m.Refused | m.Retry], frozen=True):
    """Returns the current outcome, after two followers have confirmed the writer.

    With `count`, a process on a follower's node also counts the ballots (`actors.counting`). The
    writer refuses this until the election closes.
    """

    key: str
    count: bool = False


class VoterStatus(msgspec.Struct, frozen=True, tag="voter"):
    """Facts for a voter: the status of the election, and the ballot that counts now, if any.

    `present` is the command id of that ballot, or empty. It does not tell the choice. It is
    `ON_PAPER` for who votes on paper. `closes` is the time of the close by schedule, in ms
    since 1970, or 0.
    """

    status: Status
    present: bytes
    closes: int
    share: int = 0
    """The votes of this voter, in parts of `VOTE`; 0 if all voters have one each."""


class GetVoter(otp.Request[VoterStatus | m.Refused | m.Retry], frozen=True):
    """Returns the status of the voter with a code, after two followers have confirmed the writer.

    The election must have `roll="codes"`. A wrong code is refused as `not_authorized`. With secret
    ballots, `code` is the public key of the voter in hexadecimal, since nobody may have the code.
    """

    key: str
    code: str


class OfficeStatus(msgspec.Struct, frozen=True, tag="office"):
    """The view of officers on an election: who has voted, but never what.

    - changed: the version of the last change, for `ElectionCommand.seen`
    - requests: what waits for another officer
    - ballots: for each code that was asked for, the command id of the ballot that counts, or
      nothing if there is none; None for a code that does not entitle to a ballot. It is
      `ON_PAPER` for who votes on paper
    - mailings: the command ids of the last mails to members, the oldest first. So a site knows
      which of its requests were carried out
    """

    status: Status
    changed: int
    complete: bool
    closes: int
    officers: tuple[m.Officer, ...]
    requests: tuple[m.Action, ...]
    ballots: tuple[bytes | None, ...]
    mailings: tuple[bytes, ...] = ()
    candidates: m.CandidateChanges = m.UNCHANGED
    """What has changed about them since the sealing."""
    paper_ballots: PaperBallots = msgspec.field(default_factory=PaperBallots, name="slips")
    invalid: tuple[bytes, ...] = ()
    """The requested codes whose ballots were declared invalid."""


class GetOffice(otp.Request[OfficeStatus | m.Refused | m.Retry], frozen=True):
    """Returns the status for an officer, after two followers have confirmed the writer.

    `codes` are hashes. `token` is that of an officer of the election, or of the cluster: the site
    looks who has voted, too.
    """

    key: str
    token: str
    codes: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=CODES_MAX)] = ()


class Projected(msgspec.Struct, frozen=True, tag="projected"):
    """The value of a projection after all events up to the entry at `position`.

    `stopped` says why it does not have later events: its plug-in raised an exception.
    """

    position: int
    value: Any
    stopped: str = ""


class GetProjection(otp.Request[Projected | m.Refused | m.Retry], frozen=True):
    """Returns a projection, as the copy that gets the request knows it: it may be late.

    It is never older than the entry at position `seen`, which the reader knows of.
    """

    key: str
    name: str
    seen: Annotated[int, msgspec.Meta(ge=0)] = 0
    bytes_max: Annotated[int, msgspec.Meta(ge=0)] = 0
    """Refuses a value with more bytes, unless it is 0."""


class GetPresent(otp.Request[Projected | m.Refused | m.Retry], frozen=True):
    """Returns the command id of the ballot of a voter that counts, or nothing.

    The copy that gets the request answers from its own log, and never asks the writer: a dishonest
    writer would say to each voter what the voter expects. `voter` is the hash of the code.
    """

    key: str
    voter: bytes
    seen: Annotated[int, msgspec.Meta(ge=0)] = 0


ClientRequest: TypeAlias = (
    CommandBatch | GetOutcome | GetProjection | GetPresent | GetVoter | GetOffice
)
"""What the writer answers. All other copies and the managers forward it, unless they can, too."""


class Caller(Protocol):
    """The sender of a request."""

    def reply(self, value: Any) -> None:
        """Sends the reply."""


def reply_to_all(request: ClientRequest, sender: Caller, answer: m.Answer) -> None:
    """Gives each command of a request the same answer."""
    sender.reply([answer] * len(request.commands) if isinstance(request, CommandBatch) else answer)


class NodeInfo(msgspec.Struct, frozen=True):
    """The version of a node, and its clock in ms since 1970. See `ballot.cluster.versions`."""

    rolls: tuple[str, ...]
    """The values of `Definition.roll` that it knows."""
    now: int
    events: tuple[str, ...] = ()
    """The kinds of events that it knows."""
    version: str = "unknown"
    level: int = 0
    certificate_expires_at: float = 0
    """In seconds since 1970; 0 without a certificate."""


class GetNodeInfo(otp.Request[NodeInfo], frozen=True):
    """Returns the version of a node. Send it to its manager."""
