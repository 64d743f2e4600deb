"""The response types of a site's HTTP API. Pages show the same values.

Before an election closes, the answers have no results, and no number that changes with each ballot:
positions in the log would show when somebody votes.
"""

from __future__ import annotations

from typing import Annotated, Any, TypeAlias

import msgspec
from msgspec import UNSET, Meta, UnsetType

from ballot.election.action_rules import RULE_OF_KIND
from ballot.election.counting.result import Result
from ballot.election.messages import UNCHANGED, CandidateChanges, Definition
from ballot.election.rules import TIME_MAX
from ballot.election.state import Status


class Turnout(msgspec.Struct, frozen=True):
    """The number of ballots, and the time of this number in seconds since 1970.

    `exact` is false while voting is open: the number is then rounded down, and a minute old.
    """

    ballots: int
    at: int
    exact: bool


class ElectionInfo(msgspec.Struct, frozen=True):
    """An election.

    `status` is `absent` (not created), `sealed` (not open yet), `open`, `opening` (secret ballots
    are being decrypted), `closed` (provisional result), `certified` (final) or `voided`.

    While voting is open, `turnout` is rounded down and updated at most once a minute. It is null
    until the first update after voting opens or the site restarts. Its `at` is in Unix seconds.
    """

    key: str
    title: str
    status: Status
    turnout: Turnout | None


class CopyInfo(msgspec.Struct, frozen=True):
    """The copy that this site reads: its node, and whether it has all recent entries.

    `position` is its last entry, and `behind` is how many entries it is missing. Both are null
    while voting is open.
    """

    node: str
    up_to_date: bool
    position: int | None = None
    behind: int | None = None


class Broken(msgspec.Struct, frozen=True):
    """An event of the log that breaks a rule. The site neither counts nor signs such a log.

    - event: its kind, such as `voters_removed`
    - rule: what is wrong with it, in words
    - writer: the node that wrote it, or nothing if the log does not say
    """

    event: str
    rule: str
    writer: str


class ElectionDetails(msgspec.Struct, frozen=True):
    """An election with its candidates and rules. `copy` is null if no copy responds.

    `definition` is as it was sealed. `changes` has the ids of candidates who have `withdrawn` since
    then, and `names` that were corrected, each with its id. `broken` is null unless this site has
    audited its copy of the log, and has found that it breaks a rule.
    """

    election: ElectionInfo
    definition: Definition
    copy: CopyInfo | None
    changes: CandidateChanges = UNCHANGED
    broken: Broken | None = None


class ElectionList(msgspec.Struct, frozen=True):
    """Elections in the order of their keys. `next` is the key after which the list continues.

    `missing` is the number of elections that the site has not been able to read, if there are any.
    """

    community: str
    elections: tuple[ElectionInfo, ...]
    next: str | None = None
    missing: int | UnsetType = UNSET


Name: TypeAlias = Annotated[str, Meta(max_length=256)]
Hex: TypeAlias = Annotated[str, Meta(max_length=128, pattern="^[0-9a-f]*$")]
Seconds: TypeAlias = Annotated[int, Meta(ge=0, le=253_402_300_799)]
"""Until the end of the year 9999, the last one that dates can have."""
Milliseconds: TypeAlias = Annotated[int, Meta(ge=0, lt=TIME_MAX)]
Position: TypeAlias = Annotated[int, Meta(ge=0, le=10**15)]


class Count(msgspec.Struct, frozen=True):
    """How a community counted an election.

    - node: whose copy of the log was counted
    - position, log: the last entry of the log, and its hash. It identifies the whole log
    - hash: of the result, as canonical JSON. Equal results have equal hashes
    - at: the time, in seconds since 1970
    - signature: by the key of the community (Ed25519), over these fields and the key and status of
      the election: see `ballot.web.audit.signatures`. Without a key, both are missing

    Other sites send counts, so all fields have limits.
    """

    community: Name
    node: Name
    position: Position
    log: Hex
    hash: Hex
    at: Seconds
    public_key: Hex | UnsetType = UNSET
    signature: Hex | UnsetType = UNSET


class Basis(msgspec.Struct, frozen=True):
    """The basis of a count: the ballots, and who could vote.

    - ballots: the SHA-256 of `ballots.jsonl` in an export
    - eligible: how many people could vote, or null if there is no list
    - lot: the text from which lots are drawn
    - voters: with secret ballots, the SHA-256 of `voters.jsonl` in an export
    - signature: a second one, over these fields and those of the count
    """

    ballots: Hex
    eligible: Position | None
    lot: Name
    signature: Hex | UnsetType = UNSET
    voters: Hex | UnsetType = UNSET


class RestoreEvent(msgspec.Struct, frozen=True):
    """When a vote went on from a backup, and when that was made, in ms since 1970.

    `ballot recover` has no backup: it goes on from the best copy that is left.
    """

    at: Milliseconds
    backup_at: Milliseconds | None


class Restores(msgspec.Struct, frozen=True):
    """All restores in the log that a community has counted. It signs them if it signs its count."""

    community: Name
    events: tuple[RestoreEvent, ...]
    signature: Hex | UnsetType = UNSET


class Community(msgspec.Struct, frozen=True):
    """A community, and the public key (Ed25519) with which it signs its counts.

    `fingerprint` is a short form of the key, for people. Both are null if it signs nothing.
    `events` are the kinds of changes and ballots that its site can read. `version` is that of the
    site, and `level` grows with each version that can read something new.
    """

    name: str
    public_key: str | None
    fingerprint: str | None
    events: tuple[str, ...] = ()
    version: str = "unknown"
    level: int = 0


class ElectionResult(msgspec.Struct, frozen=True):
    """The result of an election, and how this community counted it.

    Older sites have no `basis`, nor do elections with more than 100,000 different ballots.
    Only for a vote of an earlier version does a site of a cluster leave out empty `restores`.

    `result` is always as it was signed. If an older rule has decided a tied motion incorrectly,
    `corrected_result` is present, and is the one to use. It is not signed.

    `names` has the name of each candidate by id. It is not signed.
    """

    key: str
    status: Status
    count: Count
    result: Result
    basis: Basis | UnsetType = UNSET
    restores: Restores | UnsetType = UNSET
    corrected_result: Result | UnsetType = UNSET
    names: dict[str, str] | UnsetType = UNSET


class Question(msgspec.Struct, frozen=True):
    """A question of a vote. `results` is what its own `/results` returns.

    If that has status 409, `results` is null, and `error` and `broken` are those of that response.
    """

    election: ElectionInfo
    results: ElectionResult | None
    error: str | UnsetType = UNSET
    broken: Broken | UnsetType = UNSET


class WholeVote(msgspec.Struct, frozen=True):
    """A vote with all its questions, in the order of the ballot paper."""

    key: str
    title: str
    questions: tuple[Question, ...]


class Problem(msgspec.Struct, frozen=True):
    """An error, as a human-readable sentence.

    - questions: with 404, the keys to use instead of that of a vote with several questions
    - broken: with 409 from `/results`, the rule that the log breaks, if that is the cause
    """

    error: str
    questions: tuple[str, ...] | UnsetType = UNSET
    broken: Broken | UnsetType = UNSET


_HINTS = {"election_validated": "final", "election_invalidated": "void", "slips_counted": "paper"}
_OF_ACTIONS = [f"{kind} ({_HINTS[kind]})" if kind in _HINTS else kind for kind in RULE_OF_KIND]
ChangeKind: TypeAlias = Annotated[
    str,
    Meta(
        description=(
            f"Current values: election_created, {', '.join(_OF_ACTIONS)}, links_downloaded, "
            "backup_made, opening_reported, action_requested, action_declined, recovered, "
            "restored. Later versions may add others."
        )
    ),
]


class HistoryChange(msgspec.Struct, frozen=True):
    """A change of an election. Its `number` counts from 1. Store it by its `id`.

    After the recovery of a lost election, a number can be reused, but never with the same id.

    - election: the key, which is that of a question if there are several
    - at: the time, in seconds since 1970
    - text: a human-readable sentence
    - by: the officers, starting with the one who requested the change
    - members: how many members received a code or an email, lost a code, or had their links
      downloaded. For a reminder, this is an upper limit
    - closes: the new closing time, in seconds since 1970, or 0
    - reason: what the officer wrote
    - mail: the email that members receive: `invitation`, `reminder` or `result`
    - own_text: whether an officer has changed the text of this email
    - new_codes: how many of the members got a new code, and so a new link, in place of the old one
    - repeated: how many of the members had been added or removed before. Only elections of earlier
      versions have such changes
    - box: the number of the box that holds the paper ballots
    - marked: with `box` or `set_aside`, how many members each officer has marked as voting on paper
    - set_aside: how many paper ballots were set aside, because they were too few for a secret count
    """

    election: str
    number: int
    id: str
    at: int
    kind: ChangeKind
    text: str
    by: tuple[str, ...]
    members: int
    closes: int
    reason: str
    mail: str = ""
    own_text: bool = False
    new_codes: int = 0
    repeated: int = 0
    box: str = ""
    marked: dict[str, int] = {}
    set_aside: int = 0


class ElectionHistory(msgspec.Struct, frozen=True):
    """All changes of an election, or of all questions of a paper, the oldest first."""

    key: str
    changes: tuple[HistoryChange, ...]


class FigureNames(msgspec.Struct, frozen=True):
    """The figures that plug-ins compute from an election."""

    key: str
    names: tuple[str, ...]


class Figure(msgspec.Struct, frozen=True):
    """A figure of a plug-in.

    If the plug-in has stopped, there is no value. `stopped_at` is then the version of the election
    at which it stopped, or 0, and `error` is the kind of error. The error message is left out
    because it could contain a voter's credential.
    """

    key: str
    name: str
    value: Any
    stopped_at: int
    error: str
