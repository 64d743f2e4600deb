"""The output of the benchmarks: rows with targets, the table, the JSON line; and their parts."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from base64 import b64decode, b64encode
from contextlib import closing, nullcontext
from pathlib import Path
from urllib.request import urlopen

import msgspec
import psutil
import pytest

from benchmarks import __main__ as everything
from benchmarks import deploys, report, upgrades
from benchmarks.age import __main__ as age
from benchmarks.age.table import Aging
from benchmarks.cost import __main__ as cost
from benchmarks.cost.table import CAPS, LINES, MANAGERS, OURS, RELEASED, Cost
from benchmarks.cost.table import rows as cost_rows
from benchmarks.durable import __main__ as durable
from benchmarks.executor_cost import __main__ as executor_cost
from benchmarks.forks import table as forks
from benchmarks.manual import __main__ as manual
from benchmarks.manual import pages
from benchmarks.manual.steps import SEPARATE, STEPS
from benchmarks.peers import comparison, job_comparison
from benchmarks.pools import __main__ as pools
from benchmarks.pools import table as pools_table
from benchmarks.recovery import __main__ as recovery
from benchmarks.recovery import cuts, table
from benchmarks.report import Row
from benchmarks.support import etcd_client, versions, web_clients
from tests.repository import leaky_operation
from tests.support import etcd

ROOT = Path(__file__).resolve().parents[2]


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


QUESTIONS = """\
durable: kill -9 of the writer's node to an answer; floor: etcd
durable: one change with three copies; floor: a put to etcd
singleton: its node is killed; floor: etcd
singleton: its node is stopped; floor: etcd
singleton: its node is frozen; floor: lease
singleton: its node is cut off; floor: lease
call from worker to worker (median)
call from client to worker (median)
call through a lane (median)
start 200 workers, in order
start 200 workers, as replicas
private memory of one of 200 workers
restart a worker with 1,000 siblings; floor: one
restart a worker with numpy and pandas; floor: a plain one
restart a worker; floor: kill, wait, fork
restart a program
on-demand: first answer
on-demand: round trip
on-demand: large replies
on-demand: memory of the relay (PSS)
election: one in flight; floor: NATS
election: 256 in flight; floor: NATS
election on disk: one in flight; floor: in RAM
election on disk: 256 in flight; floor: in RAM
Executor: 500 tasks of 0.5 ms; floor: ProcessPoolExecutor
5,000 tiny tasks, chunksize=100; floor: the same
first result of a new program; floor: the same with "spawn"
start_task with a list of 100,000 objects of the script; floor: a call of an executor
start_task with a dict of 500,000 texts; floor: a call of an executor
web: a result page, and the smallest page
votes: a ballot from the page
ref_all: one of 20 workers; floor: one call to each
ref_all: one of 200 workers; floor: one call to each
hall: the slowest page while 80 vote at once
server: memory with officers and 4 open questions
server: the same with 20 final ones
server: each further open question
server: first start, until the site answers
server: a start with all these questions
cluster: memory of one of 40 running elections
cluster: cores that 40 running elections use when idle
count 100,000 different rankings by IRV, and pyrcv
count 100,000 ballots, all different
count 100,000 ballots, all different: memory
""".splitlines()


def pool_costs(times):
    return {line.name: dict.fromkeys(line.methods, times) for line in pools_table.LINES}


@pytest.fixture
def saved_run(tmp_path, monkeypatch) -> Path:
    """A run in which everything took 1.5 s. `manual.main` writes it to copies of the pages."""
    copies = [shutil.copy(page, tmp_path / f"{n}.md") for n, page in enumerate(pages.PAGES)]
    monkeypatch.setattr(pages, "PAGES", copies)
    monkeypatch.setattr(pages, "PICTURE", tmp_path / "recovery.svg")
    monkeypatch.setattr(pages, "SIZES_PICTURE", tmp_path / "sizes.svg")
    systems = comparison.ACTOR_SYSTEMS | comparison.DURABLE_SYSTEMS
    figures = report.spreads_ms({name: [1.5] for name in table.missing_figures({})})
    figures |= {name: dict.fromkeys(systems, 1.5) for name in comparison.LINES}
    for name in ("restarts", "broken", "circus", "supervisord"):
        figures[name] = {"slowest_ms": 1_500}
    figures |= {"changes": 2, "renewals": {"upgrade": {"program": {"slowest_ms": 1_500}}}}
    figures["application_time"] = dict.fromkeys(comparison.APPLICATIONS, 1.5)
    for name in (*job_comparison.LINES, "rerun_time"):
        figures[name] = dict.fromkeys(job_comparison.KILLED_QUEUES, 1.5)
    figures["costs"] = dict.fromkeys(LINES, Cost(1.5, 1, 1))
    figures["forks"] = dict.fromkeys(forks.LINES, [forks.Sample(1_500, 1_500, 1)] * 2)
    figures["pool_costs"] = pool_costs({"standard": 1_500, "otp": 1_500})
    figures |= {"sizes": [10, 1_000], "recovery_seconds": {"Redis": [1.5, 1.5]}}
    figures["age_restarts"] = Aging("a restart", 10, 0, 0, 0, 1_500, 1_500)
    figures["mailroom_seconds"] = dict.fromkeys(CAPS, 1.5)
    figures |= {"mode": "quick", "processor": "Z80", "busy_percent": 1}
    rows = [Row(question, "ms", 1_500, 1_500) for question in QUESTIONS]
    lines = [report.line(step.split(":")[0], {"step": step} | figures, rows) for step in STEPS]
    file = tmp_path / "run.jsonl"
    file.write_text("\n".join(lines) + "\n")
    monkeypatch.setattr(sys, "argv", ["manual", str(file), "--saved"])
    return file


@pytest.mark.usefixtures("saved_run")
def test_a_run_renews_every_table_and_names_its_machine() -> None:
    before = pages.read()
    manual.main()
    assert not pages.read().items() & before.items()
    assert "".join(pages.read().values()).count("Z80") == 1 + len(SEPARATE)
    assert {ms for row in pages.recovery_times().values() for ms in row.values()} == {1_500}
    assert "1,500 ms, Ray" in pages.PICTURE.read_text()
    assert "Redis: 1,500 ms" in pages.SIZES_PICTURE.read_text()


@pytest.mark.parametrize(
    ("lost", "count", "error"),
    [
        ("recovery:cuts", -1, "--only recovery:cuts"),
        ("through a lane", -1, "--only call:calls"),
        ("nats_cut", -1, "nats_cut"),
        ("xoscar", -1, "kill_time of xoscar"),
        ("Z80", 1, "differ in machine"),
    ],
)
def test_an_incomplete_or_mixed_run_renews_no_table(saved_run, lost, count, error) -> None:
    before = pages.read()
    saved_run.write_text(saved_run.read_text().replace(lost, "other", count))
    with pytest.raises(SystemExit, match=error):
        manual.main()
    assert pages.read() == before


def test_a_separate_step_renews_only_its_own_tables(saved_run, monkeypatch) -> None:
    before = pages.read()
    saved_run.write_text(saved_run.read_text().splitlines()[[*STEPS].index("cost")])
    monkeypatch.setattr(sys, "argv", [*sys.argv, "--alone", "cost"])
    manual.main()
    renewed = {name for name, _ in pages.read().items() - before.items()}
    assert renewed == {"cost", "cost targets", "mailroom"}


def test_a_failed_step_does_not_fall_back_on_its_earlier_result(saved_run, monkeypatch) -> None:
    options = ["--only", "peers:many", "--peers-python", shutil.which("false")]
    monkeypatch.setattr(sys, "argv", ["manual", str(saved_run), *options])
    monkeypatch.setattr(manual, "LOAD_S", 0)
    with pytest.raises(SystemExit, match="`--only peers:many`"):
        manual.main()


def test_the_manual_has_no_table_of_benchmarks_that_is_written_by_hand() -> None:
    for page in (page for page in pages.PAGES if page.is_relative_to(ROOT / "docs")):
        assert "\n|" not in pages.BLOCK.sub("", page.read_text(encoding="utf-8"))


def test_each_table_is_on_one_page() -> None:
    text = "".join(page.read_text(encoding="utf-8") for page in pages.PAGES)
    assert [name for name, _ in pages.BLOCK.findall(text)] == [*pages.read()]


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


def test_a_cost_compares_turn_by_turn_and_its_target_refers_to_the_release() -> None:
    found = cost.summary({OURS: [3, 6, 30], MANAGERS: [1, 3, 10], RELEASED: [4, 12, 40]})
    assert found == Cost(6, to_managers=3, to_released=0.75)
    rows = cost_rows({"call": found, "small_dict": found}, {"call": 50e-6})
    assert [row.ok for row in rows] == [None, False, None, True, None]
    assert rows[-1].figure == pytest.approx(20_000)


def test_without_the_released_commit_a_cost_has_no_target(monkeypatch) -> None:
    monkeypatch.setattr(versions.compileall, "compile_dir", lambda *_, **__: None)
    with versions.packages("0" * 40) as found:
        assert found == {"today": ROOT}
    (row,) = cost_rows({"call": cost.summary({OURS: [3], MANAGERS: [1]})}, {})
    assert (row.figure / row.floor, row.ok) == (3, None)


def test_the_cost_of_an_executor_compares_turn_by_turn_and_can_miss_its_target() -> None:
    slower = executor_cost.row("start", {"today": [1.1, 2.2, 3], "earlier": [1, 2, 9]})
    assert slower.figure / slower.floor == pytest.approx(1.1)
    assert slower.ok is False
    assert executor_cost.row("start", {"today": [1]}).ok is None


def test_a_pool_that_forks_has_targets_for_its_memory_or_its_cpu_time() -> None:
    pairs = dict.fromkeys(forks.LINES, (forks.Sample(2, 3, 13), forks.Sample(10, 10, 10)))
    met = [row.ok for row in forks.rows(pairs)]
    assert met[:3] == [None, None, False]
    assert met[3:6] == [None, False, None]
    assert "13 MiB (1.30)" in forks.forks_table(pairs)


def test_pools_compare_turn_by_turn_and_the_table_marks_the_winner() -> None:
    times = pools.paired_ms({"standard": [1, 2, 9], "otp": [1.3, 2.6, 3], "loky": [0.5, 1, 9]})
    costs = pool_costs(times)

    met = {row.question: row.ok for row in pools_table.rows(costs)}
    shown = cells(pools_table.pools_tables(costs))

    assert shown["executor: eight items"] == ["2,000 ms", "1.30", "", "**0.50**", ""]
    assert met["pool: eight items, spawn"] is False
    assert met["pool: the same in each of 10 pools, fork"] is True
    assert met["pool: the same in each of 10 pools, spawn"] is None


def test_jobs_must_be_twice_as_fast_as_celery_and_a_lost_job_has_no_time() -> None:
    values = {"otp": 3, "Huey": 2, "Celery": 2, "Dramatiq": 4}
    figures = dict.fromkeys(job_comparison.LINES, values)
    figures["rerun_time"] = {"otp": 0.04, "Huey": 1, "Celery": 5}
    figures["rerun_lost"] = {"Huey": 1, "Dramatiq": 0, job_comparison.CELERY_DEFAULTS: 1}

    met = [row.ok for row in job_comparison.job_rows(figures)]
    speeds, kills = map(cells, job_comparison.job_tables(figures).split("\n\n"))

    assert met[:3] == [True, False, False]
    assert speeds["empty jobs, one submitter"] == ["3 /s", "2 /s", "2 /s", "**4 /s**"]
    assert kills["otp"] == ["40 ms"]
    assert kills["Huey"] == ["never: the job is lost"]
    assert kills["Dramatiq"] == ["over 15 s, but the job is kept"]


ORPHAN = """
import os, time
if os.fork() == 0:
    time.sleep(0.1)
    while time.process_time() < 0.5:
        pass
"""
COUNTS_ORPHAN = """
import pathlib, sys
from benchmarks.executor_cost import __main__ as cost

cost.become_subreaper()
print(cost.start_seconds(pathlib.Path(sys.argv[1]), pathlib.Path.cwd()))
"""


@pytest.mark.long
def test_the_cost_of_a_start_includes_a_process_that_outlives_the_script(tmp_path) -> None:
    script = tmp_path / "orphan.py"
    script.write_text(ORPHAN)
    command = [sys.executable, "-c", COUNTS_ORPHAN, script]
    assert float(subprocess.check_output(command, cwd=ROOT)) >= 0.5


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
@pytest.mark.sampled(4)
def test_each_part_for_durable_actors_has_a_row(part, program, target, monkeypatch) -> None:
    if program and not all(map(shutil.which, program.split())):
        pytest.skip(f"needs these programs: {program}")
    for name, value in {"ROUNDS": 1, "KILLS": 1, "KEYS": 100}.items():
        monkeypatch.setattr(durable, f"{name}_QUICK", value)
    before = {*psutil.Process().children()}
    (row,) = durable.PARTS[part](True)[1]
    assert (row.target, row.figure > 0, row.floor > 0) == (target, True, True)
    assert {*psutil.Process().children()} <= before


@pytest.mark.long
@pytest.mark.very_long
def test_a_rollback_out_of_a_crash_loop_is_measured_under_load() -> None:
    pytest.importorskip("gunicorn")
    duration, requests = deploys.crash_loop(quick=True)[1]
    assert duration.target == "<= 1.5 x"
    assert duration.floor > 0
    assert requests.target == "<= 0 requests"


@pytest.mark.parametrize(
    ("attempts", "gap_ms"),
    [
        ([("answered", 0, 1), ("refused", 1, 2), ("failed", 2, 4), ("answered", 4, 5)], 4_000),
        ([("answered", 0, 3), ("answered", 0, 1), ("repeated", 1, 2)], 1_000),
        ([("answered", 0, 1), ("refused", 1, 4)], 3_000),
        ([("refused", 0, 2)], 2_000),
    ],
)
def test_a_gap_lasts_until_any_client_gets_an_answer(attempts, gap_ms) -> None:
    requests = web_clients.summary([web_clients.Attempt(*attempt) for attempt in attempts])
    assert requests.gap_ms == gap_ms


def test_only_a_program_must_lose_no_request_in_an_upgrade() -> None:
    children = dict.fromkeys(("program", "actor"), web_clients.Requests(1, failed=1))
    rows = upgrades.rows({"upgrade": children, "restart": children})
    assert report.failures(rows) == [
        "a target is missed: `otp upgrade`, program: refused or failed, of 1"
    ]


@pytest.mark.long
@pytest.mark.very_long
def test_a_program_loses_requests_in_a_restart_but_not_in_an_upgrade(monkeypatch) -> None:
    pytest.importorskip("gunicorn")
    monkeypatch.setattr(report, "_once", True)

    found = upgrades.measure(quick=True)[0]["renewals"]

    assert found["upgrade"]["program"].lost == 0
    assert found["upgrade"]["actor"].answered > 0
    assert found["restart"]["program"].lost > 0


@pytest.mark.long
def test_age_finds_each_kind_of_leak(monkeypatch) -> None:
    monkeypatch.setattr(report, "_once", True)
    monkeypatch.setattr(age, "SAMPLE_PAUSE_S", 0)

    objects, descriptors, series, cpu = age.measure("leak", quick=False)[1]

    assert objects.figure == pytest.approx(3 * leaky_operation.TEXTS, rel=0.2)
    assert (objects.ok, series.ok) == (False, False)
    assert descriptors.figure > 0
    assert min(cpu.figure, cpu.floor) > 0


@pytest.mark.parametrize("figure", [1, 2])
def test_strict_fails_only_if_a_target_is_missed(figure, monkeypatch) -> None:
    monkeypatch.setattr(sys, "argv", ["any", "--strict", "--logs"])
    rows = [Row("no target", "", 5), report.at_most("leaks", "", figure, 1)]

    with pytest.raises(SystemExit) if figure > 1 else nullcontext():
        report.run("any", None, lambda quick: ({}, rows))


REPEATED = """
from benchmarks import report

report.run("repeated", None, lambda quick: ({"run": [quick, report.repeats(5)]}, []))
"""


@pytest.mark.long
@pytest.mark.parametrize(("option", "rounds"), [("--quick", 5), ("--once", 1)])
def test_once_is_a_quick_run_of_one_round(option, rounds) -> None:
    command = [sys.executable, "-c", REPEATED, "--json", option]
    assert f'"run":[true,{rounds}]' in subprocess.check_output(command, cwd=ROOT, text=True)
