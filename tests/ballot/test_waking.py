"""A sleeper does not wake while most of its copies may still be refilled."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import pytest
from msgspec.structs import replace

from ballot.waking import may_wake
from tests.otp.replication.copies import KEY, RECORD, C

Reply = tuple[bool | None, Exception | None]
YES, NO, OFF, SILENCE = (True, None), (False, None), (None, None), (None, TimeoutError())
MEMBERS: dict[str, list[Reply]] = {  # the replies of its manager and its journal
    "copy": [YES],
    "away": [SILENCE],
    "refills": [NO, YES],
    "slow": [NO, SILENCE],
    "lost": [NO, NO],
    "off": [NO, OFF],
}


class Server:
    """Keeps the callbacks of its requests."""

    def __init__(self) -> None:
        self.asked: dict[str, Callable[..., None]] = {}

    def send_request(
        self, to: str, request: object, then: Callable[..., None], timeout: float
    ) -> None:
        self.asked[to] = then


@pytest.mark.parametrize(
    ("members", "needed", "wakes"),
    [
        ("copy copy copy copy copy", 3, True),
        ("refills away copy copy copy", 5, True),
        ("refills refills refills copy copy", 5, False),
        ("copy copy lost lost away", 5, False),
        ("copy copy lost lost slow", 5, False),
        ("copy lost off lost copy", 4, True),
    ],
)
def test_it_waits_for_most_copies_unless_they_are_lost(
    members: str, needed: int, wakes: bool
) -> None:
    server, decisions = Server(), list[bool]()
    may_wake(cast(Any, server), KEY, replace(RECORD, asleep=C), decisions.append)
    for count, (node, kind) in enumerate(zip(RECORD.members, members.split(), strict=True), 1):
        for process, reply in zip(("manager", "journal"), MEMBERS[kind], strict=False):
            server.asked.pop(f"{process}@{node}")(*reply)
        assert decisions == [wakes] * (count >= needed)
    assert server.asked == {}
