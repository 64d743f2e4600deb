"""Reads the forms that browsers send."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import parse_qs

from litestar import Request
from litestar.exceptions import ClientException

from ballot.office.ballot_size import BALLOT_FIELDS_MAX

Form = Mapping[str, Sequence[str]]

FIELDS_MAX = BALLOT_FIELDS_MAX
"""Fields of one form. No other form has as many as the largest ballot."""


async def form_data(request: Request[Any, Any, Any], what: str = "form") -> dict[str, list[str]]:
    """Returns the fields of a form. Raises ClientException."""
    try:
        body = (await request.body()).decode()
        return parse_qs(body, keep_blank_values=True, max_num_fields=FIELDS_MAX)
    except ValueError:
        raise ClientException(f"This is no {what} of this page.") from None


def field(form: Form, name: str) -> str:
    """Returns the text of a field, without spaces around it."""
    return "".join(form.get(name, ())[:1]).strip()
