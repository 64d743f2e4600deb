"""The setting that lengthens all fixed timeouts of `ballot`, for a very slow network.

The defaults suit round trips of up to 300 ms. docs/elections/limits.md lists the timeouts.
"""

from __future__ import annotations

import os
from typing import Final

FACTOR_MAX: Final = 10


def timeout_factor() -> float:
    """Returns the value of `BALLOT_TIMEOUT_FACTOR`. Raises ValueError."""
    text = os.environ.get("BALLOT_TIMEOUT_FACTOR") or "1"
    try:
        factor = float(text)
    except ValueError:
        factor = 0.0

    if not 1 <= factor <= FACTOR_MAX:
        raise ValueError(
            f"BALLOT_TIMEOUT_FACTOR is {text!r}; set it to a number from 1 to {FACTOR_MAX}"
        )
    return factor


def scaled(seconds: float) -> float:
    """Returns a timeout that spans the network, multiplied by the setting."""
    try:
        return seconds * timeout_factor()
    except ValueError:  # an import must not fail; each `ballot` command reports the error
        return seconds


REQUEST_SECONDS_MAX: Final = scaled(5.0)
"""How long a node waits for the record store or for another node."""
