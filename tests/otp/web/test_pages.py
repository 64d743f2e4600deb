from __future__ import annotations

from typing import Any

import pytest

from otp.client.control.snapshot import NodeSnapshot, UpdateDisplay, Usage
from otp.core.requests import ProcessInfo, UpdateInfo
from otp.web.pages import Selected, buttons, log_line, render, table


def row(path: str, type: str = "worker", state: str = "running", **more: Any) -> ProcessInfo:
    pid = 0 if type == "supervisor" or state != "running" else 7
    return ProcessInfo(path, type, state, pid, "", 0, 60.0, **more)  # type: ignore[arg-type]


ROWS = (
    row("shop", "node"),
    row("zygote", "zygote"),
    row("otp", "supervisor"),
    row("otp/mailroom", "mailroom"),
    row("root", "supervisor"),
    row("root/pool", "supervisor"),
    row("root/pool/w1", last_exit="crash: <b>no</b>"),
    row("root/pool/job", restart="temporary"),
    row("root/nightly", state="undefined", autostart=False),
    row("root/migrate", state="undefined", last_exit="normal"),
    row("root/web", state="undefined", last_exit="shutdown"),
    row("root/report", state="undefined", autostart=False, next_start=3670.0),
    row("root/slow", state="restarting", next_start=75.0),
)
NODE = NodeSnapshot(70.0, ROWS, {7: Usage(12.34, 5 * 1024**2)})


def test_the_table_is_the_tree_with_the_processes_of_otp_marked() -> None:
    rows = {row.path: row for row in table(NODE, 70.0)}
    assert rows.keys() == {row.path for row in ROWS[1:]}, "without the node, which is the title"
    assert {path for path, row in rows.items() if row.own} == {"zygote", "otp", "otp/mailroom"}
    worker = rows["root/pool/w1"]
    assert (worker.label, worker.indent, worker.state, worker.style) == ("w1", 2, "running", "good")
    assert (worker.up, worker.cpu, worker.memory) == ("10s", "12.3", "5.0M")
    assert (rows["root/slow"].event, rows["root/slow"].wait) == ("restarts", "5s")
    assert (rows["root/report"].event, rows["root/report"].wait) == ("next run", "1h00m")


def test_only_a_child_that_should_run_is_marked_when_it_is_stopped() -> None:
    failed = row("root/import", state="undefined", last_exit="crash: exit code 1")
    shown = table(NodeSnapshot(70.0, (*ROWS, failed)), 70.0)
    states = {row.path: (row.state, row.style) for row in shown}
    assert states["root/nightly"] == ("inactive", "")
    assert states["root/migrate"] == ("finished", "")
    assert states["root/web"] == ("stopped", "")
    assert states["root/import"] == ("failed", "bad")


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("root", ("restart",)),
        ("root/pool", ("restart", "stop")),
        ("root/pool/w1", ("restart", "stop")),
        ("root/pool/job", ("stop",)),
        ("root/web", ("start",)),
        ("otp/mailroom", ()),
    ],
)
def test_a_process_has_only_buttons_that_can_work(path: str, expected: tuple[str, ...]) -> None:
    assert buttons(ROWS, next(row for row in ROWS if row.path == path)) == expected


def test_what_processes_write_is_text_on_the_page() -> None:
    lines = ["\x1b[31m<script>alert(1)</script>\x1b[0m"]
    page = render(NODE, Selected("root/pool/w1", lines, "<i>", "key"), 70.0)
    assert "&lt;script&gt;alert(1)&lt;/script&gt;" in page
    assert "<b>no" not in page and "<i>" not in page and "\x1b" not in page


def test_a_crash_loop_stands_above_the_table_with_its_last_error() -> None:
    errors = {"root/slow": "\x1b[31mno <b>database</b>: exe.\u202egnp\x1b[0m"}
    page = render(NODE, None, 70.0, lambda path: errors.get(path, ""))
    assert page.index("no &lt;b&gt;database&lt;/b&gt;: exe.\\u202egnp") < page.index("<table>")
    assert page.count("<article>") == 1, "a finished job and a stopped child are no failures"
    assert "<article>" not in render(NODE, Selected("root/slow", [], "", "key"), 70.0)


def test_a_page_without_any_answer_of_the_node_shows_the_problem() -> None:
    page = render(NodeSnapshot(0.0, problem="it hangs"), None, 0.0)
    assert "it hangs" in page


def test_a_process_that_was_removed_has_no_buttons() -> None:
    page = render(NODE, Selected("root/gone", [], "", "key"), 70.0)
    assert "no longer exists" in page and "<button" not in page


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("10:00:00 cr\rover", "10:00:00 over"),
        ("10:00:00 root/pool/w1: 10%\r20%\r", "10:00:00 root/pool/w1: 20%"),
        ("10:00:00 a: b\rc: d", "10:00:00 c: d"),
        ("10:00:00 exe.\u202egnp", "10:00:00 exe.\\u202egnp"),
        ("10:00:00 ", "10:00:00 "),
        ("10:00:00 root/pool/\x1b[1mw1: a", "10:00:00 root/pool/w1: a"),
        ("\x1b[1mno time", "no time"),
    ],
)
def test_a_log_line_keeps_its_time(line: str, shown: str) -> None:
    assert log_line(line, "root/pool") == shown


def test_an_update_is_shown_above_the_table_and_on_the_pages_of_its_children() -> None:
    info = UpdateInfo("1", ("root/pool",), "failed", child="root/pool/w1", problem="<b>")
    node = NodeSnapshot(70.0, ROWS, updates=(UpdateDisplay(info, "root/pool: update failed: <b>"),))
    above = render(node, None, 70.0).partition("<table>")[0]
    assert '<a href="./?child=root/pool/w1">root/pool</a>\n<span>update failed: &lt;b&gt;' in above
    assert "update failed" in render(node, Selected("root/pool/w1", [], "", "key"), 70.0)
    assert "update failed" not in render(node, Selected("root/web", [], "", "key"), 70.0)


def test_a_failed_job_is_shown_above_the_table() -> None:
    fields = {"restart": "never", "autostart": False, "last_exit": "crash: exit code 1"}
    job = row("root/backup", state="undefined", **fields)
    page = render(NodeSnapshot(70.0, (*ROWS, job)), None, 70.0)
    assert page.partition("<table>")[0].count("its last run failed") == 1


def test_a_child_with_two_processes_has_their_sum() -> None:
    usage = {7: Usage(1.0, 1024**2), 8: Usage(2.5, 2 * 1024**2)}
    node = NodeSnapshot(70.0, (*ROWS, row("root/api", second_pid=8)), usage)
    page = render(node, Selected("root/api", [], "", "key"), 70.0)
    assert "second pid 8" in page and "CPU 3.5 %" in page and "memory 3.0M" in page
