"""The parts of a failure, and the choice of a program's lines."""

import argparse
import io
import sys
import unicodedata
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from otp.cli import failure, main
from otp.cli.command import Attempt
from otp.core.requests import UpdateInfo
from otp.updates.steps import UpdateAborted


def test_an_error_that_adds_to_another_keeps_the_order_of_the_text():
    inner = UpdateAborted("web did not start", outcome="it was removed", advice="see `otp logs`")
    outer = UpdateAborted(inner, outcome="everything runs a again")

    assert (
        str(outer) == "web did not start; it was removed; see `otp logs`; everything runs a again"
    )
    assert outer.cause == "web did not start"
    assert outer.outcome == ("it was removed", "everything runs a again")
    assert outer.advice == ("see `otp logs`",)


def test_a_problem_without_parts_is_not_divided(capsys):
    problem = "web did not start; everything runs a again"
    update = UpdateInfo("1", (), "failed", problem=problem)
    arguments = argparse.Namespace(
        attempt=Attempt(update=update), typed=["deploy"], command="deploy"
    )

    failure.show(arguments, problem, [])

    assert capsys.readouterr().err == f"error: {problem}\n"


def test_a_cancelled_update_gets_no_advice_to_fix_anything():
    update = UpdateInfo("1", (), "cancelled", cause="cancelled by Ctrl-C", outcome=("a runs",))
    lines = failure.of_update(update, "", "repeat it").lines(io.StringIO())
    assert lines == ["error: cancelled by Ctrl-C", "state: a runs"]


def test_a_cause_above_a_long_stack_is_kept():
    output = ["FileNotFoundException: rates.xml", *(f"\tat W.d(W.java:{n})" for n in range(30))]

    shown = failure.excerpt(output, 12, 80)

    assert shown[:3] == [output[0], "    at W.d(W.java:0)", "  [26 more lines]"]
    assert shown[3:] == [line.expandtabs(4) for line in output[-3:]]


def test_long_lines_count_as_several_rows():
    assert failure.excerpt(["first", "x" * 200, "last"], 4, 80) == ["x" * 200, "last"]


@given(st.lists(st.text(), min_size=1), st.integers(1, 13), st.sampled_from([0, 20, 80]))
def test_an_excerpt_is_short_and_cannot_control_the_terminal(output, rows_max, columns):
    shown = failure.excerpt(output, rows_max, columns)

    assert 1 <= len(shown) <= rows_max
    for char in set("".join(shown)) - set("\u00ad\u200c\u200d"):
        assert char.isprintable() or unicodedata.category(char) == "Zs"


def test_a_command_works_with_a_stream_that_can_only_write(monkeypatch, tmp_path):
    written = []
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(write=written.append, flush=lambda: None))

    assert main.main(["check", str(tmp_path / "missing.yaml")]) == 2
    assert "missing.yaml" in "".join(written)
