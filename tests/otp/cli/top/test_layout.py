from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from otp.cli.top.layout import FILTER_CHARS_MAX, KEYS_LINE, Action, State, press, render
from otp.client.control.snapshot import NodeSnapshot, UpdateDisplay, Usage
from otp.client.control.view import ASCII_LINES
from otp.core.requests import ProcessInfo, UpdateInfo


def row(path: str, type: str = "worker") -> ProcessInfo:
    return ProcessInfo(path, type, "running", 1, "", 0, 0.0)  # type: ignore[arg-type]


PROCESSES = (
    row("n", "node"),
    row("root", "supervisor"),
    row("root/a"),
    row("root/pool", "supervisor"),
    row("root/pool/w"),
)


def state_of(*rows: ProcessInfo) -> State:
    made = State(ASCII_LINES)
    made.update(NodeSnapshot(1.0, rows or PROCESSES))
    return made


def typed(on: State, *keys: str) -> list[Action]:
    return [act for key in keys if (act := press(on, key)) is not None]


@pytest.mark.parametrize(
    ("keys", "selected"),
    [
        ([], "n"),
        (["down", "down"], "root/a"),
        (["down", "down", "up"], "root"),
        (["end"], "root/pool/w"),
        (["end", "home"], "n"),
        (["pagedown"], "root/pool/w"),
        (["up"], "n"),
    ],
)
def test_move_the_selection(keys: list[str], selected: str) -> None:
    on = state_of()
    typed(on, *keys)
    assert on.selected == selected


@pytest.mark.parametrize(
    ("keys", "acts"),
    [
        (["r"], [Action("restart", "root/a")]),
        (["S"], [Action("start", "root/a")]),
        (["s"], []),
        (["s", "y"], [Action("stop", "root/a")]),
        (["s", "n"], []),
        (["k", "y"], [Action("kill", "root/a")]),
        (["k", "k"], []),
        (["k", "escape", "y"], []),
        (["q"], [Action("quit")]),
        (["/", "q", "enter"], []),
    ],
)
def test_actions_of_keys(keys: list[str], acts: list[Action]) -> None:
    on = state_of()
    typed(on, "down", "down")
    assert typed(on, *keys) == acts


def test_a_supervisor_cannot_be_killed() -> None:
    on = state_of()
    assert typed(on, "down", "k", "y") == []
    typed(on, "k")
    assert on.message == "root is a supervisor; kill one of its children"


def test_a_filter_shows_whole_paths_and_moves_the_selection() -> None:
    on = state_of()
    typed(on, "/", "p", "o", "o", "x", "backspace", "enter")
    assert [(found.stem, found.label) for found in on.rows()] == [
        ("", "root/pool"),
        ("", "root/pool/w"),
    ]
    assert on.selected == "root/pool"
    typed(on, "escape")
    assert len(on.rows()) == len(PROCESSES)
    typed(on, "/", *"x" * 100)
    assert len(on.filter) == FILTER_CHARS_MAX
    assert on.selected == ""
    assert typed(on, "enter", "r", "k", "s", "y", "l") == []


def test_the_selection_stays_with_its_process_or_near_its_place() -> None:
    on = state_of()
    typed(on, "end")
    on.update(NodeSnapshot(2.0, (row("n", "node"), row("new"), *PROCESSES[1:])))
    assert on.selected == "root/pool/w"
    on.update(NodeSnapshot(3.0, PROCESSES[:3]))
    assert on.selected == "root/a"


def test_last_rows_stay_after_a_problem() -> None:
    on = state_of()
    on.update(NodeSnapshot(9.0, problem="the node has exited"))
    assert (on.snapshot.rows, on.snapshot.problem) == (PROCESSES, "the node has exited")
    on.update(NodeSnapshot(10.0, PROCESSES))
    assert on.snapshot.problem == ""


def test_show_and_hide_a_log() -> None:
    on = state_of()
    typed(on, "l")
    assert on.log_of == "n"
    typed(on, "l")
    assert on.log_of == ""


def test_confirmation_applies_to_the_process_in_the_question() -> None:
    on = state_of()
    typed(on, "down", "down", "s")
    asked = on.selected
    on.update(NodeSnapshot(2.0, tuple(row for row in PROCESSES if row.path != asked)))
    assert on.selected != asked
    assert press(on, "y") == Action("stop", asked)


PRESSED = st.sampled_from(
    ["up", "down", "pageup", "end", "enter", "escape", "backspace", *"rsSkylt/qx"]
)


@given(st.lists(PRESSED | st.sampled_from([PROCESSES, PROCESSES[:2], ()]), max_size=30))
def test_any_keys_at_any_time(happens: list[str | tuple[ProcessInfo, ...]]) -> None:
    """What is selected is shown, and nothing is done to what is not."""
    on = state_of()
    for one in happens:
        if isinstance(one, str):
            act = press(on, one)
            assert act is None or act.name == "quit" or act.path in {r.path for r in PROCESSES}
        else:
            on.update(NodeSnapshot(2.0, one))
        paths = [found.info.path for found in on.rows()]
        assert on.selected in paths if paths else on.selected == ""


ROWS = (
    ProcessInfo("local", "node", "running", 10, "", 0, 40.0),
    ProcessInfo("root", "supervisor", "running", 0, "", 0, 40.0),
    ProcessInfo("root/counter", "worker", "running", 11, "", 2, 95.0, "killed", crashes=2),
    ProcessInfo("root/pool", "supervisor", "running", 0, "", 0, 40.0),
    ProcessInfo("root/pool/w1", "program", "undefined", 0, "", 0, 0.0, "crash: exit code 7"),
)
USAGE = {10: Usage(1.0, 20 << 20), 11: Usage(99.5, 3 << 20)}


def state(*keys: str, problem: str = "") -> State:
    made = State(ASCII_LINES)
    made.update(NodeSnapshot(100.0, ROWS, USAGE, problem))
    for key in keys:
        press(made, key)
    return made


def texts(on: State, columns: int = 80, lines: int = 12) -> list[str]:
    drawn = render(on, columns, lines, 100.0)
    return ["".join(text for text, _ in line).rstrip() for line in drawn]


def test_the_picture() -> None:
    assert texts(state()) == [
        " local  up 1m00s  3 processes  1 not running  1 warning  cpu 100.5%  mem 23.0M",
        " PROCESS       STATE          PID     UP  RST  CPU%    MEM LAST EXIT",
        " local         running         10  1m00s        1.0  20.0M",
        " `- root                           1m00s",
        "    |- counter running         11     5s    2  99.5   3.0M killed",
        "    `- pool                        1m00s",
        "       `- w1   failed                                      crash: exit code 7",
        "",
        "",
        " root/counter: crash loop, 2 crashes in a row (killed); see `otp logs root/coun~",
        "",
        f" {KEYS_LINE}",
    ]


def test_only_children_that_should_run_count_as_not_running() -> None:
    on = State(ASCII_LINES)
    jobs = (
        ProcessInfo("root/migrate", "program", "undefined", 0, "", 0, 0.0, "normal"),
        ProcessInfo("root/import", "program", "undefined", 0, "", 0, 0.0, autostart=False),
    )
    on.update(NodeSnapshot(100.0, (*ROWS[:3], *jobs)))
    title, *lines = texts(on)
    assert "4 processes" in title and "not running" not in title
    assert "finished" in lines[4] and "inactive" in lines[5]
    on.update(NodeSnapshot(100.0, (*ROWS, *jobs)))
    assert "5 processes  1 not running" in texts(on)[0]


def test_a_state_has_its_colour_and_the_selection_is_marked() -> None:
    drawn = render(state(), 80, 12, 100.0)
    assert [style for text, style in drawn[4] if text.startswith("running")] == ["good"]
    assert [style for text, style in drawn[6] if text.startswith("failed")] == ["bad"]
    assert [style for _, style in drawn[2]] == ["mark"]


@pytest.mark.parametrize(
    ("keys", "line"),
    [
        (["end", "k"], " kill -9 root/pool/w1? y/n"),
        (["end", "s"], " stop root/pool/w1? y/n"),
        (["end", "s", "n"], " not stopped"),
        (["/", "w"], " filter: w_ (enter: keep, escape: remove)"),
        (["/", "w", "enter"], " filter: 'w' (escape: remove)"),
    ],
)
def test_questions_above_the_keys(keys: list[str], line: str) -> None:
    assert texts(state(*keys))[-2] == line


def test_connection_lost() -> None:
    on = state()
    on.update(NodeSnapshot(101.0, problem="the node has exited"))
    assert texts(on)[-2] == " the node has exited"
    assert texts(on)[0].startswith(" local")
    assert texts(State(ASCII_LINES))[0] == " otp top  connecting..."


def test_log_pane() -> None:
    on = state("end", "l")
    on.log = [f"line {n}\x1b[2J" for n in range(9)]
    assert texts(on)[6:10] == [" log of root/pool/w1", " line 6?[2J", " line 7?[2J", " line 8?[2J"]


def test_table_scrolls_to_the_selection() -> None:
    many = [ProcessInfo(f"root/{n}", "worker", "running", n, "", 0, 0.0) for n in range(1, 100)]
    on = State(ASCII_LINES)
    on.update(NodeSnapshot(100.0, (*ROWS[:2], *many)))
    for _ in range(7):
        press(on, "pagedown")
        (marked,) = [line for line in render(on, 80, 12, 100.0) if line[0][1] == "mark"]
        assert on.selected.rpartition("/")[2] in marked[0][0]


@given(st.integers(1, 250), st.integers(1, 60), st.lists(st.sampled_from(["end", "l", "k", "/"])))
@example(40, 6, ["l"])
def test_it_fits_any_terminal(columns: int, lines: int, keys: list[str]) -> None:
    drawn = texts(state(*keys), columns, lines)
    assert len(drawn) == lines or lines < 6 or columns < 40
    assert all(len(line) <= columns for line in drawn)


def screen_of(snapshot: NodeSnapshot, lines: int) -> list[str]:
    screen = render(State(ASCII_LINES, snapshot), 80, lines, 1.0)
    return ["".join(text for text, _ in line).strip() for line in screen]


def test_a_child_with_two_processes_has_their_sum() -> None:
    rows = (*PROCESSES[:2], replace(row("root/web"), pid=7, second_pid=8))
    snapshot = NodeSnapshot(1.0, rows, {7: Usage(1.0, 2**20), 8: Usage(2.5, 2**21)})
    assert screen_of(snapshot, 10)[4].split()[-4:] == ["3.5", "3.0M", "+pid", "8"]


@pytest.mark.parametrize(("lines", "shown"), [(6, 1), (8, 3), (12, 3), (14, 5), (40, 5)])
def test_updates_and_failed_jobs_leave_room_for_the_table(lines: int, shown: int) -> None:
    job = replace(row("root/job"), state="undefined", restart="never", autostart=False)
    rows = (*PROCESSES[:4], replace(job, last_exit="crash: exit code 1"))
    updates = (UpdateDisplay(UpdateInfo("", (), "running"), "root/a: updating"),) * 4
    screen = screen_of(NodeSnapshot(1.0, rows, updates=updates), lines)
    expected = {
        1: ["root/a: updating"],
        3: [*["root/a: updating"] * 2, "and 3 more; see `otp status`"],
        5: [
            *["root/a: updating"] * 4,
            "root/job: its last run failed (crash: exit code 1); see `otp logs root/job`. T~",
        ],
    }
    assert len(screen) == lines and screen[2].startswith("n ")
    assert screen[-2 - shown : -2] == expected[shown]
