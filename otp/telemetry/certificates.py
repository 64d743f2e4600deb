"""Decides when a certificate needs attention, for `otp status` and for `ballot`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from otp.core.requests import Certificates, Validity
from otp.core.text import utc_minute

WARNING_SHARE = 1 / 3
WARNING_SECONDS_MAX = 30 * 86_400.0
"""A certificate is a warning in this last share of its life, but at most so long before its end."""


def expiry_text(what: str, ends: float, now: float) -> str:
    """Asks for the renewal of a certificate. Both times are in seconds since 1970."""
    if ends <= now:
        return f"{what} expired on {utc_minute(ends)}: renew it now"
    return f"{what} expires on {utc_minute(ends)}: renew it before then"


def _warns_from(validity: Validity) -> float:
    return validity.ends - min(
        (validity.ends - validity.begins) * WARNING_SHARE, WARNING_SECONDS_MAX
    )


def certificate_problems(certificates: Certificates, now: float) -> Iterator[tuple[float, str]]:
    """Yields the start time and the text of each warning."""
    for depth, validity in enumerate(certificates.chain):
        if (since := _warns_from(validity)) <= now:
            what = "the certificate authority" if depth else "the node's certificate"
            command = "otp certs --renew-authority" if depth else "otp certs --renew"
            yield since, f"{expiry_text(what, validity.ends, now)}, for example with `{command}`"
    if problem := certificates.problem:
        effect = "the node keeps its earlier certificate, and could not start again"
        yield 0.0, f"{problem}; until you fix the files, {effect}"
    if peers := ", ".join(certificates.expired_peers):
        yield 0.0, f"cannot connect to {peers}: a certificate has expired; run `otp status` there"


def expiry_times(certificates: Certificates) -> dict[str, float]:
    """Returns when the node's certificate expires, and the first of its authorities."""
    if not certificates.chain:
        return {}
    own, *authorities = (one.ends for one in certificates.chain)
    return {"node": own, "authority": min(authorities, default=own)}
