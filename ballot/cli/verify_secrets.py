"""Checks who voted in a secret vote and who opened its envelopes, for `ballot verify`."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from ballot.cli.command_line import ConsoleError
from ballot.election.codes import code_hash
from ballot.election.envelopes import short_number
from ballot.election.opening import STEPS, only_holder
from ballot.election.validation import HOLDERS
from ballot.files.dataset import Dataset
from ballot.files.export.ballot_lines import DECODE_ERRORS
from ballot.files.export.opening_proof import OpeningProof, ProofError, check_proof
from ballot.files.export.voter_lines import decode_voters, voters_problem
from ballot.i18n.numbers import count, listing
from ballot.web.audit.signatures import SignedCount, SignedCounts

UNSIGNED = "Nobody has signed these changes: compare them with the history of the vote."
_NUMBER = "Its number is {number}{advice}."
CODE_SENTENCES = {
    "unknown": "This code is not valid for this vote.",
    "unused": "No ballot{kind} was cast with this code.",
    "cast": f"A ballot cast with this code is in the ballot box. {_NUMBER}",
    "vouched": (
        "A ballot cast with this code is in the ballot box. Only the server vouches for its "
        f"content. {_NUMBER}"
    ),
    "counted": f"The ballot cast with this code was counted. {_NUMBER}",
}


def secret_problems(data: Dataset, signed: SignedCounts, voters: bytes | None) -> Iterator[str]:
    """Yields what does not fit to a secret vote, or nothing if this is none."""
    is_secret = data.definition.secrecy == "secret"
    if is_secret != (voters is not None):
        yield "voters.jsonl: " + (
            "is missing" if is_secret else "is present, but the ballots are not secret"
        )
    if not is_secret or voters is None:
        return
    keys = {holder.name: holder.key.hex() for holder in data.definition.holders or ()}
    election = ""
    for name, each in signed.counts.items():
        if isinstance(each, SignedCount):
            election = each.key
            has_joined = name not in keys and only_holder(data.definition)  # the server has grown
            if keys.get(name) != each.count.public_key and not has_joined:
                yield f"counts.json: {name} has changed its key since the vote was sealed"
    try:
        lines = decode_voters(voters)
    except DECODE_ERRORS as error:
        yield f"voters.jsonl: {error}"
        return
    if problem := voters_problem(election, lines, data.turnout - data.inputs.slips):
        yield f"voters.jsonl: {problem}"
    elif signed.opening is not UNSET:
        try:
            check_proof(signed.opening, election, data, lines)
        except ProofError as error:
            yield f"counts.json: opening: {error}"
    if len(lines) != (eligible := data.inputs.eligible):
        yield f"voters.jsonl: lists {count(len(lines), 'voter')}, but election.json says {eligible}"


def secret_lines(
    data: Dataset, signed: SignedCounts, voters: bytes, ballot: dict[str, str] | None, advice: str
) -> Iterator[str]:
    """Yields who could vote, who has opened the envelopes, and what `code_fields` has found.

    `advice` follows the number of the ballot.
    """
    # The site that sent the links knows the codes, so a signature does not prove who used one.
    kind = " from a browser" if data.inputs.slips else ""
    again = sum(bool(line.replaces) for line in decode_voters(voters))
    yield f"Each ballot{kind} is signed with a voting code. Codes used to vote again: {again:,}."

    proof = None if signed.opening is UNSET else signed.opening
    holder = only_holder(data.definition)
    if data.turnout > data.inputs.slips:
        yield from _who_has_opened(proof, holder)
    yield from _changes_of_roll(data, proof)

    if ballot is not None:
        status = ballot["status"]
        if holder and "number" in ballot:
            status = "vouched"
        yield CODE_SENTENCES[status].format(kind=kind, number=ballot.get("number"), advice=advice)


def _who_has_opened(proof: OpeningProof | None, holder: str) -> Iterator[str]:
    if holder:
        yield f"{holder} alone had the keys and could have read or changed the ballots."
    if proof is None:
        yield "This file does not prove who opened the envelopes."
        return
    names = sorted(each.community for each in proof.reports)
    if holder:
        yield f"{holder} has signed what it claims to have found in the envelopes."
    elif len(names) == HOLDERS:
        yield f"{listing(names)} opened the envelopes together."
    else:
        yield f"Only {listing(names)} have signed what they found in the envelopes."
    if not proof.names_ballots:
        yield (
            "Not all of their reports say which ballots they opened, because a node or site was "
            "running an older version."
        )


def _changes_of_roll(data: Dataset, proof: OpeningProof | None) -> Iterator[str]:
    if not (paper := data.definition.paper):
        return
    sealed = f"Sealed with {count(paper.codes, 'code')}"
    if proof is None:
        yield f"{sealed}. This file does not prove that the voters have those same codes."
    elif proof.added or proof.removed:
        changes = f"{len(proof.added):,} added and {len(proof.removed):,} removed since then"
        yield f"{sealed}, {changes}. {UNSIGNED}"
    else:
        yield f"{sealed} and closed with the same codes."


def secret_gaps(data: Dataset, signed: SignedCounts) -> Iterator[str]:
    """Yields a word for each kind of evidence that the export of a secret vote lacks."""
    if data.definition.secrecy != "secret":
        return
    if signed.opening is UNSET:
        yield "opening"
        return

    expected = len(STEPS) if only_holder(data.definition) else HOLDERS
    if data.turnout > data.inputs.slips and len(signed.opening.reports) < expected:
        yield "reports"
    if not signed.opening.names_ballots:
        yield "envelopes"


def code_fields(
    data: Dataset, signed: SignedCounts, voters: bytes | None, code: str
) -> dict[str, str]:
    """Returns the `status` of a code, and the `number` of its ballot. Raises ConsoleError."""
    if voters is None:
        raise ConsoleError(
            "--code only works for secret votes: this file does not record who voted"
        )
    hashed = code_hash(code.rpartition("#")[2], "secret")  # also from a whole link
    if hashed is None:
        raise ConsoleError("--code: a code has 16 letters and digits")

    found = next((line for line in decode_voters(voters) if line.voter == hashed.hex()), None)
    if found is None:
        return {"status": "unknown"}
    if not found.ballot:
        return {"status": "unused"}

    # Only the reports of all holders prove that this very ballot was opened.
    status = "cast" if any(secret_gaps(data, signed)) else "counted"
    return {"status": status, "number": short_number(bytes.fromhex(found.ballot))}
