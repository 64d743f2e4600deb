"""CI and the check before a release share the cases of a sampled test, and miss none."""

import pytest

TESTS = """
import pytest
from pytest import mark, param

@mark.sampled(2)
@mark.parametrize("case", ["quick", *(param(name, marks=mark.long) for name in "abc")])
def test_mixed(case): ...

@mark.long
@mark.sampled(3)
@mark.parametrize("case", [param("rare", marks=mark.very_long), *"defg"])
def test_long(case): ...

@mark.long
@mark.parametrize("case", "hi")
def test_whole(case): ...
"""


@pytest.mark.parametrize(
    ("selection", "cases"),
    [("not long", "quick"), ("long and not very_long", "a c d g h i"), ("very_long", "b rare e f")],
)
def test_each_case_is_in_one_selection(pytester, selection, cases):
    pytester.makeini("[pytest]\nmarkers =\n long\n very_long\n sampled")
    pytester.makepyfile(TESTS)
    options = "--disable-plugin-autoload", "-p", "tests.plugins.sampling"

    _, hooks = pytester.inline_genitems(*options, "-m", selection)
    items = hooks.getcall("pytest_collection_finish").session.items

    assert " ".join(item.callspec.id for item in items) == cases
