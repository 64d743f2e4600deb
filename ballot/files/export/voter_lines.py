"""The file `voters.jsonl` of a secret vote: who has voted, but not what.

It has a line for each code that may vote: its hash, and the signature under its last ballot. So
everybody can check that no ballot was added or exchanged. It has no envelopes: somebody could open
them in 30 years.
"""

from collections.abc import Sequence

import msgspec

from ballot.election.envelopes import ballot_text, is_signed, voter_hash
from ballot.election.opening import BallotBox
from ballot.i18n.numbers import count


class VoterLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """A code that may vote. All fields are in hexadecimal; without a ballot, only `voter` is there.

    - voter: the hash of the public key, as in the log
    - key, signature: see `ballot.election.envelopes.ballot_text`
    - ballot: the id of the last ballot, which is a hash of its envelope
    - replaces: the id of the ballot before, if this member has voted again
    """

    voter: str
    key: str = ""
    ballot: str = ""
    replaces: str = ""
    signature: str = ""


def voter_lines(box: BallotBox) -> list[VoterLine]:
    """Returns a line for each code that may vote, sorted: their order says nothing."""
    lines = []
    for voter in sorted(box.roll):
        if (cast := box.ballots.get(voter)) is None:
            lines.append(VoterLine(voter))
            continue
        ids = cast.command_id.hex(), cast.replaces.hex()
        lines.append(VoterLine(voter, cast.voter.hex(), *ids, cast.signature.hex()))
    return lines


def voters_problem(key: str, lines: Sequence[VoterLine], ballots: int) -> str:
    """Returns what is wrong with the lines of election `key`.

    It has so many ballots from browsers.
    """
    if len({line.voter for line in lines}) < len(lines):
        return "a code appears twice"
    for number, line in enumerate(lines, start=1):
        if line.ballot and not _is_signed(key, line):
            return f"line {number}: this member has not signed this ballot"
    if (cast := sum(bool(line.ballot) for line in lines)) != ballots:
        voted = count(cast, "member has", "members have")
        return f"{voted} voted, but {count(ballots, 'ballot was', 'ballots were')} counted"
    return ""


def _is_signed(key: str, line: VoterLine) -> bool:
    try:
        public, signature, ballot, replaces = map(
            bytes.fromhex, (line.key, line.signature, line.ballot, line.replaces)
        )
    except ValueError:
        return False
    text = ballot_text(key, replaces, ballot)
    return voter_hash(public).hex() == line.voter and is_signed(public, signature, text)


def encode_voters(lines: Sequence[VoterLine]) -> bytes:
    """Returns the content of the file."""
    return msgspec.json.Encoder().encode_lines(lines)


def decode_voters(content: bytes) -> list[VoterLine]:
    """Returns the lines of the file. Raises msgspec.DecodeError."""
    return msgspec.json.Decoder(VoterLine).decode_lines(content)
