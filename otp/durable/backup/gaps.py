"""Finds out what a backup would lack, so that it never takes the place of a whole one."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Literal, NamedTuple

from otp.core.errors import NotRunning, OtpError
from otp.core.tree import FRONT
from otp.durable.backup import live
from otp.durable.missing.messages import GetDataStatus, no_data

MISSING_DATA = "missing_data"
"""Begins the comment of an incomplete backup. A restore of any version then warns."""


class Gap(NamedTuple):
    """Why a backup lacks a child, or may lack its data. Only an `unchecked` child is saved."""

    kind: Literal["absent", "missing_data", "unchecked"]
    text: str


def absent(child: str) -> Gap:
    return Gap(
        "absent",
        f"{child} has durable data, but is not running; start it, restart the node if its group "
        "has exited, or remove it from the tree",
    )


def gaps_in(call: live.Call, children: Collection[str]) -> dict[str, Gap]:
    """Returns the gaps of running children. Raises OtpError."""
    found = {}
    for child in children:
        try:
            if gap := _gap_in(call, child):
                found[child] = gap
        except NotRunning:
            raise
        except OtpError as error:
            found[child] = Gap("absent", str(error))
    return found


def _gap_in(call: live.Call, child: str) -> Gap | None:
    gap = None
    status = live.with_attempts(lambda: call(f"{child}/{FRONT}", GetDataStatus()))
    if status.state != "present":
        return Gap("missing_data", f"{child}: {no_data(child, status.hold or status.state)}")
    if not status.id:  # a new front says "present" until it hears from `records`
        gap = _unchecked(child)
    live.with_attempts(lambda: live.answering_shards(call, [child]))
    return gap


def _unchecked(child: str) -> Gap:
    text = f"could not check whether the data of {child} is missing; see `otp status`"
    return Gap("unchecked", text)


def comment_for(gaps: Mapping[str, Gap]) -> bytes:
    return "".join(f"{MISSING_DATA} 0 {child}\n" for child in gaps).encode()


def incomplete_name(path: str) -> str:
    """Each incomplete backup replaces the last, so a job that keeps failing fills no disk."""
    file = Path(path)
    return str(file.with_stem(f"{file.stem}.incomplete"))
