"""Pages warn beside a result, and not only in its history."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from ballot.election.history import RECOVERED, RESTORED, Change
from ballot.election.rules import TIME_MAX
from ballot.report.history import history_lines
from ballot.report.minutes import minutes
from ballot.web.base.cluster_reader import ClusterReader
from tests.ballot.samples import AT
from tests.ballot.web.odd_site import CLOSED, odd_site

RESTORE = Change(1, "a", AT, RESTORED, backup_at=AT)
CLOSE = Change(2, "b", AT, "election_closed", ("schedule",))
LATER = TIME_MAX - 1


@pytest.mark.parametrize(
    ("changes", "closes", "warning"),
    [
        ([RESTORE, CLOSE], AT, "restored from its backup"),
        pytest.param([replace(RESTORE, kind=RECOVERED), CLOSE], AT, "lost", marks=pytest.mark.long),
        pytest.param([CLOSE], LATER, "too early", marks=pytest.mark.long),
        pytest.param([CLOSE], AT, "", marks=pytest.mark.long),
        pytest.param([replace(CLOSE, after_box=True)], LATER, "", marks=pytest.mark.long),
    ],
)
def test_a_warning_stands_below_the_headline(tmp_path, changes, closes, warning):
    async def history(reader, key):
        known = reader.known(key)
        known.stats = replace(known.stats, closes=closes, closed_at=AT)
        return changes

    with odd_site(tmp_path) as client, pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterReader, "history", history)
        for path in (f"/elections/{CLOSED}", f"/elections/{CLOSED}/frame"):
            below = client.get(path).text.partition("</h1>")[2].partition("</p>")[0]
            assert warning in below
            assert ('class="problem"' in below) == bool(warning)


def test_the_minutes_begin_with_a_restore():
    page = minutes("Roof", [], history_lines([RESTORE], "UTC"))
    assert "restored from its backup" in page.partition("<section")[0]
