"""The tables of `otp` fit a terminal."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from contextlib import nullcontext, redirect_stdout

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.bench.results import BenchResult, ChildResult, Kill
from otp.cli import jobs, processes, tables
from otp.cli.bench import command as bench
from otp.cli.command import print_lines
from otp.cli.durable.child import table
from otp.cli.tables import Layout, fit
from otp.client.control import view
from otp.cluster import status
from otp.core.requests import GetJobs, ProcessInfo
from otp.core.system.terminal import width_of
from otp.core.views.jobs import JobInfo, JobsView
from tests.support.terminal import terminal

NOW = 1_000_000.0
CRASH = "crash: ConnectionRefusedError: the queue is away, and has been for a while"
ROWS = [
    ProcessInfo("shop", "node", "running", 4100, "", 0, NOW - 61),
    ProcessInfo("shop", "supervisor", "running", 0, "", 0, NOW - 61),
    ProcessInfo("shop/web", "program", "running", 4101, "", 0, NOW - 61, release="b@51e1eaee"),
    ProcessInfo("shop/invoice-worker", "worker", "restarting", 0, "", 5, 0.0, CRASH),
]
LAYOUT = Layout(optional=("REASON",), minor=("TYPE",))


def shown(columns: int, write: Callable[[], object]) -> list[str]:
    with (
        terminal(columns) as (descriptor, lines),
        open(descriptor, "w", encoding="utf-8", closefd=False) as stream,
        redirect_stdout(stream),
    ):
        write()
    return lines


@pytest.mark.parametrize(
    ("columns", "line"),
    [
        (48, "a/path  worker  the reason is this long, and ?"),
        (44, "a/path  the reason is this long, and ?"),
        (30, "a/path  the reason is this ..."),
        (27, "a/path"),
    ],
)
def test_minor_columns_go_first_and_then_cells_are_shortened(columns: int, line: str) -> None:
    row = {"PATH": "a/path", "TYPE": "worker", "REASON": "the reason is this long, and ?"}

    assert fit([row], columns, LAYOUT) == ([line], columns == 48)


def _cells(size: int) -> st.SearchStrategy[str]:
    return st.text("ab語", min_size=1, max_size=size)


@given(
    st.lists(
        st.fixed_dictionaries(
            {"PATH": _cells(50), "TYPE": _cells(9), "STATE": _cells(9), "REASON": _cells(60)}
        ),
        min_size=1,
        max_size=4,
    ),
    st.integers(20, 140),
)
def test_a_table_fits_and_admits_what_it_leaves_out(rows: list[tables.Row], columns: int) -> None:
    lines, is_whole = fit(rows, columns, LAYOUT)

    words = " ".join(lines).split()
    assert all(width_of(line) <= columns or len(line.split()) == 1 for line in lines)
    assert all(row["PATH"] in words and row["STATE"] in words for row in rows)
    assert is_whole == (words == [row[name] for row in rows for name in rows[0]])


def test_ps_keeps_the_last_exit_and_says_where_the_rest_is() -> None:
    assert shown(70, lambda: print_lines(*tables.ps(ROWS, NOW))) == [
        "PATH                 STATE        PID  RESTARTS  LAST EXIT",
        "shop                 running     4100         0",
        "shop                 running                  0",
        "shop/web             running     4101         0",
        "shop/invoice-worker  restarting               5  crash: ConnectionR...",
        "shortened to fit; see all with `otp ps | cat`",
    ]


@pytest.mark.parametrize("columns", [0, 200])
def test_a_wide_or_unknown_terminal_shows_what_a_pipe_does(columns: int) -> None:
    assert shown(columns, lambda: print_lines(*tables.ps(ROWS, NOW))) == view.table(ROWS, NOW)


def test_the_hint_repeats_the_arguments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["otp", "ps", "pool/*", "--name", "a"])

    lines = shown(70, lambda: print_lines(*tables.ps(ROWS, NOW)))

    assert lines[-1].endswith("`otp ps 'pool/*' --name a | cat`")


def test_a_long_path_gets_its_own_line_and_both_pids_stay() -> None:
    path = "shop/" + "x" * 50
    rows = [ProcessInfo(path, "worker", "running", 4101, "", 0, NOW, second_pid=4102)]

    lines = shown(60, lambda: print_lines(*tables.ps(rows, NOW)))

    assert lines[1] == path
    assert lines[2].split() == ["running", "4101,4102"]


def test_each_line_of_the_tree_fits_by_itself() -> None:
    assert shown(70, lambda: print_lines(*tables.tree(ROWS, NOW))) == [
        "shop                  node  pid 4100  up 1m01s",
        "└─ shop               supervisor  up 1m01s",
        "   ├─ web             running  pid 4101  up 1m01s",
        "   └─ invoice-worker  restarting  restarts 5  last exit: crash: Con...",
        "shortened to fit; see all with `otp tree | cat`",
    ]


def test_a_cluster_shows_each_singleton_and_wraps_its_findings(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    holds = ["shop/billing/scheduler", "shop/mail/sender"]
    node = status.ClusterNode("ok", "51e1eaee", "b@dd42af77", holds)
    warning = "the nodes run different releases; deploy the same code and packages on all"
    found = status.ClusterStatus(True, {"n1": node}, {}, [], [warning])
    monkeypatch.setattr(status, "judge_cluster", lambda _: found)
    monkeypatch.setattr(processes, "require_cluster", lambda _: None)
    monkeypatch.setattr(processes, "connection_to", nullcontext)
    arguments = argparse.Namespace(
        paths=[], jobs=False, strict=False, json=False, cluster=True, run_dir="/nowhere"
    )
    monkeypatch.setattr(processes, "run_dir", lambda _: "")

    assert shown(60, lambda: processes.STATUS.run(arguments)) == [
        "NODE  STATUS  RELEASE       HOLDS",
        "n1    ok      51e1eaee (b)  shop/billing/scheduler",
        "                            shop/mail/sender",
        "",
        "warning: the nodes run different releases; deploy the same",
        "  code and packages on all",
    ]


def test_jobs_keep_their_results(monkeypatch: pytest.MonkeyPatch) -> None:
    late = JobInfo(path="shop/backup", result="failed", reason=CRASH, overdue_since=NOW)
    found = JobsView((late, JobInfo(path="shop/report", result="failed")))
    monkeypatch.setattr(jobs, "ask", lambda _, request: found if request == GetJobs() else [])

    assert shown(60, lambda: jobs.JOBS.run(argparse.Namespace(dismiss=None, json=False))) == [
        "JOB          RESULT            REASON",
        "shop/backup  failed (overdue)  crash: ConnectionRefusedEr...",
        "shop/report  failed",
        "shortened to fit; see all with `otp jobs | cat`",
    ]


def test_a_failed_call_keeps_its_id_and_its_error() -> None:
    headings = ("ID", "KEY", "RECEIVER", "METHOD", "ARGUMENTS", "FAILED", "ERROR")
    row = ("0-5f3a9c", "ann", "shop/mail", "send", "('hello',)", "2027-01-04 14:47:34", CRASH)

    assert shown(60, lambda: print_lines(*table(headings, [row], left=7))) == [
        "ID        KEY  METHOD  ARGUMENTS   ERROR",
        "0-5f3a9c  ann  send    ('hello',)  crash: ConnectionRefus...",
        "shortened to fit; see all with `otp durable | cat`",
    ]


def test_a_benchmark_loses_nothing() -> None:
    kill = Kill(1.5, 0.002, also_restarted=("billing/invoices", "billing/reminders"))
    child = ChildResult("db", (kill,), 1.5, 1.5, 0.002, problem=CRASH, output=(CRASH,), killed=1)
    result = BenchResult({"db": child}, {}, 2.0, 0.5)

    lines = shown(60, lambda: print_lines(*bench._lines(result)))

    assert [line for line in lines if len(line) > 60] == [f"    {CRASH}"]  # the program's own
    assert {*str(result).split()} - {*" ".join(lines).split()} == {"restarted"}  # now with a colon
