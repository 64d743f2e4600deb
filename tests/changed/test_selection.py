"""Which functions and test files a change affects."""

from unittest import mock

import pytest

from tests.changed.selection import affected, mirror
from tests.changed.sources import split

LIMITS = """
import os
SIZE, SPARE = 3, 0
DOUBLE = twice(SIZE)

class Box:
    width = 1
    def area(self):
        return self.width

@cache
def table():
    return {1: 2}

def twice(n):
    return 2 * n

def plain():
    return 1
"""
FILES = {
    "otp/core/limits.py": LIMITS,
    "otp/node.py": "from otp.core.limits import DOUBLE, Box, table\n"
    "def grow(): return DOUBLE\ndef build(): return Box()\ndef look(): return table()\n",
    "otp/other.py": "DOUBLE = 1\ndef unrelated(): return DOUBLE\n",
    "otp/web/__init__.py": "",
    "otp/web/pages.py": "def render(): return 1\n",
    "tests/support/gate.py": "PAGE, SCRIPT = 'docs/sites.md', HERE / 'echo.py'",
    "tests/support/workers.py": "from tests.support import gate\n",
    "tests/otp/conftest.py": "",
    "tests/otp/core/test_limits.py": "from otp.core import limits\nassert limits.SIZE\n",
    "tests/otp/test_node.py": "WORKER = 'tests.support.workers:Idle'\n",
    "tests/docs/test_docs.py": "",
}
TESTS = {path for path in FILES if "/test_" in path}
OWN = {"Box.area()", "table()", "twice()", "plain()"}
PARTS = {path: split(path, text.encode(), {})[0] for path, text in FILES.items() if path[0] == "o"}


def effects(changed):
    found = affected(changed, PARTS, FILES, TESTS)
    tests = {path.rpartition("/")[2] for path in TESTS if (path, "") in found}
    return {name for _, name in found if name.endswith("()")}, tests


@pytest.mark.parametrize(
    ("old", "new", "functions", "tests"),
    [
        ("return 1", "return (1)  # a comment", set(), set()),
        ("return 1", "return 1.0", {"plain()"}, set()),
        ("plain()", "plain(size=1)", {"plain()"}, set()),
        ("self.width", "-self.width", {"Box.area()"}, set()),
        ("= 3, 0", "= 4, 0", {*OWN, "grow()"}, {"test_limits.py"}),
        ("2 * n", "3 * n", {"twice()", "grow()"}, set()),
        ("width = 1", "width = 2", {*OWN, "build()"}, set()),
        (
            "width = 1",
            "width = 1\n    def __len__(self): ...",
            {*OWN, "build()", "Box.__len__()"},
            set(),
        ),
        ("{1: 2}", "{1: 3}", {*OWN, "look()"}, set()),
        ("import os", "import os\nos.nice(1)", OWN, set()),
    ],
)
def test_an_edit_affects_what_depends_on_it(old, new, functions, tests):
    path = "otp/core/limits.py"
    edited = split(path, LIMITS.replace(old, new).encode(), {})[0]
    changed = {(path, name) for name, part in edited.items() if PARTS[path].get(name) != part}
    assert effects(changed) == (functions, tests)


def test_a_statement_that_leaves_its_block_is_a_change():
    inside, outside = (f"def f():\n  if a:\n    b\n{indent}c\n" for indent in ("    ", "  "))
    assert split("otp/a.py", inside.encode(), {})[0] != split("otp/a.py", outside.encode(), {})[0]


@pytest.mark.parametrize(
    ("path", "functions", "tests"),
    [
        ("tests/otp/test_node.py", set(), {"test_node.py"}),
        ("tests/support/gate.py", set(), {"test_node.py"}),
        ("tests/otp/conftest.py", set(), {"test_node.py", "test_limits.py"}),
        ("requirements.lock", set(), {"test_node.py", "test_limits.py", "test_docs.py"}),
        ("tests/support/echo.py", set(), {"test_node.py"}),
        ("docs/sites.md", set(), {"test_node.py", "test_docs.py"}),
        ("otp/core/limits.py", set(), set()),
        ("README.md", set(), {"test_docs.py"}),
        ("otp/web/templates/page.html", {"render()"}, {"test_node.py", "test_limits.py"}),
    ],
)
def test_another_file_affects_its_users(path, functions, tests):
    assert effects({(path, "")}) == (functions, tests)


def test_the_mirror_is_the_nearest_folder_with_tests():
    assert mirror("otp/core/system/linux.py", TESTS) == {"tests/otp/core/test_limits.py"}
    assert mirror("ballot/client.py", TESTS) == set()


def test_the_search_ends_once_every_test_is_affected():
    """Going on would compare each test file with every module, which takes minutes."""
    tests = {f"tests/test_{number}.py" for number in range(50)}
    texts = dict.fromkeys(tests, "")

    with mock.patch("tests.changed.selection.imports", return_value=False) as imports:
        found = affected({("tests/conftest.py", "")}, {}, texts, tests)

    assert {path for path, _ in found} >= tests
    assert imports.call_count == len(texts)
