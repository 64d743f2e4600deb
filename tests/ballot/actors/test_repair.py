"""What a copy does, and what it logs, when its background check finds a damaged entry."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from ballot.actors import repair
from ballot.requests import JournalPart
from otp.copies.copy_requests import COPY_FILE
from otp.copies.store import Store
from otp.copies.store_format import position_key
from otp.replication.messages import START
from tests.otp.copies.test_store import KEY, grow

CONTENT = (b"second", b"sekond")
POSITION = (position_key(2) + b"\x97", position_key(1) + b"\x97")  # an entry begins with 0x97


@pytest.mark.parametrize(
    ("damage", "journal_length", "outcome", "is_repaired"),
    [
        (CONTENT, 3, "it was repaired from the journal", True),
        (CONTENT, 1, "the journal does not have it", False),
        (POSITION, 3, "it cannot be repaired in place", False),
    ],
)
def test_the_log_says_what_became_of_a_damaged_entry(
    tmp_path, monkeypatch, damage, journal_length, outcome, is_repaired
):
    with closing(Store(tmp_path, key=KEY)) as store:
        entries = grow(store, [b"first"], [b"second"], [b"third"])
    file = tmp_path / COPY_FILE
    file.write_bytes(file.read_bytes().replace(*damage))
    journal = JournalPart(START, tuple(entries[:journal_length]), end=True)
    monkeypatch.setattr(repair, "CHECK_SECONDS", 0)
    lines = []

    with closing(Store(tmp_path, key=KEY)) as store:
        server = SimpleNamespace(
            key=KEY,
            store=store,
            log=lines.append,
            log_check=SimpleNamespace(find_damage=lambda: 2, skip=lambda position: None),
            send_request=lambda to, request, then: then(journal, None),
        )
        repair.JournalRepair(server).follow()

        assert lines == [f"entry 2 was damaged, and {outcome}; check the hardware"]
        assert (store.if_intact(2) == entries[1]) == is_repaired
