"""Which members may be one person."""

from __future__ import annotations

import pytest

from ballot.office.database import Member
from ballot.office.members.duplicates import GROUPS_SHOWN, added_twice, listed_twice
from ballot.office.members.member_list import MEMBER_ID_CHARS_MAX
from ballot.web.office.new_list import read_list


@pytest.mark.parametrize(
    ("first", "second", "warns"),
    [
        ("7,Eva", "7,Eva", True),
        ("a7,Eva", "A7,Max", True),
        (",Eva Roth", ",eva  roth", True),
        ("7,Eva", ",Eva", True),
        ("7,Eva", "8,Eva", False),
        ("-,Eva", "-,Max", False),
    ],
)
def test_numbers_decide_and_otherwise_names(first, second, warns):
    text = f"member no,name,email\n{first},a@x.example\n{second},b@x.example\n"
    members = read_list(text.encode(), "list.csv", []).members
    assert len(members) == 2
    assert len(listed_twice(members)) == (2 if warns else 0)


def test_a_removed_member_can_return_without_a_warning():
    new = Member(number=2, name="Eva")
    assert added_twice([Member(number=1, name="Eva", code="valid"), new], {2})
    assert not added_twice([Member(number=1, name="Eva", old_codes=("old",)), new], {2})


def test_the_warnings_stay_short():
    warnings = listed_twice(Member(number=n, name=f"Eva {n % 130}") for n in range(900))
    assert len(warnings) == GROUPS_SHOWN + 2 and max(map(len, warnings)) < 200


def test_long_numbers_that_differ_only_at_the_end_are_two_members():
    rows = "".join(f"{'x' * MEMBER_ID_CHARS_MAX}{n},Eva,a@x.example\n" for n in (1, 2))
    uploaded = read_list(f"member no,name,email\n{rows}".encode(), "list.csv", [])
    sent_back = read_list(uploaded.text().encode(), "list.csv", [])
    assert len(uploaded.members) == len(sent_back.members) == 2


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("Zoë Díaz,a@x.example", "Zoe Diaz,b@x.example"),
        ("François Müller,", '"Müller, François",'),
        ("Jörg Müller,", "Joerg Mueller,"),
        ("Robert Lee,lee@x.example", "Bob Lee,Lee@x.example"),
        ("Zoë Díaz,a@x.example", "Zoe Diaz,a@x.example"),
    ],
)
def test_other_spellings_and_shared_addresses_are_named_once(first, second):
    members = read_list(f"name,email\n{first}\n{second}\n".encode(), "list.csv", []).members
    warning, _ = listed_twice(members)
    assert all(each.name in warning for each in members)
