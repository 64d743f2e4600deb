"""The tests of the last release follow what has moved, so that none is excused for a move."""

import pkgutil

import pytest

from tests.previous import moved
from tests.support.errors import raises

MOVES = {"p.old": "p.room.new", "p.old:f": "p.room.new:g", "p.rules:needed": "p.rules:quorum"}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from p.old import A, B", "from p.room.new import A, B"),
        ("from p import a, old", "from p import a; from p.room import new as old"),
        ("from p import old as o  # why", "from p.room import new as o  # why"),
        ("from p import (\n    old,\n)\n", "from p.room import new as old\n"),
        (r'"from p import old\nold.A = 1"', r'"from p.room import new as old\nold.A = 1"'),
        ('patch("p.old.A", "p.old:B")', 'patch("p.room.new.A", "p.room.new:B")'),
        ("from p.rules import needed", "from p.rules import quorum as needed"),
        ("rules.needed(), other.needed()", "rules.quorum(), other.needed()"),
        ("from p.old import f", "from p.room.new import g as f"),
        ("p.old:f p.old.f old.f", "p.room.new:g p.room.new.g old.g"),
    ],
)
def test_old_paths_become_new_ones(source, expected):
    assert moved.rewrite(source, MOVES) == expected


@pytest.mark.parametrize("source", ["import p.older", "import tests.p.old", "from q import a, old"])
def test_similar_paths_stay(source):
    assert moved.rewrite(source, MOVES) == source


@pytest.mark.parametrize("line", ["p.old", "p.old p.new:f", "p/old.py p/new.py"])
def test_a_line_needs_two_paths_of_one_kind(tmp_path, line):
    file = tmp_path / "list"
    file.write_text(f"# how\n{line}\n")

    with raises(SystemExit, "list:2", "MODULE:NAME"):
        moved.entries(file)


def test_our_list_leads_from_what_is_gone_to_what_exists():
    for old, new in moved.entries().items():
        target = pkgutil.resolve_name(new)
        try:
            left = pkgutil.resolve_name(old)
        except (ImportError, AttributeError):
            continue
        assert left is target, f"{old} still exists"
        assert ":" not in old, "only a module may leave a file that forwards"
