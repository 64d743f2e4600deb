"""Manages the sign-in sessions of officers.

A browser has a random cookie, and the store only its hash. Commands need the officer's own token,
so the store has this, too: encrypted with a key that only the cookie gives. Reading the store is
not enough to act as an officer, and a stolen cookie is worthless after the officer has signed out.
"""

from __future__ import annotations

import os
import secrets
from hashlib import blake2b

from ballot.election.messages import credential_hash
from ballot.office.clock import DAY_MS
from ballot.office.database import OfficerSession, OfficeStore

SESSION_MS = 30 * DAY_MS
COOKIE_BYTES = 32
COOKIE_CHARS_MAX = 200
NONCE_BYTES = 12


def begin(store: OfficeStore, token: str, now: int) -> str:
    """Signs an officer in. Returns the cookie."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    cookie, nonce = secrets.token_urlsafe(COOKIE_BYTES), os.urandom(NONCE_BYTES)
    locked = nonce + AESGCM(_derived(cookie, b"token")).encrypt(nonce, token.encode(), None)
    id, officer = _derived(cookie, b"id"), credential_hash(token)
    store.save_session(OfficerSession(id, officer, locked, now + SESSION_MS))
    return cookie


def token_of(store: OfficeStore, cookie: str, now: int) -> str | None:
    """Returns the token of the officer who is signed in with this cookie, or None."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    if not cookie or len(cookie) > COOKIE_CHARS_MAX:
        return None
    session = store.session(_derived(cookie, b"id"))
    if session is None or session.until <= now:
        return None
    nonce, locked = session.token[:NONCE_BYTES], session.token[NONCE_BYTES:]
    return AESGCM(_derived(cookie, b"token")).decrypt(nonce, locked, None).decode()


def end(store: OfficeStore, cookie: str) -> None:
    """Signs an officer out, which invalidates the cookie and every copy of it."""
    if cookie:
        store.end_session(_derived(cookie, b"id"))


def _derived(cookie: str, purpose: bytes) -> bytes:
    return blake2b(cookie.encode(), digest_size=32, person=purpose).digest()
