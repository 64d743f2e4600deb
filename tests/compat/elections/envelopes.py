"""Casts secret ballots as the script of the ballot page does, with `cryptography` alone.

It does not use `tests.ballot.secret`, which would follow a change in today's code. The texts are
those of dcb899b7, and must stay: stored envelopes and signatures were made with them.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from tests.compat.elections.pages import Browser, Page, code_of, path_of

SUITE = Suite(KEM.P256, KDF.HKDF_SHA256, AEAD.AES_128_GCM)
Question = Mapping[str, Any]
"""`number`, `key`, the `ids` of the candidates, and the public keys `outer` and `inner`."""


def questions(site: str, key: str) -> list[Question]:
    """What the ballot page gives its script. Only for making an archive, which then has it."""
    page = Browser(site).wait_for(f"/vote/{key}", "check")
    given = json.loads(page.elements["needs"]["data-questions"])
    return [
        {name: each[name] for name in ("number", "key", "ids", "outer", "inner")} for each in given
    ]


def _private(link: str) -> Ed25519PrivateKey:
    text = f"ballot voter/1\n{code_of(link).replace('-', '')}"
    return Ed25519PrivateKey.from_private_bytes(hashlib.sha256(text.encode()).digest())


def voter(link: str) -> str:
    """The public key of a member. Sites and writers get it instead of the code."""
    return _private(link).public_key().public_bytes_raw().hex()


def _sealed(content: bytes, question: Question, step: str, owner: str = "") -> bytes:
    public = EllipticCurvePublicKey.from_encoded_point(SECP256R1(), bytes.fromhex(question[step]))
    return SUITE.encrypt(
        content, public, info=f"ballot-envelope/1\n{step}\n{question['key']}\n{owner}".encode()
    )


def vote_secretly(
    site: str, link: str, asked: Sequence[Question], marks: Sequence[Mapping[str, int]]
) -> Page:
    """`marks` has each question's ranks, scores or 1s by candidate. Returns the last page."""
    browser, fields = Browser(site), {}
    page = browser.press(
        browser.wait_for(path_of(link), "check"), "check", code=[], voter=voter(link)
    )
    hidden = dict(page.form("cast").fields)
    for question, chosen in zip(asked, marks, strict=True):
        assert {*chosen} <= {*question["ids"]}, (chosen, question["ids"])
        number, ballot = question["number"], bytes(chosen.get(id, 0) for id in question["ids"])
        envelope = _sealed(_sealed(ballot, question, "inner"), question, "outer", voter(link))
        id = hashlib.sha256(envelope).digest()[:16].hex()
        text = f"ballot-vote/1\n{question['key']}\n{hidden[f'replaces{number}']}\n{id}"
        fields |= {
            f"id{number}": id,
            f"envelope{number}": envelope.hex(),
            f"signature{number}": _private(link).sign(text.encode()).hex(),
        }
    return browser.press(page, "cast", **fields)
