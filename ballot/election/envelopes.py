"""Secret ballots: the key of a voter, and what an envelope contains.

A browser puts each ballot into two envelopes, one inside the other. Both are HPKE (RFC 9180), with
`enc` and the ciphertext joined. The ballot has one byte for each candidate: the rank, the score, or
1 if the candidate is chosen, else 0. So all envelopes of an election have the same size.

The script of the ballot page has the same texts as this file.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence

import msgspec
from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from ballot.election import messages as m
from ballot.election.validation import choice_problem, numbers_to_choice

SUITE = Suite(KEM.P256, KDF.HKDF_SHA256, AEAD.AES_128_GCM)
SEAL_BYTES = 65 + 16
"""What an envelope adds to its content: a public key, and the tag of the encryption."""
PART_BYTES_MAX = 900_000
"""Contents in one command, which must stay below `COMMAND_BYTES_MAX`."""

INFORMAL = m.Choice("x", (("informal",),))
"""What counts for an envelope that does not open, or has no ballot of this election."""


def voter_key(code: str) -> Ed25519PrivateKey:
    """Returns the key with which a voter signs. `code` is a `codes.normal_code`."""
    seed = hashlib.sha256(f"ballot voter/1\n{code}".encode()).digest()
    return Ed25519PrivateKey.from_private_bytes(seed)


def voter_hash(public: bytes) -> bytes:
    """Returns what the roll has of a voter's public key."""
    return m.credential_hash(public.hex())


def ballot_id(envelope: bytes) -> bytes:
    """Returns a ballot's command id.

    The id is a hash of the envelope, so swapping the envelope would change it.
    """
    return hashlib.sha256(envelope).digest()[: m.COMMAND_ID_BYTES]


def short_number(digest: bytes) -> str:
    """Returns the first 64 bits of a hash, for people to compare: "7f3a-9c21-04be-88d1".

    Of a `ballot_id`, this is the number of the ballot. With fewer digits, somebody could search for
    another envelope with the same number.
    """
    return digest[:8].hex("-", -2)


def combined_number(numbers: Sequence[str]) -> str:
    """Returns one number for the `short_number` of each question, in the order of the paper.

    A question without a ballot has an empty text. A vote with a single question keeps its number.
    People have written these numbers down, so the formula must never change.
    """
    if len(numbers) == 1:
        return numbers[0]
    lines = "".join(f"{line}\n" for line in ("ballot-numbers/1", *numbers))
    return short_number(hashlib.sha256(lines.encode()).digest())


def ballot_text(key: str, replaces: bytes, id: bytes) -> bytes:
    """Returns what a voter signs. So nobody can bring an old choice back later."""
    return f"ballot-vote/1\n{key}\n{replaces.hex()}\n{id.hex()}".encode()


def is_signed(public: bytes, signature: bytes, text: bytes) -> bool:
    """Returns whether this key has signed the text."""
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, text)
    except InvalidSignature, ValueError:
        return False
    return True


def is_cast_by_voter(key: str, event: m.EnvelopeCasted) -> bool:
    """Returns whether the owner of a code has made this ballot. A dishonest writer could not."""
    return (
        event.command_id == ballot_id(event.envelope)
        and event.actor == voter_hash(event.voter).hex()
        and is_signed(
            event.voter, event.signature, ballot_text(key, event.replaces, event.command_id)
        )
    )


def envelope_bytes(contest: m.Contest) -> int:
    """Returns the size of each outer envelope."""
    return len(contest.candidates) + 2 * SEAL_BYTES


def info(step: m.Step, key: str, voter: bytes = b"") -> bytes:
    """Returns the `info` of an envelope. The outer one opens only as the ballot of its voter."""
    return f"ballot-envelope/1\n{step}\n{key}\n{voter.hex()}".encode()


def open_envelopes(
    private: EllipticCurvePrivateKey, envelopes: Iterable[tuple[bytes, bytes]]
) -> list[bytes]:
    """Returns the sorted contents of envelopes with their `info`, without those that do not open.

    The order says nothing about the voters any more.
    """
    contents = []
    for envelope, about in envelopes:
        try:
            contents.append(SUITE.decrypt(envelope, private, info=about))
        except InvalidTag, ValueError:
            continue
    return sorted(contents)


def parts_of(contents: Sequence[bytes]) -> list[tuple[bytes, ...]]:
    """Returns a list in parts that fit into a command. An empty list has one part."""
    size = PART_BYTES_MAX // (max(map(len, contents), default=0) + 5)  # msgpack adds 5 at most
    return [tuple(contents[at : at + size]) for at in range(0, len(contents) or 1, size)]


def part_hash(part: Sequence[bytes]) -> bytes:
    """Returns a hash of a part, 32 bytes."""
    return hashlib.sha256(msgspec.msgpack.encode(part)).digest()


def choice_of(contest: m.Contest, marks: bytes) -> m.Choice:
    """Returns the choice on an opened ballot."""
    ids = [candidate.id for candidate in contest.candidates]
    if len(marks) != len(ids):
        return INFORMAL
    try:
        choice = numbers_to_choice(contest, dict(zip(ids, marks, strict=True)))
    except ValueError:
        return INFORMAL
    return INFORMAL if choice_problem(contest, choice) else choice
