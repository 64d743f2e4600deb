"""The output of the benchmarks: rows with targets, the table, the JSON line; and their parts."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from base64 import b64decode, b64encode
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import msgspec
import psutil
import pytest

from benchmarks import __main__ as everything
from benchmarks import report
from benchmarks.durable import __main__ as durable
from benchmarks.recovery import __main__ as recovery
from benchmarks.recovery import cuts, table
from benchmarks.report import Row
from benchmarks.support import etcd_client, pages
from tests import etcd

ROOT = Path(__file__).resolve().parent.parent


@pytest.fixture(autouse=True)
def _nothing_noted(monkeypatch) -> None:
    monkeypatch.setattr(report, "_missing", [])
    monkeypatch.setattr(report, "_notes", [])


def said() -> everything.Output:
    """The JSON line of a benchmark that ends now."""
    return msgspec.json.decode(report.line("any", {}), type=everything.Output)


def cells(text: str) -> dict[str, list[str]]:
    """The rows of the first table in a text, by their first cell."""
    found = re.search(r"(?:^\|.*\n?)+", text, re.M)
    assert found
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in found[0].splitlines()]
    return {row[0]: row[1:] for row in rows if not row[0].startswith("-")}


@pytest.mark.parametrize(
    ("row", "target", "ok"),
    [
        (report.at_most_times("q", "ms", 1.6, 1.0, 1.6), "<= 1.6 x", True),
        (report.at_most_times("q", "ms", 1.7, 1.0, 1.6), "<= 1.6 x", False),
        (report.at_least_times("q", "/s", 5, 10, 0.5), ">= 0.5 x", True),
        (report.at_least_times("q", "/s", 4, 10, 0.5), ">= 0.5 x", False),
        (report.between_times("q", "ms", 0.6, 1.0, 0.7, 1.3), "0.7 to 1.3 x", False),
        (report.between_times("q", "ms", 1.3, 1.0, 0.7, 1.3), "0.7 to 1.3 x", True),
        (report.between_times("q", "ms", 1.4, 1.0, 0.7, 1.3), "0.7 to 1.3 x", False),
        (report.at_most_more("q", "ms", 4.0, 1.0, 3), "<= +3 ms", True),
        (report.at_most_more("q", "ms", 4.1, 1.0, 3), "<= +3 ms", False),
        (report.at_most("q", "MB", 1.2, 1.2), "<= 1.2 MB", True),
        (report.at_most("q", "MB", 1.3, 1.2), "<= 1.2 MB", False),
        (report.at_least("q", "/s", 100_000, 100_000), ">= 100,000 /s", True),
        (report.at_least("q", "/s", 99_999, 100_000), ">= 100,000 /s", False),
    ],
)
def test_a_row_says_whether_its_target_is_met(row: Row, target: str, ok: bool) -> None:
    assert (row.target, row.ok) == (target, ok)


def test_the_table_is_markdown_and_lines_up() -> None:
    rows = [
        report.at_most_times("kill -9 to answering", "ms", 2.0, 1.25, 1.6),
        Row("by another", "ms", 1_024.4),
    ]
    assert report.table(rows).splitlines() == [
        "| benchmark            | measured | floor   | ratio  | target   | met |",
        "| -------------------- | -------- | ------- | ------ | -------- | --- |",
        "| kill -9 to answering | 2 ms     | 1.25 ms | 1.60 x | <= 1.6 x | yes |",
        "| by another           | 1,024 ms |         |        |          |     |",
    ]


def test_the_line_of_a_benchmark_is_what_the_common_table_reads() -> None:
    row = report.at_most("memory", "MB", 2.0, 1.2)
    line = report.line("spawn_many", {"counts": [1]}, [row])
    output = msgspec.json.decode(line, type=everything.Output)
    assert (output.benchmark, output.rows) == ("spawn_many", [row])
    assert output.machine.cores > 0


def test_the_output_begins_with_recovery_and_ends_with_the_missing_peers() -> None:
    report.not_installed("PM2")
    programs = report.spreads_ms({"program": [0.005], "circus": [5.0]})
    lines = [report.line("restart", programs, [report.at_most("met", "ms", 1, 2)])]
    report.not_installed("NATS")
    nodes = report.spreads_ms({"node": [0.03], "etcd_killed": [1.2]})
    lines += [report.line("recovery", nodes, [report.at_most("missed", "ms", 3, 2)])]
    lines += [report.line("another", report.spreads_ms({"worker": [1.0]}))]
    text = everything.text([line.encode() for line in lines])
    rows = cells(text)
    assert text.startswith("| time until the next answer ")
    assert rows["a program is killed"] == ["5 ms", "", "5,000 ms", "", "", ""]
    assert rows["the writer's node is killed"] == ["30 ms", "", "", "", "1,200 ms", ""]
    assert rows["a worker is killed"] == [""] * 6
    assert re.search(r"Python [\w.+]+ \((optimised build|build without optimisations)\)", text)
    assert text.endswith("1 of 2 targets are met.\n\nNot installed, so not measured: PM2, NATS.")


@pytest.fixture
def _copied_pages(tmp_path, monkeypatch) -> None:
    copies = [shutil.copy(page, tmp_path / page.parent.name) for page in pages.PAGES]
    monkeypatch.setattr(pages, "PAGES", copies)


@pytest.mark.usefixtures("_copied_pages")
def test_a_run_of_recovery_renews_its_tables_on_both_pages_and_no_others() -> None:
    before = pages.recovery_times()
    figures = report.spreads_ms({name: [1.5] for name in table.missing_figures({})})
    line = report.line("recovery", figures | {"ballots": 1_000_000})
    pages.write(pages.recovery_tables([line.encode()]))
    after = pages.recovery_times()
    assert after.pop("an actor is killed") == before.pop("an actor is killed")
    assert after == {title: dict.fromkeys(row, 1_500) for title, row in before.items()}


@pytest.mark.parametrize("tables", [pages.recovery_tables, pages.peer_tables])
def test_an_incomplete_run_renews_no_table(tables) -> None:
    with pytest.raises(ValueError, match="kill"):
        tables([report.line("restart", {}).encode()])


def test_the_picture_shows_the_times_of_the_pages() -> None:
    picture = (ROOT / "docs/pictures/recovery.svg").read_text(encoding="utf-8")
    drawn = re.findall(r'#e6edf3">([\d.]+) ms', picture.replace(",", ""))
    times = [ms for row in pages.recovery_times().values() for ms in row.values()]
    assert [*map(float, drawn)] == pytest.approx(times, abs=0.5)
    assert "ms, Ray<" in picture


@pytest.mark.parametrize(
    ("peers", "question", "ok"),
    [
        ({"etcd": 1_000, "NATS": 400}, "q; floor: NATS", False),
        ({"etcd": 1_000, "NATS": None}, "q; floor: etcd", True),
        ({"etcd": None, "NATS": None}, "q", None),
    ],
)
def test_the_floor_of_a_lost_leader_is_the_fastest_peer(peers, question, ok) -> None:
    row = recovery.against_peers("q", 50, peers, 0.1)
    assert (row.question, row.ok) == (question, ok)


def test_nothing_is_cut_off_without_namespaces(monkeypatch) -> None:
    monkeypatch.setattr(cuts, "reason_to_skip", lambda: "no permission")
    assert cuts.measure(1) == {}
    assert said().notes == ["Nothing was cut off: no permission."]


NOISY = """
import os, sys
from benchmarks import report

def measure(quick):
    os.system("echo a log of a node >&2")
    assert not quick
    return {}, [report.Row("q", "ms", 1)]

report.run("noisy", None, measure)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "code", "shown"), [([], 0, False), (["--logs"], 0, True), (["--quick"], 1, True)]
)
def test_logs_are_shown_only_after_a_failure_or_on_request(options, code, shown) -> None:
    command = [sys.executable, "-c", NOISY, *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, "a log of a node" in done.stderr) == (code, shown)
    assert "a log" not in done.stdout


@pytest.mark.long
@pytest.mark.skipif(not etcd.installed(), reason=etcd.WITHOUT_ETCD)
def test_the_client_for_etcd_counts_only_puts_that_are_saved(tmp_path, monkeypatch) -> None:
    with etcd.etcd_members(tmp_path) as members:
        url = members.endpoints[etcd_client.leader(members.endpoints)]
        with closing(etcd_client.EtcdClient(url)) as client:
            client.put("ann", "1")
            client.put_repeatedly("ann", "2")
            with urlopen(f"{url}/v3/kv/range", b'{"key": "%s"}' % b64encode(b"ann")) as reply:
                assert b64decode(msgspec.json.decode(reply.read())["kvs"][0]["value"]) == b"2"
            monkeypatch.setattr(etcd_client, "REPLY_S_MAX", 0.2)
            with pytest.raises(TimeoutError, match="a put has not succeeded"):
                client.put("", "etcd refuses an empty key")


@pytest.mark.parametrize("part", ["redis", "etcd", "syncs", "kills"])
def test_durable_actors_skip_a_peer_that_is_not_installed(part, monkeypatch) -> None:
    monkeypatch.setenv("PATH", "")
    assert durable.PARTS[part](True) == ({}, [])
    assert said().missing == ["Redis" if part == "redis" else "etcd"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "program", "target"),
    [
        ("redis", "redis-server", "<= 4 x"),
        ("etcd", "etcd", "<= 1 x"),
        ("syncs", "etcd cc strace", "<= 2.2 x"),
        ("records", None, "<= 3.5 x"),
        ("load", None, ">= 12 x"),
        ("keys", None, "<= 1.2 x"),
        ("kills", "etcd", "<= 0.2 x"),
    ],
)
def test_each_part_for_durable_actors_has_a_row(part, program, target, monkeypatch) -> None:
    if program and not all(map(shutil.which, program.split())):
        pytest.skip(f"needs these programs: {program}")
    for name, value in {"ROUNDS": 1, "KILLS": 1, "KEYS": 100}.items():
        monkeypatch.setattr(durable, f"{name}_QUICK", value)
    before = {*psutil.Process().children()}
    (row,) = durable.PARTS[part](True)[1]
    assert (row.target, row.figure > 0, row.floor > 0) == (target, True, True)
    assert {*psutil.Process().children()} <= before


REPEATED = """
from benchmarks import report

report.run("repeated", None, lambda quick: ({"run": [quick, report.repeats(5)]}, []))
"""


@pytest.mark.long
@pytest.mark.parametrize(("option", "rounds"), [("--quick", 5), ("--once", 1)])
def test_once_is_a_quick_run_of_one_round(option, rounds) -> None:
    command = [sys.executable, "-c", REPEATED, "--json", option]
    assert f'"run":[true,{rounds}]' in subprocess.check_output(command, cwd=ROOT, text=True)
