"""Recognises the voter files of Helios and Belenios, which have fixed columns and no headings."""

import re
from collections.abc import Sequence
from typing import NamedTuple

_ADDRESS = re.compile(r"[^\s,;:|<>()\[\]\"@]+@[^\s,;:|<>()\[\]\"@]+")
_LOGIN = re.compile(r"[\w.+-]*")
_WEIGHT = re.compile(r"0|[1-9][0-9]{0,8}|")
"""A phone number is longer, or starts with a zero."""


class Voter(NamedTuple):
    """A line of a voter file. Its fields become headings. Without weights, `weight` is ""."""

    email: str
    name: str
    weight: str = ""


def helios_voter(row: Sequence[str]) -> Voter | None:
    """Returns the voter of a line such as `password,ann,a@x.org,Ann Lee`, or None."""
    kind, id, email, *names = [*row, "", ""]
    name = " ".join(filter(None, names))
    if kind != "password" or not _ADDRESS.fullmatch(email) or "@" in (name or id):
        return None
    return Voter(email, name or id)


def older_helios_voters(rows: Sequence[Sequence[str]]) -> list[Voter] | None:
    """Returns the voters if all lines are such as `ann,a@x.org,Ann Lee`, or None.

    A single line, or one that starts with a name, can also list a second person without an address.
    """
    voters = []
    for row in rows:
        id, email, name, *more = [*row, "", ""]
        is_login = _LOGIN.fullmatch(id) and (id.islower() or any(map(str.isdigit, id)))
        if not (is_login and _ADDRESS.fullmatch(email) and name) or "@" in name or any(more):
            return None
        voters.append(Voter(email, name))
    return voters if len(voters) > 1 else None


def belenios_voters(rows: Sequence[Sequence[str]]) -> list[Voter] | None:
    """Returns the voters if all lines are such as `a@x.org,ann,3`, or None.

    Login and weight are optional, but some line must have a weight. No two logins are equal, and
    not all are capitalised: in `a@x.org,Flat,3`, the number is part of the name.
    """
    voters = []
    for row in rows:
        email, login, weight, *more = [*row, "", ""]
        login = "" if login == email else login
        is_valid = _ADDRESS.fullmatch(email) and _LOGIN.fullmatch(login)
        if not (is_valid and _WEIGHT.fullmatch(weight)) or any(more):
            return None
        voters.append(Voter(email, login, weight))
    logins = {(voter.name or voter.email).casefold() for voter in voters}
    if len(logins) < len(voters) or not any(voter.weight for voter in voters):
        return None
    if all(voter.name.istitle() for voter in voters):
        return None
    return [voter._replace(weight=voter.weight or "1") for voter in voters]
