"""The definition of an election, ballots, commands, their answers, and events.

All are frozen structs, encoded as msgpack. Commands are imperatives, events are in the past tense.
Events stay in the log for ever, so they are short: arrays with a two-letter tag. A new field of an
event must be its last one.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from enum import StrEnum
from typing import ClassVar, Final, Literal, TypeAlias, cast, get_args

import msgspec
from msgspec import UNSET, UnsetType

COMMAND_ID_BYTES = 16
"""Enough to make two equal random ids practically impossible."""

PAYLOAD_HASH_BYTES = 16
"""Half a SHA-256: enough to detect a command id that is used again for another command."""

SCORE_MAX = 5
"""The best score of a STAR ballot, unless the rules have another one."""

# --- the definition: frozen from `sealed` on ---------------------------------------------------

Overvote = Literal["skip", "exhaust", "not-counted"]
Eliminate = Literal["single", "batch"]
StopRule = Literal["majority-of-continuing", "two-remain"]
TieRule = Literal["lot", "most-recent-difference-then-lot", "officers"]
Arithmetic = Literal["fixed-4-truncate", "fixed-5-truncate"]
Roll = Literal["open", "listed", "codes", "shares"]
VOTE: Final = 1_000
"""The parts of one vote, in elections in which members have shares: 85.25 votes are 85,250."""
SHARE_MAX: Final = 10_000 * VOTE
Secrecy = Literal["named", "secret"]


class Candidate(msgspec.Struct, frozen=True):
    """A candidate, or one of the possible answers to a question."""

    id: str
    """Identifies the candidate on ballots and in results."""
    name: str
    """The name that voters see."""
    party: str | None = None
    """The candidate's party, which results show next to the name."""
    write_in: bool = False
    """Marks an undeclared write-in, for the rule `undeclared_write_ins_eliminated_first`."""
    none_of_the_above: bool = False
    """Marks the option "none of the above". If it wins, its seat remains vacant. With several
    seats, it can leave all of them vacant: see the rule `vacant_seats`."""
    about: str | UnsetType = UNSET
    """A description that the ballot paper shows below the name. Requires `roll="codes"`."""


class Unchosen(StrEnum):
    """The default of `tie`. It equals "lot" and is encoded so, but a method may replace it."""

    LOT = "lot"
    __repr__ = str.__repr__


class Rules(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The counting rules of a contest. Different rules can give the same ballots another winner.

    Rules from `quota` onwards are not encoded unless they are set, so the hash of a definition
    stays the same when a version adds rules. A new rule must also have the default UNSET.

    In a new election, the rules of the method replace the defaults: see `method_rules`.
    """

    overvote: Overvote | None = None
    """How to treat several candidates at one rank: `skip` (the default) ignores that rank, and
    `exhaust` also ignores all later ranks. On other ballots, an overvote means too many choices,
    and the only value is `not-counted`."""
    max_skipped_ranks: int | None = None
    """Ranked ballots: how many consecutive ranks may be empty. After a longer gap, the rest of the
    ballot is ignored. By default, any number of empty ranks is skipped."""
    duplicate: Literal["skip"] = "skip"
    """Ranked ballots: if a candidate is ranked more than once, only the highest rank counts."""
    eliminate: Eliminate = "single"
    """IRV and STV, except Meek: `single` eliminates one candidate per round. `batch` eliminates as
    many of the lowest-placed candidates as possible, provided that together they have fewer votes
    than the next one."""
    undeclared_write_ins_eliminated_first: bool = False
    """IRV and STV, except Meek: eliminate undeclared write-ins before all other candidates. An
    election file cannot mark a candidate as a write-in, so the rule has no effect there."""
    stop: StopRule = "majority-of-continuing"
    """IRV: `majority-of-continuing` ends the count as soon as a candidate has more than half of the
    ballots that are not exhausted. `two-remain` continues until only two candidates are left."""
    tie: TieRule = cast(TieRule, Unchosen.LOT)
    """How to break a tie. `lot` draws lots. `most-recent-difference-then-lot` (IRV and STV) first
    looks for the latest round in which the tied candidates had different totals. `officers` leaves
    the decision to the officers; it is only available for plurality, approval and motions in votes
    that are prepared in a browser."""
    winner: Literal["most-votes", "most-approvals"] | None = None
    """Plurality and approval: records how the winner is determined. It does not affect the
    count."""
    blank: Literal["reported"] = "reported"
    """Blank ballots are reported separately in the result."""
    quota: Literal["droop-int"] | UnsetType = UNSET
    """STV, except Meek: the quota is votes / (seats + 1), rounded down, plus 1. This applies even
    if the rule is not set."""
    arithmetic: Arithmetic | UnsetType = UNSET
    """STV, except Meek: whether the value of a ballot is truncated to four or five decimal places.
    The default is five for `stv-scottish-wigm`, and four for Minneapolis and Portland."""
    transfer: Literal["weighted-inclusive-gregory", "meek"] | UnsetType = UNSET
    """STV: all ballots of an elected candidate are transferred, each at a fraction of its value.
    This applies even if the rule is not set. `stv-meek` needs `meek`, so that older versions refuse
    the vote. It is set for you."""
    one_transfer_per_stage: bool | UnsetType = UNSET
    """STV, except Meek: transfer only the largest surplus between two rounds. By default, only
    `stv-scottish-wigm` does this."""
    one_elected_per_stage: bool | UnsetType = UNSET
    """STV, except Meek: in each round, elect only the candidate with the largest surplus. Other
    candidates who have reached the quota continue to receive votes."""
    ties_allowed: bool | UnsetType = UNSET
    """Schulze: treat several candidates at one rank as equal. By default, this is an overvote."""
    unranked: Literal["tied-last", "not-compared"] | UnsetType = UNSET
    """Schulze: by default (`tied-last`), unranked candidates share the last place on a ballot. With
    `not-compared`, the ballot expresses no preference about them; only `ballot count` accepts this
    value."""
    strength: Literal["winning votes"] | UnsetType = UNSET
    """Schulze: the strength of a defeat is the number of votes for its winner. This applies even if
    the rule is not set."""
    variant: str | UnsetType = UNSET
    """A human-readable name for this set of rules. It does not affect the count."""
    default_option: str | UnsetType = UNSET
    """Schulze: the id of a candidate that all others must defeat, such as "none of the above"."""
    quorum: int | str | UnsetType = UNSET
    """Motion: the number of ballots that must be cast. Schulze: the number of ballots that must
    prefer a candidate to `default_option`. Either a number, or an expression based on the number of
    eligible voters: `1/3`, `25%` or `3*sqrt(eligible)/2`. An expression needs a list of voters."""
    majority: str | UnsetType = UNSET
    """Schulze: the ratio by which a candidate must defeat `default_option`, such as `3:1`."""
    threshold: str | UnsetType = UNSET
    """Motion: the minimum proportion of yes votes among the yes and no votes, such as `2/3` or
    `60%`. Yes must also exceed no."""
    max_score: int | UnsetType = UNSET
    """STAR: the highest score that a voter can give. The default is 5."""
    finalist_ties: Literal["match-ups"] | UnsetType = UNSET
    """STAR: if three or more candidates are tied for the run-off, eliminate those who lost the most
    head-to-head match-ups. Without this rule, each candidate's preferences over all the others are
    added up."""
    first_preference_required: bool | UnsetType = UNSET
    """IRV and STV: a ballot that has marks but no usable first preference is invalid (informal).
    By default, a ballot without any usable rank counts as blank."""
    majorities: tuple[str, ...] | UnsetType = UNSET
    """Motion: the majorities that are needed to pass, such as `2/3 of votes` or `more than 1/2 of
    all members`. Every one of them must be reached. With `all`, the base includes those who did not
    vote; without it, only yes and no count. Cannot be combined with `threshold` or `quorum`."""
    quorums: tuple[str, ...] | UnsetType = UNSET
    """Motion: the turnout that is needed, such as `1/2 of all votes` or `20 members`. Every quorum
    in the list must be reached. Cannot be combined with `threshold` or `quorum`."""
    casting_vote: Literal["after-majorities"] | UnsetType = UNSET
    """Motion with `tie: officers` and `majorities` or `quorums`: officers decide a tie only if no
    quorum or majority has settled the motion. It is set for you. In stored votes without it, the
    signed result of a tie can be wrong, and pages show a correction. It has no effect on other
    votes."""
    min_turnout: str | UnsetType = UNSET
    """All methods except motions: the turnout without which nobody is elected, such as `10% of all
    members` or `20 members`. A fraction needs a list of voters."""
    bloc: bool | UnsetType = UNSET
    """STAR: must be true for several seats, so that older versions refuse the vote. It is set for
    you."""
    vacant_seats: bool | UnsetType = UNSET
    """Several seats: an option with `none_of_the_above` can leave more than one seat vacant.
    Without this rule, it counts as one candidate. Every new vote with such an option gets the rule,
    so you never need to set it."""


class Contest(msgspec.Struct, frozen=True):
    """The candidates of one question, and how its ballots are counted."""

    id: str
    """A name for the contest, such as `"question"`."""
    method: str
    """The counting method, such as `"irv"`."""
    candidates: tuple[Candidate, ...]
    """The candidates, each with a different id."""
    rules: Rules
    """The counting rules."""
    seats: int = 1
    """The number of winners."""
    max_ranks: int | None = None
    """The number of ranks on a ranked ballot. With `None`, voters may rank all candidates."""
    max_choices: int | None = None
    """The number of candidates that a voter may choose on any other ballot. `None` means one per
    seat for plurality, and no limit otherwise."""

    @property
    def choices_limit(self) -> int:
        """How many candidates a ballot may choose, if it does not rank them."""
        if self.max_choices is not None:
            return self.max_choices
        return self.seats if self.method == "plurality" else len(self.candidates)


class NewName(msgspec.Struct, frozen=True):
    """The corrected name of a candidate."""

    id: str
    name: str


class CandidateChanges(msgspec.Struct, frozen=True, omit_defaults=True):
    """Changes of the candidates since the sealing: see `ballot.election.candidates`.

    These are the ids of those who have withdrawn, and all corrected names in their order.
    """

    withdrawn: tuple[str, ...] = ()
    names: tuple[NewName, ...] = ()


UNCHANGED: Final = CandidateChanges()


class TieDecision(msgspec.Struct, frozen=True):
    """The decision of officers about candidates with equal votes, and how they came to it.

    It counts only while exactly these are tied: a ballot can be declared invalid later.
    """

    tied: tuple[str, ...]
    winners: tuple[str, ...]
    how: str


class Paper(msgspec.Struct, frozen=True):
    """The questions that people answer together, each of which is an election of its own.

    `questions` are their keys. People have one code for all of them: `codes` is the number of codes
    before the opening, and `codes_hash` their `roll_hash`. `title` is for several questions.
    """

    key: str
    questions: tuple[str, ...]
    codes: int
    codes_hash: bytes
    title: str = ""


class Officer(msgspec.Struct, frozen=True):
    """Somebody who runs an election. `token` is the `credential_hash` of the personal token."""

    name: str
    token: bytes


class Holder(msgspec.Struct, frozen=True):
    """A community that opens envelopes, and the public key with which it signs (Ed25519)."""

    name: str
    key: bytes


class Definition(msgspec.Struct, frozen=True):
    """Everything that is fixed when an election is sealed.

    A schedule, any `about`, and the features of a vote on a site require a roll with codes.
    """

    title: str
    """The question that voters answer."""
    contest: Contest
    """The candidates, the counting method and the rules."""
    secrecy: Secrecy = "named"
    """With `"named"`, the log shows who voted for whom. With `"secret"`, ballots are in envelopes,
    which the `holders` open together: see `opening`."""
    roll: Roll = "open"
    """Determines who may vote. `"open"` accepts any credential, and `"listed"` only those that were
    added with `AddVoters`. `"codes"` is for personal links: it works like `"listed"`, but the log
    contains only hashes of the codes, and voters may replace their ballot until the election
    closes. `"shares"` also gives each code a number of votes, and is only available for votes that
    are prepared in a browser."""
    about: str | UnsetType = UNSET
    """A description that the ballot paper shows below the title."""
    opens: int | UnsetType = UNSET
    """When the election opens automatically, in milliseconds since 1970."""
    closes: int | UnsetType = UNSET
    """When the election closes automatically, in milliseconds since 1970."""
    time_zone: str | UnsetType = UNSET
    """The time zone in which pages show these times, such as `"Europe/Berlin"`."""
    paper: Paper | UnsetType = UNSET
    """The ballot paper that this question belongs to."""
    officers: tuple[Officer, ...] | UnsetType = UNSET
    """If set, only these people can run the election: see `ballot.election.officers`."""
    holders: tuple[Holder, ...] | UnsetType = UNSET
    """The communities that open the envelopes of a secret vote."""
    long_about: bool | UnsetType = UNSET
    """Allows an `about` of more than 2,000 characters."""
    small_box: Literal["set-aside"] | UnsetType = UNSET
    """Lets the officers of a secret vote set aside a box with too few paper ballots to count."""
    paper_totals: bool | UnsetType = UNSET
    """Lets officers enter paper ballots with several marks as each candidate's total. It is not in
    `Rules`, where released clients refuse unknown fields."""
    edition: Literal[2] | UnsetType = UNSET
    """The edition of the rules, which is set for you when a vote is created. Votes that earlier
    versions created have none, and keep the rules of the first edition."""

    @property
    def has_codes(self) -> bool:
        """Whether people vote with codes."""
        return self.roll in ("codes", "shares")

    @property
    def by_share(self) -> bool:
        """Whether members have different numbers of votes."""
        return self.roll == "shares"


def definition_hash(definition: Definition) -> bytes:
    """Returns the hash of a definition, 32 bytes. The log and each result contain it.

    It does not depend on how many rules this version knows: the bytes of a struct would, but those
    of a dict do not.
    """
    return hashlib.sha256(msgspec.msgpack.encode(msgspec.to_builtins(definition))).digest()


# --- a ballot ----------------------------------------------------------------------------------

BallotKind = Literal["r", "a", "v", "s", "x"]
Marks: TypeAlias = tuple[tuple[str, ...], ...]

UNKNOWN_CANDIDATE = "*"
"""Replaces candidates in an overvoted rank that the scanner could not identify."""


class Choice(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The marks on a ballot, without its credential. Choices with the same marks compare equal.

    | kind | used for | marks |
    |---|---|---|
    | `"r"` | IRV, STV, Schulze | one tuple of ids per rank; an empty tuple is a skipped rank |
    | `"a"` | approval | one tuple with the ids of the approved candidates |
    | `"v"` | plurality, motions | one tuple with the ids of the chosen candidates |
    | `"s"` | STAR | one tuple of ids per score, from the highest score down to 1 |
    | `"x"` | a ballot without a vote | one tuple with `"blank"`, `"overvote"` or `"informal"` |
    """

    kind: BallotKind
    """The kind of ballot, which must match the counting method. `"x"` matches every method."""
    marks: Marks
    """Candidate ids, such as `(("heron",), ("mill",))` for a first and a second preference."""


class Ballot(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One voter's ballot."""

    credential: str
    """The secret code that entitles the voter to one ballot."""
    choice: Choice
    """The voter's marks."""
    precinct: str | None = None
    """The precinct in which the ballot was cast, if known."""


class Totals(msgspec.Struct, frozen=True):
    """Paper ballots of which only the sums are known: see `ballot.election.paper_totals`."""

    ballots: int
    """The number of these ballots. None of them is blank or invalid."""
    votes: tuple[tuple[str, int], ...]
    """The id and the total of each candidate who has votes, sorted by id."""


# --- answers -----------------------------------------------------------------------------------

# The comments are published in docs/api/ballot-client.md.
RefusalReason = Literal[
    "bad_command",  # a field of the command is malformed
    "no_such_election",  # there is no election with this key
    "election_exists",  # an election with this key already exists
    "bad_definition",  # the definition of the new election is invalid
    "not_authorized",  # the token or the credential does not permit this
    "too_large",  # the command, or the value of a projection, exceeds the size limit
    "id_reused",  # the actor has already used this `command_id` for a different command
    "wrong_version",  # the election is not at `expected_version`
    "bad_state",  # the current status of the election does not allow this
    "not_open",  # the ballot arrived before the election opened or after it closed
    "bad_ballot",  # the ballot is malformed, is of the wrong kind, or has too many marks
    "unknown_candidate",  # the ballot contains an id that is not a candidate's
    "already_voted",  # a ballot has already been cast with this credential
    "other_ballot",  # `replaces` is not the voter's current ballot
    "unknown_ballot",  # no ballot has been cast with this credential
    "ballot_already_judged",  # the ballot has already been marked as valid or invalid
    "unknown_projection",  # no projection with this name is installed
    "older_version",  # a node or site is too old to read the command, and must be upgraded
    "failed",  # the rules or the count raised an exception; the node logs it and continues
]


class Recorded(msgspec.Struct, frozen=True, tag="recorded"):
    """The command was accepted and its event is committed. Every retry receives the same answer."""

    position: int
    """The position of the log entry that contains the event."""
    leaf: int
    """The index of the event within that entry, starting at 0."""
    version: int
    """The version of the election after the event."""
    present: bytes | UnsetType = UNSET
    """Only for ballots that can be replaced: the command id of the voter's current ballot, or empty
    if the ballot has been removed. For all other commands, it is `msgspec.UNSET`."""


class Refused(msgspec.Struct, frozen=True, tag="refused"):
    """The request was rejected and changed nothing. If you send it again, it is checked again."""

    reason: RefusalReason
    """A stable code for programs to check."""
    text: str
    """An explanation for people. Its wording can change between versions."""


class Retry(msgspec.Struct, frozen=True, tag="retry"):
    """The command may or may not have been processed: send it again with the same id."""

    text: str


Answer: TypeAlias = Recorded | Refused | Retry

# --- commands ----------------------------------------------------------------------------------


class ElectionCommand(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of all commands."""

    command_id: bytes
    """A random id from `new_id()`. Reuse it for a retry, so that the command takes effect only
    once."""
    key: str
    """The key of the election, such as `"lake/site"`."""
    actor: str
    """The name of the user who sends the command. For a ballot, use the voter's credential."""
    expected_version: int | None = None
    """If set, the command is refused unless the election is at this version."""
    seen: int | UnsetType = UNSET
    """With officers: the version of the last change that the officer has seen."""
    reason: str | UnsetType = UNSET
    """With officers: why, in words for the other officers and for everybody."""
    lasting: bool | UnsetType = UNSET
    """With officers: if this is a request, it becomes `RequestAdded`, which only newer versions can
    read. So the sender must know that all nodes and sites are new enough."""


class CreateElection(ElectionCommand, frozen=True, kw_only=True, tag="create_election"):
    """Creates an election and seals it, so that its definition can no longer change."""

    definition: Definition
    """The question, the candidates, the rules, and who may vote."""


class AddVoters(ElectionCommand, frozen=True, kw_only=True, tag="add_voters"):
    """Adds voters to the roll, at any time before the election closes.

    Split a long list into several commands, because the size of each command is limited.
    """

    credentials: tuple[bytes, ...]
    """The `credential_hash` of each voter's credential."""
    shares: tuple[int, ...] | UnsetType = UNSET
    """With `roll="shares"`: the share of each credential, in parts of `VOTE`."""


class RemoveVoters(ElectionCommand, frozen=True, kw_only=True, tag="remove_voters"):
    """Removes codes for ever, together with their ballots, until the election closes.

    `replacements` are the hashes of new codes for the same members, in the same order, or empty.
    Only a code that was valid gets its new one. With officers, `ballots` are those that they have
    seen for each code, by command id, or nothing where there was none: a ballot that they do not
    know of is never removed.
    """

    credentials: tuple[bytes, ...]
    replacements: tuple[bytes, ...] = ()
    ballots: tuple[bytes, ...] | UnsetType = UNSET
    shares: tuple[int, ...] | UnsetType = UNSET
    """New shares for `replacements`. Else these have the same as the old codes."""


class OpenElection(ElectionCommand, frozen=True, kw_only=True, tag="open_election"):
    """Opens the election for voting. If it was declared void, this starts a new round."""


class CloseElection(ElectionCommand, frozen=True, kw_only=True, tag="close_election"):
    """Closes the election, so that it accepts no more ballots."""


class ExtendElection(ElectionCommand, frozen=True, kw_only=True, tag="extend_election"):
    """Changes the time at which an election with personal links closes automatically."""

    closes: int
    """The new closing time, in milliseconds since 1970."""


class ValidateElection(ElectionCommand, frozen=True, kw_only=True, tag="validate_election"):
    """Certifies a closed election, which makes its result final."""


class InvalidateElection(ElectionCommand, frozen=True, kw_only=True, tag="invalidate_election"):
    """Declares a closed election void.

    Unless it uses personal links, the election can then be opened again for a new round.
    """


class CastBallot(ElectionCommand, frozen=True, kw_only=True, tag="cast_ballot"):
    """Casts a ballot. Each credential has one vote per round."""

    ballot: Ballot
    """The voter's credential and choice."""
    replaces: bytes | UnsetType = UNSET
    """To change a vote in an election with personal links: the command id of the voter's current
    ballot, as returned by `Elections.voter`. This ensures that a late retry never restores an
    earlier choice."""


class ValidateBallot(ElectionCommand, frozen=True, kw_only=True, tag="validate_ballot"):
    """Marks a ballot in a closed election as valid. This cannot be undone."""

    credential: str
    """The credential with which the ballot was cast."""


class InvalidateBallot(ElectionCommand, frozen=True, kw_only=True, tag="invalidate_ballot"):
    """Marks a ballot in a closed election as invalid, so that it is not counted.

    This cannot be undone, and it reveals the choice: the result changes by exactly this ballot.
    """

    credential: str
    """The credential with which the ballot was cast."""


class ChangeOfficers(ElectionCommand, frozen=True, kw_only=True, tag="change_officers"):
    """Replaces the list of officers. Somebody who has lost a link keeps the name."""

    officers: tuple[Officer, ...]


class ReportDownload(ElectionCommand, frozen=True, kw_only=True, tag="report_download"):
    """Records that an officer has downloaded members' links, and could vote with them.

    `locked`: they are in a backup with a passphrase. This becomes `BackupMade`, which only newer
    versions can read.
    """

    members: int
    locked: bool | UnsetType = UNSET


class SendMails(ElectionCommand, frozen=True, kw_only=True, tag="send_mails"):
    """Sends an email to a number of members. `mail` is one of `MAILS`.

    `subject` and `text` are those that an officer has changed, with placeholders such as `{link}`.
    They are empty for the usual ones of the version that sends the mails.
    """

    mail: str
    members: int
    subject: str = ""
    text: str = ""


class SkipCommunity(ElectionCommand, frozen=True, kw_only=True, tag="skip_community"):
    """Opens the envelopes without a community that has reported nothing for a day."""

    community: str


class WithdrawCandidate(ElectionCommand, frozen=True, kw_only=True, tag="withdraw_candidate"):
    """Says that a candidate has withdrawn. Marks for this candidate do not count."""

    candidate: str


class CorrectName(ElectionCommand, frozen=True, kw_only=True, tag="correct_name"):
    """Corrects the name of a candidate. Ballots contain the id, which stays."""

    candidate: str
    name: str


class GiveSlips(ElectionCommand, frozen=True, kw_only=True, tag="give_slips"):
    """Issues paper ballots to members, whose codes then no longer cast ballots online."""

    credentials: tuple[bytes, ...]


class CountSlips(ElectionCommand, frozen=True, kw_only=True, tag="count_slips"):
    """Enters all paper ballots. After that, the election closes at once.

    - ballots: each choice, with its number
    - box: how many ballots were in the box
    - given: `PaperBallots.given`, as the officer has seen it
    - totals: the rest of the box, with the rule `paper_totals`
    """

    ballots: tuple[tuple[int, Choice], ...]
    box: int
    given: int
    totals: Totals | UnsetType = UNSET


class SetBoxAside(ElectionCommand, frozen=True, kw_only=True, tag="set_box_aside"):
    """Sets aside a box with too few ballots for a secret count. Its members vote again.

    - credentials: the hashes of the codes of all members who vote on paper
    - replacements: the hashes of their new codes, in the same order
    - box: how many ballots were in the box
    - closes: the closing time from now on, in ms since 1970; 0 if the election has none
    """

    credentials: tuple[bytes, ...]
    replacements: tuple[bytes, ...]
    box: int
    closes: int


class DecideTie(ElectionCommand, frozen=True, kw_only=True, tag="decide_tie"):
    """Says who of the tied candidates has won, and how this was decided."""

    decision: TieDecision


MAILS: Final = ("invitation", "reminder", "result")
"""The mails that officers send after sealing."""


Action: TypeAlias = (
    AddVoters
    | RemoveVoters
    | OpenElection
    | CloseElection
    | ExtendElection
    | ValidateElection
    | InvalidateElection
    | ValidateBallot
    | InvalidateBallot
    | ChangeOfficers
    | SendMails
    | SkipCommunity
    | WithdrawCandidate
    | CorrectName
    | CountSlips
    | SetBoxAside
    | DecideTie
)
"""What one officer requests and another one confirms."""


class ConfirmAction(ElectionCommand, frozen=True, kw_only=True, tag="confirm_action"):
    """Carries out what another officer has requested. `command_id` is that of the request."""


class DeclineAction(ElectionCommand, frozen=True, kw_only=True, tag="decline_action"):
    """Ends a request, which can be one's own."""

    request: bytes


OfStep: TypeAlias = Action | ConfirmAction | DeclineAction
"""The commands that must reach all questions of a vote, or none."""


class PermitCommand(ElectionCommand, frozen=True, kw_only=True, tag="permit_command"):
    """Checks an officer's command, and lets a site send it later: see `permits`.

    - step, permit: the id of that command, and its `permits.permit_hash`
    - follows: another question decides whether the step is taken
    - command: the command to check. The log does not get it
    """

    step: bytes
    permit: bytes
    follows: bool
    command: OfStep | UnsetType = UNSET


class CastEnvelope(ElectionCommand, frozen=True, kw_only=True, tag="cast_envelope"):
    """Casts a secret ballot. `command_id` is the `envelopes.ballot_id` of the envelope.

    `voter` is the public key of the voter's code. It signs `envelopes.ballot_text`. `replaces` is
    the command id of this voter's ballot that counts until now, or empty.
    """

    envelope: bytes
    voter: bytes
    signature: bytes
    replaces: bytes = b""


Step = Literal["outer", "inner"]
"""The two envelopes of a ballot, in the order in which they are opened."""


class AskForKey(ElectionCommand, frozen=True, kw_only=True, tag="ask_for_key"):
    """A community asks its partner for the key of their envelopes.

    `letter` is a public key for the answer, which is used only once. Like all commands of
    communities, it is signed: see `opening.signed_text`.
    """

    step: Step
    letter: bytes
    signature: bytes


class MakeKey(ElectionCommand, frozen=True, kw_only=True, tag="make_key"):
    """The partner has made the key. `private` is its private part, encrypted for `letter`."""

    step: Step
    public: bytes
    private: bytes
    signature: bytes


class ConfirmKey(ElectionCommand, frozen=True, kw_only=True, tag="confirm_key"):
    """Confirms that a community has received the private key from its partner."""

    step: Step
    public: bytes
    signature: bytes


Refusal = Literal["", "few", "others"]


class Report(msgspec.Struct, frozen=True):
    """The findings of a community that has opened its envelopes.

    - envelopes: how many it has opened
    - parts: the `envelopes.part_hash` of each part of the sorted list of their contents
    - refused: why it opens nothing: `few`, fewer ballots than a secret needs; `others`, the log
      does not have the ballots that it had before
    - ballots: the `opening.ballots_hash` of its own copy, so that the report fits no other log. It
      is left out while a node or site is older: that would drop it, and refuse the signature
    """

    envelopes: int = 0
    parts: tuple[bytes, ...] = ()
    refused: Refusal = ""
    ballots: bytes | UnsetType = UNSET

    @property
    def findings(self) -> Report:
        """The report without `ballots`: this is what both communities of a pair must share."""
        return Report(self.envelopes, self.parts, self.refused)


class ReportOpening(ElectionCommand, frozen=True, kw_only=True, tag="report_opening"):
    """A community has opened the envelopes of its step."""

    step: Step
    report: Report
    signature: bytes


class RecordOpening(ElectionCommand, frozen=True, kw_only=True, tag="record_opening"):
    """Records the next part of the list on which both communities agree. It needs no signature."""

    step: Step
    contents: tuple[bytes, ...]


OfCommunity: TypeAlias = AskForKey | MakeKey | ConfirmKey | ReportOpening | RecordOpening
"""What sites send by themselves. The actor is their community."""

Command: TypeAlias = (
    CastBallot
    | CreateElection
    | Action
    | GiveSlips
    | ReportDownload
    | ConfirmAction
    | DeclineAction
    | PermitCommand
    | CastEnvelope
    | OfCommunity
)


CREDENTIAL_HASH_BYTES = 16


def credential_hash(credential: str) -> bytes:
    """Returns the hash of a credential. The roll stores only hashes, so it reveals no codes."""
    return hashlib.sha256(credential.encode()).digest()[:CREDENTIAL_HASH_BYTES]


def with_share(credential: bytes, share: int) -> bytes:
    """Returns what `roll_hash` needs of a credential that has a share."""
    return credential + share.to_bytes(8, "big")


def roll_hash(credentials: Iterable[bytes]) -> bytes:
    """Returns one hash, 16 bytes, for the hashes of all credentials in any order."""
    return hashlib.sha256(b"".join(sorted(credentials))).digest()[:CREDENTIAL_HASH_BYTES]


COMMAND_BYTES_MAX = 1_000_000
"""Limit of an encoded command, so that its event has less than 1 MiB. A follower that gets a larger
event could not confirm anything else meanwhile."""


def payload_hash(command: Command) -> bytes | Refused:
    """Returns a hash of all fields of a command, 16 bytes. A retry has the same one.

    Returns Refused for a command that is too large to be recorded.
    """
    encoded = msgspec.msgpack.encode(command)
    if len(encoded) > COMMAND_BYTES_MAX:
        size = f"the command has {len(encoded):,} bytes"
        return Refused("too_large", f"{size}; the limit is {COMMAND_BYTES_MAX:,}")
    return hashlib.sha256(encoded).digest()[:PAYLOAD_HASH_BYTES]


# --- events ------------------------------------------------------------------------------------


class ElectionEvent(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The fields of all events. The last three are those of the command.

    `kind` is the name of the event in projections, such as `ballot_casted` for `BallotCasted`.
    """

    kind: ClassVar[str] = ""

    version: int
    """The version of the election after this event, starting at 1."""
    at: int
    """The time of the event, in milliseconds since 1970."""
    command_id: bytes
    """The id of the command that caused the event."""
    actor: str
    """The sender of that command."""
    payload_hash: bytes

    def __init_subclass__(cls) -> None:
        cls.kind = re.sub(r"\B(?=[A-Z])", "_", cls.__name__).lower()


class ElectionCreated(ElectionEvent, frozen=True, tag="ec"):
    """The election was created and sealed."""

    key: str
    definition: Definition
    definition_hash: bytes


class VotersAdded(ElectionEvent, frozen=True, tag="va"):
    """Voters were added to the roll. `credentials` contains hashes."""

    credentials: tuple[bytes, ...]


class VotersRemoved(ElectionEvent, frozen=True, tag="vr"):
    """Codes were revoked. `added` has their replacements, and `ballots` counts removed ballots."""

    credentials: tuple[bytes, ...]
    added: tuple[bytes, ...]
    ballots: int


class SharesAdded(VotersAdded, frozen=True, tag="sa"):
    """Voters were added to an election by share, with the share of each credential."""

    shares: tuple[int, ...]


class SharesRemoved(VotersRemoved, frozen=True, tag="sr"):
    """Codes were revoked in an election by share. `shares` are those of the codes in `added`."""

    shares: tuple[int, ...]


SharesAdded.kind, SharesRemoved.kind = VotersAdded.kind, VotersRemoved.kind


class ElectionOpened(ElectionEvent, frozen=True, tag="eo"):
    """The election was opened for voting. Rounds are numbered from 1."""

    round: int


class ElectionClosed(ElectionEvent, frozen=True, tag="ex"):
    """The election was closed."""


class ElectionExtended(ElectionEvent, frozen=True, tag="en"):
    """The closing time was changed."""

    closes: int


class ElectionValidated(ElectionEvent, frozen=True, tag="ev"):
    """The election was certified."""


class ElectionInvalidated(ElectionEvent, frozen=True, tag="ei"):
    """The election was declared void."""


class BallotCasted(ElectionEvent, frozen=True, tag="bc"):
    """A ballot was accepted."""

    ballot: Ballot


class BallotReplaced(ElectionEvent, frozen=True, tag="br"):
    """A voter changed their ballot. `replaces` is the command id of the earlier one."""

    ballot: Ballot
    replaces: bytes


class BallotValidated(ElectionEvent, frozen=True, tag="bv"):
    """A ballot was marked as valid."""

    credential: str


class BallotInvalidated(ElectionEvent, frozen=True, tag="bi"):
    """A ballot was marked as invalid."""

    credential: str


class ActionRequested(ElectionEvent, frozen=True, tag="ar"):
    """An officer has requested something that needs a second one.

    It ends as soon as something else is carried out, apart from mails.
    """

    action: Action


class RequestAdded(ElectionEvent, frozen=True, tag="ra"):
    """An officer made a request that stays pending until a conflicting change: see `waiting`."""

    action: Action


class ActionDeclined(ElectionEvent, frozen=True, tag="ad"):
    """The request with this command id has ended."""

    request: bytes


class CommandPermitted(ElectionEvent, frozen=True, tag="cp"):
    """An officer has let a site send one command in the officer's name: see `PermitCommand`."""

    step: bytes
    permit: bytes
    follows: bool


class OfficersChanged(ElectionEvent, frozen=True, tag="oc"):
    """The election has these officers now."""

    officers: tuple[Officer, ...]


class LinksDownloaded(ElectionEvent, frozen=True, tag="ld"):
    """An officer has downloaded the links of a number of members."""

    members: int


class BackupMade(ElectionEvent, frozen=True, tag="bm"):
    """An officer has downloaded members' links in a backup, encrypted with a passphrase."""

    members: int


class MailsSent(ElectionEvent, frozen=True, tag="ms"):
    """An email goes to a number of members: see `SendMails`."""

    mail: str
    members: int
    subject: str
    text: str


class EnvelopeCasted(ElectionEvent, frozen=True, tag="sb"):
    """A secret ballot was accepted. The actor is the hash of the voter's key, in hexadecimal."""

    envelope: bytes
    voter: bytes
    signature: bytes
    replaces: bytes


class KeyAsked(ElectionEvent, frozen=True, tag="ka"):
    """A community has asked for the key of its envelopes."""

    step: Step
    letter: bytes
    signature: bytes


class KeyMade(ElectionEvent, frozen=True, tag="km"):
    """A community's partner has generated the key of their envelopes."""

    step: Step
    public: bytes
    private: bytes
    signature: bytes


class KeyConfirmed(ElectionEvent, frozen=True, tag="kc"):
    """Both communities have the key."""

    step: Step
    public: bytes
    signature: bytes


class OpeningReported(ElectionEvent, frozen=True, tag="or"):
    """A community has opened its envelopes."""

    step: Step
    report: Report
    signature: bytes


class EnvelopesOpened(ElectionEvent, frozen=True, tag="eu"):
    """The next batch of decrypted envelopes was recorded.

    `complete`: it is the last one of this step.
    """

    step: Step
    contents: tuple[bytes, ...]
    complete: bool


class CommunitySkipped(ElectionEvent, frozen=True, tag="sc"):
    """The envelopes are opened without this community."""

    community: str


class CandidateWithdrawn(ElectionEvent, frozen=True, tag="cw"):
    """A candidate has withdrawn."""

    candidate: str


class NameCorrected(ElectionEvent, frozen=True, tag="nc"):
    """A candidate's name was corrected."""

    candidate: str
    name: str


class SlipsGiven(ElectionEvent, frozen=True, tag="sg"):
    """Paper ballots were issued to these members."""

    credentials: tuple[bytes, ...]


class SlipsCounted(ElectionEvent, frozen=True, tag="sl"):
    """All paper ballots were entered. `members` is the number of members who were issued one."""

    ballots: tuple[tuple[int, Choice], ...]
    members: int

    @property
    def box(self) -> int:
        """The number of ballots in the box."""
        return sum(number for number, _ in self.ballots)


class TotalsCounted(SlipsCounted, frozen=True, tag="tc"):
    """All paper ballots were entered: some as `totals`, and only the others as `ballots`."""

    totals: Totals

    @property
    def box(self) -> int:
        """The number of ballots in the box."""
        return super().box + self.totals.ballots


TotalsCounted.kind = SlipsCounted.kind


class BoxSetAside(ElectionEvent, frozen=True, tag="ba"):
    """The paper ballots were set aside, and their members have new codes: see `SetBoxAside`."""

    credentials: tuple[bytes, ...]
    replacements: tuple[bytes, ...]
    box: int
    closes: int


class TieDecided(ElectionEvent, frozen=True, tag="td"):
    """Officers have decided about a tie."""

    decision: TieDecision


Event: TypeAlias = (
    BallotCasted
    | BallotReplaced
    | VotersAdded
    | VotersRemoved
    | ElectionCreated
    | ElectionOpened
    | ElectionClosed
    | ElectionExtended
    | ElectionValidated
    | ElectionInvalidated
    | BallotValidated
    | BallotInvalidated
    | ActionRequested
    | ActionDeclined
    | OfficersChanged
    | LinksDownloaded
    | MailsSent
    | RequestAdded
    | BackupMade
    | EnvelopeCasted
    | KeyAsked
    | KeyMade
    | KeyConfirmed
    | OpeningReported
    | EnvelopesOpened
    | CommunitySkipped
    | CandidateWithdrawn
    | NameCorrected
    | SlipsGiven
    | SlipsCounted
    | TotalsCounted
    | TieDecided
    | SharesAdded
    | SharesRemoved
    | BoxSetAside
    | CommandPermitted
)

EVENT_KINDS: Final[tuple[str, ...]] = tuple(dict.fromkeys(event.kind for event in get_args(Event)))
"""The kinds of all events that this version knows. An older one cannot read a log with others."""


class EpochStarted(msgspec.Struct, frozen=True, array_like=True, tag="es"):
    """The first entry of each epoch (the barrier, R5). It does not change the election."""

    kind: ClassVar[str] = "epoch_started"

    epoch: int
    writer: str
    at: int
    members: tuple[str, ...] = ()
    """The nodes of the epoch. With them, `ballot recover --records` restores a lost record."""
    recovered: bool = False
    """Three copies were lost, and a person continued with the best log that was left (R16).
    Acknowledged commands may be missing before this entry."""


class BackupRestored(EpochStarted, frozen=True, array_like=True, tag="rb"):
    """A single server was restored from its backup. Commands after `backup_at` may be missing."""

    backup_at: int = 0


LogEvent: TypeAlias = Event | EpochStarted | BackupRestored
"""Everything that a log may contain."""
