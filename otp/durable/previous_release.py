"""What a durable child of 0.9.0 needs. Delete it together with `otp.core.previous_release`.

It sends no `hold` in a `DataStatus` or in its health, so their readers fall back on the state.
"""

from __future__ import annotations

from otp.core.messages import Request
from otp.durable.fit_record import CHECKING

CHECKING_WITH_PROTECT = f"{CHECKING}, since it has `protect`"
"""Its fronts search a refusal for this text. Later ones search for `CHECKING`."""


class ReadsReceipts(Request[bool], frozen=True, tag="otp.ReadsReceipts"):
    """Its writers merge ids into receipts only if all other copies answer this with True."""
