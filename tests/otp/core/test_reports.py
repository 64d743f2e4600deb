from __future__ import annotations

from otp.core.messages import SHUTDOWN, Reason
from otp.core.reason import REASON_CHARS_MAX
from otp.core.reports import (
    ChildExited,
    ChildStarted,
    EssentialEnded,
    ExitSummary,
    GaveUp,
    NodeFault,
    report_text,
)

BOOM = Reason("crash", "RuntimeError: boom")
SPENT = Reason("shutdown", "a: more than 1 restart in 5 s (max_restarts, max_seconds)")


def test_the_summary_names_the_supervisor_that_gave_up_and_the_last_crash() -> None:
    summary = ExitSummary()
    summary.add(ChildStarted("root/a", 0.0, 7, 0))
    assert summary.text == ""
    summary.add(ChildExited("root/a", 0.0, 7, BOOM, True))
    summary.add(ChildExited("root/b", 0.0, 8, SHUTDOWN, False))
    summary.add(GaveUp("root", 0.0, SPENT))
    text = f"root gave up: {SPENT.text}; last crash: root/a (crash: RuntimeError: boom)"
    assert summary.text == text
    summary.add(ChildExited("root/c", 0.0, 9, BOOM, False))
    assert summary.text == text, "later exits are no cause"


def test_the_summary_of_other_exits() -> None:
    summary = ExitSummary()
    summary.add(GaveUp("root", 0.0, SHUTDOWN))
    assert summary.text == "root gave up: shutdown"
    summary.add(EssentialEnded("root/a", 0.0, str(BOOM), 1))
    assert summary.text == "essential child root/a exited: crash: RuntimeError: boom"
    summary.add(NodeFault("local", 0.0, "no zygote"))
    assert summary.text == "local: no zygote"


def test_a_report_is_one_line_without_control_characters() -> None:
    report = ChildExited("root/a", 0.0, 7, Reason("crash", "é\n\x1b[2J\0"))
    assert report_text(report) == r"root/a: exited, pid 7 (crash: é\n\x1b[2J\x00)"


def test_a_long_reason_is_cut() -> None:
    """A report with it must fit into the frames to logger and subscribers."""
    assert Reason("crash", "x" * 10 * REASON_CHARS_MAX) == Reason("crash", "x" * REASON_CHARS_MAX)
