"""The key `opening` of `counts.json`: it connects the voters of a secret vote with its ballots.

    sealed codes -> voters.jsonl -> outer reports -> inner reports -> marks -> ballots.jsonl

Like `voters.jsonl`, it has no envelopes.
"""

from collections import Counter
from collections.abc import Sequence

import msgspec
from msgspec import UNSET

from ballot.election.envelopes import INFORMAL, choice_of, part_hash, parts_of
from ballot.election.messages import Choice, Definition, OpeningReported, Report, Step, roll_hash
from ballot.election.opening import (
    STEPS,
    BallotBox,
    ballots_hash,
    is_from,
    new_opening,
    signed_text,
)
from ballot.files.dataset import Dataset
from ballot.files.export.ballot_lines import without_order
from ballot.files.export.voter_lines import VoterLine


class SignedReport(msgspec.Struct, frozen=True):
    """The report of a community, with its signature: see `ballot.election.opening.signed_text`."""

    community: str
    step: Step
    report: Report
    signature: bytes


class OpeningProof(msgspec.Struct, frozen=True):
    """The evidence that links the envelopes of a secret vote to its decrypted ballots.

    JSON has bytes in Base64.

    - marks: each content of an inner envelope, and how many envelopes had it
    - added, removed: how the codes differ from the sealed ones, as in `voters.jsonl`
    """

    reports: tuple[SignedReport, ...]
    marks: tuple[tuple[bytes, int], ...]
    added: tuple[str, ...]
    removed: tuple[str, ...]

    @property
    def names_ballots(self) -> bool:
        """Whether each report says which ballots it is about. In older exports, they do not."""
        return all(each.report.ballots is not UNSET for each in self.reports)


class ProofError(Exception):
    """The proof does not fit to the rest of the export; the message says how."""


def opening_proof(box: BallotBox) -> OpeningProof:
    """Returns the proof for a vote whose envelopes are open."""
    return OpeningProof(
        tuple(SignedReport(e.actor, e.step, e.report, e.signature) for e in box.reports),
        tuple(Counter(box.contents["inner"]).items()),
        added=tuple(sorted(box.roll - box.sealed_roll)),
        removed=tuple(sorted(box.sealed_roll - box.roll)),
    )


def check_proof(proof: OpeningProof, key: str, data: Dataset, voters: Sequence[VoterLine]) -> None:
    """Raises ProofError unless the ballots of election `key` come from these voters.

    `voters_problem` must have found nothing in them.
    """
    _check_roll(proof, data.definition, voters)
    cast = sum(bool(line.ballot) for line in voters)
    if not (cast or proof.reports or proof.marks):
        return  # all ballots were on paper
    outer, inner = _agreed_reports(proof, key, data.definition, voters)
    if outer.envelopes != cast or inner.envelopes > cast:
        raise ProofError(f"the reports do not match the {cast:,} ballots in voters.jsonl")
    opened = sum(number for _, number in proof.marks)
    if opened > inner.envelopes or any(number < 1 for _, number in proof.marks):
        raise ProofError(f"the marks cannot have come from {inner.envelopes:,} envelopes")
    contents = sorted(marks for marks, number in proof.marks for _ in range(number))
    if tuple(map(part_hash, parts_of(contents))) != inner.parts:
        raise ProofError("the marks differ from the ones that the communities reported")
    contest = data.definition.contest
    left = Counter[Choice]()  # the ballots on paper
    for choice, number in data.choices.items():
        left[without_order(choice, contest)] += number
    left[INFORMAL] -= cast - opened
    for marks, number in proof.marks:
        left[without_order(choice_of(contest, marks), contest)] -= number
    if min(left.values()) < 0:
        raise ProofError("ballots.jsonl does not contain the ballots that were in the envelopes")


def _check_roll(proof: OpeningProof, definition: Definition, voters: Sequence[VoterLine]) -> None:
    now, added, removed = {line.voter for line in voters}, {*proof.added}, {*proof.removed}
    is_exact = (len(added), len(removed)) == (len(proof.added), len(proof.removed))
    sealed = _codes(now - added | removed)
    paper = definition.paper
    fits = paper and len(sealed) == paper.codes and roll_hash(sealed) == paper.codes_hash
    if not (fits and is_exact and added <= now and removed.isdisjoint(now)):
        raise ProofError(
            "voters.jsonl and the listed changes do not match the codes that were sealed"
        )
    _codes(added)


def _codes(texts: set[str]) -> list[bytes]:
    try:
        return [bytes.fromhex(text) for text in texts]
    except ValueError:
        raise ProofError("the hash of a code is not hexadecimal") from None


def _agreed_reports(
    proof: OpeningProof, key: str, definition: Definition, voters: Sequence[VoterLine]
) -> list[Report]:
    """Returns what was found in each step, after a check of all reports."""
    opening = new_opening(definition)
    assert opening is not None, "only secret votes have a proof"
    ids = ((bytes.fromhex(line.voter), bytes.fromhex(line.ballot)) for line in voters)
    ballots = ballots_hash(definition, ids)
    found: dict[Step, dict[str, Report]] = {step: {} for step in STEPS}
    for each in proof.reports:
        name = each.community
        if not 0 <= each.report.envelopes <= len(voters):
            raise ProofError(f"a report from {name[:40]} has an impossible number of envelopes")
        text = signed_text(key, OpeningReported.kind, each.step, each.report)
        if name not in opening.pair(each.step) or name in found[each.step]:
            raise ProofError(
                f"a report from {name[:40]} is duplicated or belongs to a different step"
            )
        if not is_from(definition, name, each.signature, text):
            raise ProofError(f"{name} has not signed its report")
        if each.report.ballots not in (UNSET, ballots):
            raise ProofError(f"{name} opened ballots that differ from those in voters.jsonl")
        found[each.step][name] = each.report.findings
    agreed = []
    for step, reports in found.items():
        if not reports:
            raise ProofError(f"nobody has reported on the {step} envelopes")
        if len({*reports.values()}) > 1:
            raise ProofError(f"the reports on the {step} envelopes differ")
        agreed.append(reports.popitem()[1])
    return agreed
