"""Signs counts with a community's key, and verifies such signatures.

The signed text is the line `ballot-count/1`, and then one line of JSON: all fields of the count
without `signature`, and `key` and `status` of the election. The JSON is in UTF-8, its names are
sorted, and it has no spaces.

A second signature is for the ballots, the number of voters and the lot. Its text is the line
`ballot-basis/1`, and then the same JSON with one more field, `basis`, without its `signature`. So
it is for this count only, whose `hash` also fixes the candidates and rules. Versions that do not
know it ignore it.

A third signature says whether the log has lost its end in a restore. Its text is the line
`ballot-restores/1`, and then the JSON of the first one with one more field, `restores`: the list of
`Restores.events`.

Old signatures must stay valid for ever, and older versions must accept new ones. So `Count` and
`Basis` get no more fields: what else a community signs needs another signature beside these.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

import otp
from ballot.cluster.versions import LEVEL
from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs
from ballot.election.messages import EVENT_KINDS, Choice, Contest
from ballot.election.state import Status
from ballot.files.export.ballot_lines import ballot_lines
from ballot.files.export.opening_proof import OpeningProof
from ballot.web.base import api_types
from ballot.web.base.api_types import Basis, Community, Count, Name, Restores
from otp.core.system.files import replacing

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

SIGNED_FORMAT = "ballot-count/1"
BASIS_FORMAT = "ballot-basis/1"
RESTORES_FORMAT = "ballot-restores/1"
FINGERPRINT_CHARS = 20
"""80 bits: nobody can find another key with the same fingerprint."""
GROUP_CHARS = 4


class SignedCount(msgspec.Struct, frozen=True):
    """A signed count of the election `key`, the status then, and what was counted.

    The oldest exports have no `basis`. An export has `restores` beside the counts, not in them.
    """

    key: Name
    status: Status
    count: Count
    basis: Basis | UnsetType = UNSET
    restores: Restores | UnsetType = UNSET


class SignedCounts(msgspec.Struct, frozen=True):
    """The file counts.json of an export: a result, and who has signed its hash.

    `counts` has each community by name, or the reason why its count is missing. Secret votes have
    `opening`. It is no file of its own, since earlier versions ignore a new key, but refuse a new
    file. `alone` says that a single server has counted. Nobody signs it, so it proves nothing.
    `restores` is from the site that made the file.
    """

    result: Result
    counts: dict[str, SignedCount | str]
    format: Literal["ballot-counts/1"] = "ballot-counts/1"
    opening: OpeningProof | UnsetType = UNSET
    alone: bool | UnsetType = UNSET
    restores: Restores | UnsetType = UNSET


class KeyProblem(Exception):
    """The community has no key; the message says why."""


class Signer:
    """Signs the counts of a community. Without a key, they stay as they are."""

    def __init__(self, community: str, key: Ed25519PrivateKey | None = None) -> None:
        self._key = key
        public = key.public_key().public_bytes_raw().hex() if key else None
        short = fingerprint(public) if public else None
        self.community = Community(community, public, short, EVENT_KINDS, otp.__version__, LEVEL)

    def sign_text(self, text: bytes) -> bytes:
        """Returns the signature under a text. Raises KeyProblem without a key."""
        if self._key is None:
            raise KeyProblem(f"{self.community.name} has no key")
        return self._key.sign(text)

    def sign(self, made: SignedCount) -> SignedCount:
        """Returns a count with its signatures. Equal counts have equal signatures."""
        if self._key is None or self.community.public_key is None:
            return made
        made = replace(made, count=replace(made.count, public_key=self.community.public_key))
        signature = self._key.sign(count_text(made)).hex()
        signed = replace(made, count=replace(made.count, signature=signature))
        if signed.restores is not UNSET:
            signature = self._key.sign(restores_text(signed, signed.restores)).hex()
            signed = replace(signed, restores=replace(signed.restores, signature=signature))
        if signed.basis is UNSET:
            return signed
        signature = self._key.sign(basis_text(signed)).hex()
        return replace(signed, basis=replace(signed.basis, signature=signature))


def count_text(signed: SignedCount) -> bytes:
    """Returns the bytes of the first signature."""
    fields = _count_fields(signed)
    return f"{SIGNED_FORMAT}\n".encode() + msgspec.json.encode(fields, order="sorted")


def basis_text(signed: SignedCount) -> bytes:
    """Returns the bytes of the second signature."""
    basis = msgspec.to_builtins(signed.basis)
    basis.pop("signature", None)
    fields = {**_count_fields(signed), "basis": basis}
    return f"{BASIS_FORMAT}\n".encode() + msgspec.json.encode(fields, order="sorted")


def restores_text(signed: SignedCount, restores: Restores) -> bytes:
    """Returns the bytes of the third signature."""
    fields = {**_count_fields(signed), "restores": msgspec.to_builtins(restores.events)}
    return f"{RESTORES_FORMAT}\n".encode() + msgspec.json.encode(fields, order="sorted")


def _count_fields(signed: SignedCount) -> dict[str, object]:
    fields = {**msgspec.to_builtins(signed.count), "key": signed.key, "status": signed.status}
    fields.pop("signature", None)
    return fields


def signatures_fit(signed: SignedCount) -> bool:
    """Returns whether the signatures of a count are right for its own public key."""
    count = signed.count
    if not _fits(count, count.signature, count_text(signed)):
        return False
    return signed.basis is UNSET or _fits(count, signed.basis.signature, basis_text(signed))


def restores_fit(signed: SignedCount, restores: Restores) -> bool:
    """Returns whether the key of a count has signed these restores for this very count."""
    return _fits(signed.count, restores.signature, restores_text(signed, restores))


def _fits(count: Count, signature: str | UnsetType, text: bytes) -> bool:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    if not (count.public_key and signature):
        return False
    try:
        public = Ed25519PublicKey.from_public_bytes(bytes.fromhex(count.public_key))
        public.verify(bytes.fromhex(signature), text)
    except ValueError, InvalidSignature:
        return False
    return True


def fingerprint(public_key: str) -> str:
    """Returns a short text for people to compare: "7f3a-9c21-04be-88d1-5a6c".

    Raises ValueError if the key is not in hexadecimal.
    """
    digest = sha256(bytes.fromhex(public_key)).hexdigest()[:FINGERPRINT_CHARS]
    return "-".join(digest[i : i + GROUP_CHARS] for i in range(0, len(digest), GROUP_CHARS))


def load_signer(folder: Path, community: str) -> Signer:
    """Reads the key of a community, and makes it at the first start. Raises KeyProblem."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    file = folder / f"community-{community}.key"  # sites of `ballot cluster` share the folder
    try:
        if not file.exists():
            _make_key(file)
        key = load_pem_private_key(file.read_bytes(), password=None)
    except OSError as error:
        raise KeyProblem(f"{file}: {error.strerror}") from None
    except ValueError, TypeError:
        key = None
    if not isinstance(key, Ed25519PrivateKey):
        raise KeyProblem(
            f"{file} is damaged; restore it from a backup, or delete it to create a new key"
        )
    return Signer(community, key)


def _make_key(file: Path) -> None:
    """Writes a new key. The file is complete as soon as it has its name, and never replaced."""
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    text = Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    # If another start was faster, its key is the right one.
    with suppress(FileExistsError), replacing(file, exclusive=True, replace=False) as new:
        new.write(text)


def hash_of(result: Result, salt: bytes = b"") -> str:
    """Returns the hash of a result as canonical JSON. Equal results have equal hashes.

    `salt` is `CountInputs.salt`.
    """
    return sha256(msgspec.json.encode(result, order="sorted") + salt).hexdigest()


def basis_of(
    contest: Contest,
    ballots: Mapping[Choice, int],
    inputs: CountInputs,
    voters: bytes | None = None,
) -> api_types.Basis:
    """Returns what communities sign beside the result. The order of `ballots` does not matter.

    `voters` is the file `voters.jsonl` of a secret vote.
    """
    lines = msgspec.json.Encoder().encode_lines(ballot_lines(contest, ballots))
    who = UNSET if voters is None else sha256(voters).hexdigest()
    return api_types.Basis(
        sha256(lines + inputs.salt).hexdigest(), inputs.eligible, inputs.lot, voters=who
    )
