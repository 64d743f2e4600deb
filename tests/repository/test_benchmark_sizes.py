"""The benchmark of recovery against size: its generated logs, its lines and its plot."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import pytest

from benchmarks import report
from benchmarks.manual import pages, picture
from benchmarks.sizes import __main__ as sizes
from benchmarks.sizes import shards, used_logs, used_redis
from benchmarks.support import redis
from otp.durable.rows import decode_row
from otp.replication.messages import events_of
from tests.support import etcd


def contents(folder: Path) -> dict[str, int]:
    """The amounts that decide how long a log takes to read."""
    with used_logs.open_log(folder) as log:
        entries = list(log.scan())
    rows = [row for entry in entries for row in events_of(entry)]
    kinds = Counter(type(decode_row(row)).__name__ for row in rows)
    amounts = {"entries": len(entries), "bytes": sum(map(len, rows)), "rows": len(rows)}
    return amounts | {"states": kinds["State"], "sessions": kinds["Session"]}


@pytest.mark.long
def test_a_generated_log_is_like_a_real_one_just_before_its_trim(otp_disk_path) -> None:
    generated, real = otp_disk_path / "generated", otp_disk_path / "real"
    keys = used_logs.keys_of_shard(used_logs.new_keys(40))

    shards.use(real, keys, shards.build(generated, keys))

    assert contents(generated) == pytest.approx(contents(real), rel=0.05)
    for folder in (generated, real):
        shards.use(folder, keys, used_logs.CHANGES_LEFT + 10)
        assert contents(folder)["entries"] < used_logs.CHANGES_LEFT


@pytest.mark.long
@pytest.mark.skipif(not (etcd.installed() and redis.installed()), reason="needs etcd and Redis")
def test_all_lines_of_the_plot_are_measured(monkeypatch) -> None:
    monkeypatch.setattr(sizes, "SIZES_QUICK", (40,))
    monkeypatch.setattr(sizes, "KILLS", 1)
    monkeypatch.setattr(used_redis, "REWRITE_BYTES_MIN", 1)

    figures, rows = sizes.measure_plot(quick=True)

    assert [*figures["recovery_seconds"]] == [*pages.times_by_size()]
    assert [row.figure > 0 for row in rows] == [True] * 4


def test_missing_peers_are_named(monkeypatch) -> None:
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr(report, "_missing", missing := [])
    monkeypatch.setattr(sizes, "SIZES_QUICK", (40,))
    monkeypatch.setattr(shards, "one_copy_s", lambda *_: 1)
    monkeypatch.setattr(sizes, "election_s", lambda *_: [1])

    assert len(sizes.measure_plot(quick=True)[1]) == 2
    assert missing == ["etcd", "Redis"]


def test_both_axes_are_logarithmic() -> None:
    drawn = picture.draw_sizes({"linear": {10: 1, 100: 10, 1_000: 100}})

    for axis in ("cx", "cy"):
        first, second, third = map(int, re.findall(rf'{axis}="(\d+)"', drawn))
        assert (third - second) / (second - first) == pytest.approx(1, abs=0.02)


def test_the_plot_shows_the_times_of_the_page() -> None:
    drawn = pages.SIZES_PICTURE.read_text(encoding="utf-8")
    assert drawn == picture.draw_sizes(pages.times_by_size())
