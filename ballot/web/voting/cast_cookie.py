"""Keeps a browser without scripts from showing choices again after they were cast.

Such a browser has the choices in its history: it restores the fields of a form, and offers to send
an old form again. No page can erase that. So casting sets a cookie with a random value, and each
form repeats the value from the time when it was shown. The site ignores the marks of a form from
before the last ballot, and turns off restoring. A new cookie also makes browsers drop the pages
that they keep for the back button.

The script clears the choices by itself, and leaves out the field, so it never gets the cookie.
"""

from __future__ import annotations

import secrets

from litestar import Response

from ballot.web.base.forms import Form
from ballot.web.voting.ballot_form import first

COOKIE, FIELD = "ballot-cast", "after"


def is_outdated(form: Form, cookie: str) -> bool:
    """Returns whether this browser has cast a ballot since it showed a form."""
    return bool(cookie) and FIELD in form and first(form, FIELD) != cookie


def new_value() -> str:
    """Returns a value that says nothing about the member or the ballot."""
    return secrets.token_hex(8)


def set_cookie(page: Response[str], key: str, value: str) -> None:
    """Sets the cookie for the pages of one vote, until the browser is closed."""
    page.set_cookie(COOKIE, value, path=f"/vote/{key}", httponly=True, samesite="lax")
