"""The settings that we give for etcd suffice for the largest cluster that the manual allows."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest

from otp.cluster.board import Board, Member, Run
from otp.cluster.jobs import EARLIER_RUNS_MAX
from otp.cluster.report import LINE_CHARS_MAX, LINES_MAX
from otp.cluster.rule import RUNS_MAX
from otp.cluster.turns import RENEW
from otp.core.views.cluster import ACTIVE, NodeReport
from otp.core.views.jobs import JobRecord, RunRecord
from otp.jobs.history import REASON_CHARS_MAX
from otp.spec.tree import ClusterOptions

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs/otp/several-machines.md"
NODES = 10
NAME_CHARS = 18

# These are etcd's.
QUOTA_BYTES = 2 * 1024**3
REQUEST_BYTES_MAX = 1.5 * 1024**2
PERIODS_KEPT = 2.1
"""Once in each period, it drops what is older than a period. It looks ten times in each."""
ENTRIES_AFTER_SNAPSHOT = 5_000
HEAP_FACTOR = 2
"""Go collects garbage when its heap has doubled."""


def record_bytes(job_count: int) -> int:
    """The size of the board if all jobs fail, and each node reports as much as it may."""
    jobs = [f"{number:0{NAME_CHARS}}" for number in range(job_count)]
    nodes = [f"machine-{number}" for number in range(NODES)]
    sessions = [f"{number:024}" for number in range(NODES)]
    lines = ("x" * LINE_CHARS_MAX,) * (LINES_MAX + 1)
    report = NodeReport(
        problems=lines,
        warnings=lines,
        doubts=lines,
        notes=lines,
        singletons=dict.fromkeys(jobs, ACTIVE),
    )
    members = {
        session: Member(
            node=nodes[place],
            lease=15.0,
            peers=tuple(nodes),
            wants=dict.fromkeys(jobs, 1),
            holds=dict.fromkeys(jobs[place::NODES], 1),
            report=report,
        )
        for place, session in enumerate(sessions)
    }
    minute = 30_000_000
    now = 1_800_000_000.123456
    run = Run(minute, sessions[0], "30 2 * * * Europe/Berlin", (minute,) * EARLIER_RUNS_MAX)
    failed = RunRecord(1_000, nodes[0], now, now, "x" * REASON_CHARS_MAX)
    record = JobRecord(since=now, last=failed, success=now, failure=failed, cleared=1)
    board = Board(members=members, runs=dict.fromkeys(jobs, run), jobs=dict.fromkeys(jobs, record))
    return len(msgspec.json.encode(board))


def writes_per_second() -> float:
    (lease,) = (f.default for f in msgspec.structs.fields(ClusterOptions) if f.name == "lease")
    return NODES / (RENEW * lease)


def retention_seconds(file: Path) -> list[int]:
    text = file.read_text(encoding="utf-8")
    found = re.findall(r"(?i)compaction[-_]retention(?:=|: )(\d+)(\w*)", text)
    return [int(count) * {"s": 1, "m": 60, "h": 3600, "": 3600}[unit] for count, unit in found]


def history_bytes(job_count: int, retention: float) -> float:
    return record_bytes(job_count) * writes_per_second() * retention * PERIODS_KEPT


def test_no_guide_or_file_lets_the_history_fill_etcd() -> None:
    pages = [page for page in (ROOT / "docs").rglob("*.md") if "upgrade" not in page.name]
    files = [*pages, *(ROOT / "deploy").rglob("*.yaml")]
    longest = {file: max(seconds) for file in files if (seconds := retention_seconds(file))}

    assert longest.keys() >= {GUIDE, ROOT / "deploy/etcd.yaml", ROOT / "deploy/compose.yaml"}
    for file, seconds in longest.items():
        # The rest is for the writes at the start and end of runs, and for etcd's free pages.
        assert history_bytes(RUNS_MAX, seconds) < 0.6 * QUOTA_BYTES, file


def test_the_largest_record_fits_into_one_request() -> None:
    assert record_bytes(RUNS_MAX) < REQUEST_BYTES_MAX


@pytest.mark.parametrize("job_count", [10, 100, RUNS_MAX])
def test_the_guide_says_what_etcd_needs(job_count: int) -> None:
    guide = GUIDE.read_text(encoding="utf-8")
    (row,) = re.findall(rf"^\| {job_count:,} \|(.*)", guide, re.M)
    (retention,) = retention_seconds(GUIDE)
    (snapshot_count,) = map(int, re.findall(r"SNAPSHOT_COUNT=(\d+)", guide))
    size = record_bytes(job_count)
    units = {"kB": 1e3, "MB": 1e6, "GB": 1e9}

    stated = [float(n) * units[unit] for n, unit in re.findall(r"([\d.]+) (\wB)", row)]

    history = history_bytes(job_count, retention)
    memory = HEAP_FACTOR * size * (snapshot_count + ENTRIES_AFTER_SNAPSHOT)
    assert stated == pytest.approx([size, history, memory, size * writes_per_second()], rel=0.1)
