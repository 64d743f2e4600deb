"""Fetches a response from another community's site, within limits."""

from __future__ import annotations

from functools import cache
from typing import Final

from ballot.installation import CallAddress
from ballot.timeouts import scaled
from otp.core.network.client_tls import client_context

ANSWER_SECONDS_MAX: Final = scaled(5.0)
ANSWER_BYTES_MAX: Final = 4 << 20
HEAD_BYTES_MAX: Final = 64 << 10
"""What is read of a larger answer."""

_authorities = cache(client_context)
"""Those of this machine, not those that httpx brings."""


async def fetch(site: CallAddress, path: str = "") -> tuple[int, bytes, bool]:
    """Returns the status and the body of an answer, and whether the body is complete.

    Of a large one, it reads only the beginning. It follows no redirects, uses no proxy, and unpacks
    nothing. The caller limits the time. Raises OSError, also if the answer is not HTTP.
    """
    import httpx  # most processes ask no site

    url = site.rstrip("/") + path
    verify = not url.startswith("http://") and _authorities()  # loading them takes time and memory
    try:
        async with (
            httpx.AsyncClient(verify=verify, trust_env=False, timeout=None) as client,
            client.stream("GET", url, headers={"accept-encoding": "identity"}) as answer,
        ):
            is_large = int(answer.headers.get("content-length", 0)) > ANSWER_BYTES_MAX
            most, body = HEAD_BYTES_MAX if is_large else ANSWER_BYTES_MAX, bytearray()
            async for part in answer.aiter_raw():
                body += part
                if len(body) > most:
                    break
            return answer.status_code, bytes(body), len(body) <= most
    except (httpx.HTTPError, httpx.InvalidURL) as error:
        raise OSError(f"{url}: {error}") from error
