"""Guards catch regressions in rows that miss their targets, and the README shows the same ones."""

from __future__ import annotations

import sys
from fnmatch import fnmatchcase

import msgspec
import pytest

from benchmarks import __main__ as everything
from benchmarks import report
from benchmarks.cost import table as cost
from benchmarks.guards import GUARDS
from benchmarks.manual import pages
from benchmarks.report import Row

PAGE = "web: a result page, and the smallest page"


def lines(text: str) -> list[dict[str, str]]:
    """The rows of the only table in a text, with their cells by heading."""
    table = [line.split("|")[1:-1] for line in text.splitlines() if line.startswith("|")]
    headings, _, *rows = ([cell.strip() for cell in row] for row in table)
    return [dict(zip(headings, row, strict=True)) for row in rows]


def listed() -> list[dict[str, str]]:
    readme = (pages.ROOT / "benchmarks/README.md").read_text(encoding="utf-8")
    return lines(readme.split("\n## Guards\n")[1].split("\n## ")[0])


def judged(line: dict[str, str], figure: float) -> Row:
    """The row of a line in the README, with another figure or ratio."""
    sign, target, unit = line["target"].split()
    if unit == "x":
        times = report.at_most_times if sign == "<=" else report.at_least_times
        return times(line["benchmark"], "ms", figure * 2, 2, float(target))
    plain = report.at_most if sign == "<=" else report.at_least
    return plain(line["benchmark"], unit, figure, float(target))


def test_strict_passes_at_a_guard_and_names_the_row_past_it(monkeypatch) -> None:
    monkeypatch.setattr(sys, "argv", ["any", "--strict", "--logs"])
    limit = GUARDS[PAGE].limit
    rows = [report.at_most_times(PAGE, "ms", limit, 1, 2)]
    report.run("any", None, lambda quick: ({}, rows))

    rows = [report.at_most_times(PAGE, "ms", limit * 1.01, 1, 2)]
    with pytest.raises(SystemExit, match=PAGE):
        report.run("any", None, lambda quick: ({}, rows))


def test_each_guard_allows_the_recorded_runs_but_not_a_fifth_more() -> None:
    for line, guard in zip(listed(), GUARDS.values(), strict=True):
        worse = 1.2 if line["target"].startswith("<=") else 0.8
        assert not judged(line, guard.worst).fails, line
        assert judged(line, guard.worst * worse).fails, line
        assert not judged(line, guard.limit).ok, f"the target is enough: {line}"


def test_the_table_and_the_json_judge_the_target_and_the_guard_apart() -> None:
    rows = [report.at_most_times(PAGE, "ms", figure, 1, 2) for figure in (1, 2.1, 99)]
    rows.append(report.at_most("no guard", "ms", 2, 1))
    shown = [(line["met"], line["held"]) for line in lines(report.table(iter(rows)))]
    assert shown == [("yes", "yes"), ("NO", "yes"), ("NO", "NO"), ("NO", "")]

    output = report.line("web", {}, rows).encode()
    saved = msgspec.json.decode(output)["rows"][1]
    assert (saved["target"], saved["ok"], saved["guard_ok"]) == ("<= 2 x", False, True)
    assert "2 of 3 guards hold. Missed targets without a guard: 1." in everything.text([output])


def test_the_readme_lists_the_guards_of_the_code() -> None:
    for line, (pattern, guard) in zip(listed(), GUARDS.items(), strict=True):
        assert line["benchmark"] == pattern.replace("*", "N")
        assert line["guard"] == judged(line, 1).guard
        assert {*map(float, line["recorded"].split(" to "))} == {guard.best, guard.worst}


def test_each_published_row_keeps_its_guard_or_else_its_target() -> None:
    guards = dict(zip(GUARDS, listed(), strict=True))
    tables = [text for text in pages.read().values() if "| met " in text]
    assert tables
    for line in (line for text in tables for line in lines(text)):
        patterns = [pattern for pattern in guards if fnmatchcase(line["benchmark"], pattern)]
        expected = [(guards[each]["target"], guards[each]["guard"]) for each in patterns]
        assert expected == ([(line["target"], line["guard"])] if line.get("guard") else []), line
        assert (line.get("held") or line["met"]) == "yes", line


def test_each_published_cost_keeps_its_guard_or_else_its_target() -> None:
    text = pages.read()["cost targets"].strip()
    ratios = {line["on one core"]: line[f"ratio to {cost.RELEASED}"] for line in lines(text)}
    costs = {name: cost.Cost(1, 1, float(ratios[line.title])) for name, line in cost.LINES.items()}
    assert cost.target_table(costs) == text
    for line in lines(text):
        limit = line["guard"] or line["target for that ratio"]
        assert float(ratios[line["on one core"]]) <= float(limit.removeprefix("<= ")), line
