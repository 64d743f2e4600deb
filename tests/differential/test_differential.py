"""A class behaves through a handle as in a direct call, except where the guide says otherwise."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.client.nodes.run_dir import RUNS_DIR
from otp.worker.decorators import Decorated
from tests.differential.allowed import RULES, WITHOUT_RULE
from tests.differential.cases import Case, for_direct_handle, random_cases
from tests.differential.compare import Comparer, start_comparer

GUIDE = Path(__file__).resolve().parents[2] / "docs/otp/actor-reference.md"
CASES = random_cases(seed=1, count=100)


@pytest.fixture(scope="module")
def comparer(tmp_path_factory: pytest.TempPathFactory, call_path: str) -> Iterator[Comparer]:
    with tempfile.TemporaryDirectory(prefix="otp") as runs, pytest.MonkeyPatch.context() as patch:
        patch.setenv(RUNS_DIR, runs)
        with start_comparer(tmp_path_factory.mktemp("differential")) as started:
            yield started


def test_the_allowed_differences_are_those_in_the_guide() -> None:
    text = GUIDE.read_text(encoding="utf-8")
    section = text.split("## Differences from a direct call\n")[1].split("\n## ")[0]
    _heading, *rows = (line for line in section.splitlines() if line.startswith("| "))
    subjects = {row.split("|")[1].strip() for row in rows}
    assert subjects == {rule.subject for rule in RULES} | WITHOUT_RULE.keys()


def test_each_rule_applies_to_one_of_the_fixed_cases() -> None:
    assert [rule.subject for rule in RULES if not any(map(rule.applies, CASES))] == []


@pytest.mark.long
@pytest.mark.very_long
def test_random_classes_behave_as_in_a_direct_call(comparer: Comparer, call_path: str) -> None:
    """The second run leaves out the actors that take the long path in the first one."""
    cases = [
        case
        for case in CASES
        if call_path == "short" or not (case.is_async or case.route in ("key", "durable"))
    ]
    finding = next(comparer.findings(cases), None)
    assert finding is None, str(finding)


@pytest.mark.long
@pytest.mark.sampled(2)
def test_random_classes_behave_the_same_over_a_lane(
    comparer: Comparer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(comparer, "direct", True)
    finding = next(comparer.findings(map(for_direct_handle, CASES[:40])), None)
    assert finding is None, str(finding)
    assert comparer.over_lanes


@pytest.mark.long
def test_a_planted_fault_is_found_and_shrunk(
    comparer: Comparer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The handle forgets which arguments were keywords."""
    pack = Decorated.pack
    monkeypatch.setattr(Decorated, "pack", lambda *args: dict(pack(*args)))
    case = Case("pool", decorator="records_call", is_async=True, value="Form(age=3)")
    finding = next(comparer.findings([case]))
    assert finding.case == Case(decorator="records_call")
    assert finding.actual.log[0] == "0 by position, then ['x']"


@pytest.mark.long
def test_a_dispatch_without_its_argument_is_a_type_error_as_in_newer_pythons(
    comparer: Comparer,
) -> None:
    case = Case(decorator="functools.singledispatchmethod", signature="{}, /", call="y=5, {}=value")
    assert [*comparer.findings([case])] == []
