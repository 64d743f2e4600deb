"""Who may do what: officers run elections, and voters cast ballots.

An officer has a token, which is in a file that only the user of the cluster can read. A voter has a
credential: the roll of the election lists the hashes of all credentials.
"""

from __future__ import annotations

import hmac
import secrets
from hashlib import sha256
from pathlib import Path

from otp.core.system.files import write_file

TOKEN_NAME = "officer.token"
TOKEN_BYTES = 24


def create_token(folder: Path) -> str:
    """Creates the officers' token of a cluster in this folder, and returns it.

    It is on the disk then. Raises OSError, and FileExistsError if there is one.
    """
    token = secrets.token_urlsafe(TOKEN_BYTES)
    write_file(folder / TOKEN_NAME, token, replace=False)
    return token


def read_token(file: Path) -> str:
    """Returns the officers' token of a cluster. Raises OSError."""
    return file.read_text().strip()


class Officers:
    """Authenticates officers by their tokens."""

    def __init__(self, token: str) -> None:
        self._digest = sha256(token.encode()).digest()

    def include(self, token: str) -> bool:
        """Returns whether a token is that of an officer. Takes the same time for all tokens."""
        return hmac.compare_digest(sha256(token.encode()).digest(), self._digest)


REFUSAL = "this command requires the officer token"
