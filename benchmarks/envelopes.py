"""The CPU time of secret ballots, in one process.

- opening: a community opens all outer envelopes of a vote, after its audit of the log. The floor
  is one decryption and one signature check for each ballot, and nothing else.
- casting: the rules take a ballot. The floor is the same vote with `secrecy="named"`, and one
  signature check.

All measurements of a row alternate.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from functools import partial
from time import process_time
from typing import Any, Final, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from msgspec import UNSET

from ballot.client import new_id
from ballot.election.audit import Auditor
from ballot.election.codes import code_hashes, new_code, normal_code
from ballot.election.envelopes import SUITE, ballot_id, ballot_text, info, voter_key
from ballot.election.messages import (
    AddVoters,
    AskForKey,
    Ballot,
    Candidate,
    CastBallot,
    CastEnvelope,
    Choice,
    CloseElection,
    Command,
    ConfirmKey,
    Contest,
    CreateElection,
    Definition,
    EnvelopeCasted,
    Event,
    Holder,
    KeyAsked,
    KeyConfirmed,
    KeyMade,
    MakeKey,
    Officer,
    OpenElection,
    Paper,
    Refused,
    Rules,
    Secrecy,
    Step,
    payload_hash,
    roll_hash,
)
from ballot.election.opening import BallotBox, contents_of, signed_text
from ballot.election.rules import decide, evolve
from ballot.election.state import Election
from benchmarks.report import Results, at_most_times, percentile, repeats, run

KEY: Final = "lake/1"
CANDIDATES: Final = ("a", "b", "c")
VOTERS, VOTERS_QUICK = 10_000, 1_000
PAIRS, PAIRS_QUICK = 5, 3


class Signed(NamedTuple):
    """What a signature check needs."""

    key: bytes
    signature: bytes
    text: bytes


def started(codes: Sequence[str], secrecy: Secrecy) -> list[Event]:
    """Returns the log of a vote that has just opened."""
    signers = {name: Ed25519PrivateKey.generate() for name in ("CA", "MI", "NY", "TX")}
    holders = tuple(Holder(n, key.public_key().public_bytes_raw()) for n, key in signers.items())
    hashes, candidates = code_hashes(codes, secrecy), (Candidate(id, id) for id in CANDIDATES)
    definition = Definition(
        *("A", Contest("q", "irv", tuple(candidates), Rules(overvote="skip")), secrecy, "codes"),
        paper=Paper(KEY, (KEY,), len(hashes), roll_hash(hashes)),
        officers=(Officer("Ann", new_id()),),
        holders=holders if secrecy == "secret" else UNSET,
    )
    commands: list[Command] = [
        CreateElection(**sent_by("Ann"), definition=definition),
        AddVoters(**sent_by("Ann"), credentials=hashes),
    ]

    def signed(name: str, kind: str, step: Step, **fields: bytes) -> dict[str, Any]:
        signature = signers[name].sign(signed_text(KEY, kind, step, *fields.values()))
        return {**sent_by(name), "step": step, **fields, "signature": signature}

    pairs: list[tuple[Step, str, str]] = [("outer", "CA", "MI"), ("inner", "NY", "TX")]
    for step, first, second in pairs if secrecy == "secret" else ():
        commands += [
            AskForKey(**signed(second, KeyAsked.kind, step, letter=b"x")),
            MakeKey(**signed(first, KeyMade.kind, step, public=b"x", private=b"x")),
            ConfirmKey(**signed(second, KeyConfirmed.kind, step, public=b"x")),
        ]
    return carried_out([], [*commands, OpenElection(**sent_by("Ann"))])


def sent_by(actor: str) -> dict[str, Any]:
    """Returns the common fields of a command whose sender has seen all changes."""
    return {"command_id": new_id(), "key": KEY, "actor": actor, "seen": sys.maxsize}


def carried_out(log: Sequence[Event], commands: Sequence[Command]) -> list[Event]:
    """Lets the rules decide on commands after a log. Returns their events."""
    state, events = Election(), []
    for event in log:
        evolve(state, event)
    for command in commands:
        digest = payload_hash(command)
        assert isinstance(digest, bytes)
        outcome = decide(state, command, 1, digest)
        assert not isinstance(outcome, Refused), outcome
        evolve(state, outcome[0])
        events += outcome
    return events


def check(signatures: Sequence[Signed]) -> None:
    """Checks signatures, and does nothing else."""
    for key, signature, text in signatures:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, text)


def alternate(pairs: int, *ways: Callable[[], object]) -> list[float]:
    """Returns the median CPU time of each way, in seconds."""
    times: list[list[float]] = [[] for _ in ways]
    for _ in range(pairs):
        for way, column in zip(ways, times, strict=True):
            before = process_time()
            way()
            column.append(process_time() - before)
    return [percentile(column, 0.5) for column in times]


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    voters, pairs = (VOTERS_QUICK, repeats(PAIRS_QUICK)) if quick else (VOTERS, PAIRS)
    private = generate_private_key(SECP256R1())
    codes = [new_code(os.urandom(10)) for _ in range(voters)]
    named: list[CastBallot] = []
    secret: list[CastEnvelope] = []
    envelopes: list[tuple[bytes, bytes]] = []
    signatures: list[Signed] = []
    for code in codes:
        ballot = Ballot(code, Choice("r", (("a",), ("b",))))
        named.append(CastBallot(command_id=new_id(), key=KEY, actor="voter", ballot=ballot))
        voter = voter_key(normal_code(code) or "")
        public = voter.public_key().public_bytes_raw()
        inner = SUITE.encrypt(bytes([1, 2, 0]), private.public_key(), info=info("inner", KEY))
        about = info("outer", KEY, public)
        envelopes.append((SUITE.encrypt(inner, private.public_key(), info=about), about))
        id = ballot_id(envelopes[-1][0])
        signatures.append(Signed(public, voter.sign(text := ballot_text(KEY, b"", id)), text))
        secret.append(
            CastEnvelope(
                command_id=id,
                key=KEY,
                actor="voter",
                envelope=envelopes[-1][0],
                voter=public,
                signature=signatures[-1].signature,
            )
        )
    logs = started(codes, "named"), started(codes, "secret")
    cast = carried_out(logs[1], secret)
    assert all(isinstance(event, EnvelopeCasted) for event in cast)
    log = [*logs[1], *cast]
    log += carried_out(log, [CloseElection(**sent_by("Ann"))])

    def open_all() -> None:
        audit, box = Auditor(KEY), BallotBox(KEY)
        for event in log:
            audit.add(event)
            box.add(event)
        assert len(contents_of("outer", private, box.envelopes("outer")[0])) == voters

    def decrypt_and_check() -> None:
        for envelope, about in envelopes:
            SUITE.decrypt(envelope, private, info=about)
        check(signatures)

    opening, bare = alternate(pairs, open_all, decrypt_and_check)
    by_name, by_envelope, checks = alternate(
        pairs,
        partial(carried_out, logs[0], named),
        partial(carried_out, logs[1], secret),
        partial(check, signatures),
    )
    each = 1e6 / voters
    figures = {
        "voters": voters,
        "opening_s": opening,
        "opening_floor_s": bare,
        "cast_secret_us": by_envelope * each,
        "cast_named_us": by_name * each,
        "signature_check_us": checks * each,
    }
    floor = (by_name + checks) * each
    return figures, [
        at_most_times(f"envelopes: open those of {voters:,} ballots", "s", opening, bare, 1.5),
        at_most_times("envelopes: the rules take a ballot", "µs", by_envelope * each, floor, 1.3),
    ]


if __name__ == "__main__":
    run("envelopes", __doc__, measure)
