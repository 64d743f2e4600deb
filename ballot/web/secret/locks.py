"""Locks the key of a secret vote, so that only an officer's link opens it.

The token in a link gives a key pair. The site saves the public half, and can then lock new keys
without the officer. Stored locks must open for ever, so nothing here may change.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

_SUITE: Final = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_128_GCM)


def link_key(token: str) -> bytes:
    """Returns the public key of an officer's link."""
    return _private_key(token).public_key().public_bytes_raw()


def locked(key: bytes, election: str, public: bytes) -> bytes:
    """Returns an election's key, encrypted for the link with this public key."""
    return _SUITE.encrypt(key, X25519PublicKey.from_public_bytes(public), info=_about(election))


def unlocked(lock: bytes, election: str, token: str) -> bytes | None:
    """Returns the key in a lock, or None if the lock is damaged or is not for this link."""
    try:
        return _SUITE.decrypt(lock, _private_key(token), info=_about(election))
    except InvalidTag, ValueError:
        return None


def _private_key(token: str) -> X25519PrivateKey:
    # The prefix sets it apart from the token's hash, which the folder and the logs contain.
    seed = sha256(f"ballot officer/1\n{token}".encode()).digest()
    return X25519PrivateKey.from_private_bytes(seed)


def _about(election: str) -> bytes:
    return f"ballot-lock/1\n{election}".encode()
