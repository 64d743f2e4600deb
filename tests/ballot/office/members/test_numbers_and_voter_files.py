"""Numbers on cards tell members apart and find them. Voter files of other programs are read."""

from __future__ import annotations

import pytest

from ballot.files.lists.links import Links, with_members
from ballot.files.lists.people import read_people
from ballot.files.lists.voter_files import belenios_voters
from ballot.files.reading import FileError
from ballot.office.database import Member
from ballot.office.members.columns import columns_of
from ballot.office.members.duplicates import listed_twice
from ballot.office.members.member_list import members_of
from ballot.office.members.proxies import with_proxies
from ballot.office.members.search import find_members
from ballot.web.office.new_list import read_list


@pytest.fixture
def read(tmp_path):
    def people(text, notes=None, **options):
        (tmp_path / "list.csv").write_text(text)
        return read_people(tmp_path / "list.csv", notes, **options)

    return people


def rows(people):
    return [tuple(person.cells.values()) for person in people.people]


@pytest.mark.parametrize(
    "heading", ["Student ID", "student_number", "Staff No.", "Matrikelnummer", "Numéro étudiant"]
)
def test_a_student_number_reveals_a_repeat_and_tells_namesakes_apart(read, heading):
    lines = "71,Jo Lee,a@x.org\n72,Jo Lee,b@x.org\n72,J. Lee,c@x.org\n"
    people = read(f"{heading},Name,Email\n{lines}")
    warning, _ = listed_twice(members_of(people))
    assert warning.startswith("The member number 72 is on the list more than once")
    assert columns_of(people, None)[0].use == "number"


def test_a_member_number_beats_a_student_number(read):
    (member,) = members_of(read("Student ID,Member number,Name\n71,5,Jo Lee\n"))
    assert member.member_id == "5"


def test_a_student_id_names_a_proxy_only_if_no_name_does(read):
    people = read("Student ID,Name,Proxy\nbo,Ann,\n72,Bo,\n73,Cy,Bo\n74,Di,72\n")
    members = with_proxies(people, members_of(people))
    assert [each.proxy.name for each in members[2:]] == ["Bo", "Bo"]


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("731003", ["Bo", "Ann"]),
        ("0731 003", ["Bo"]),
        ("ab12", ["Cy"]),
        ("7310", ["Ann"]),
        ("0", ["Ann"]),
        ("", ["Ann", "Bo", "Cy", "Di"]),
    ],
)
def test_a_whole_number_finds_its_member_first(read, typed, names):
    text = "Member number,Name,Email\n5,Ann,731003@x.org\n00731003,Bo,\nAB-12,Cy,\n,Di,\n"
    assert [each.name for each in find_members(typed, members_of(read(text)))] == names


@pytest.mark.parametrize(
    "text",
    [
        "password,ann,a@x.org,Ann Lee\npassword,b@x.org,b@x.org,Bo Ruiz\n",
        "password;1;a@x.org;Ann Lee\npassword;2;b@x.org;Bo Ruiz\n",
        "ann,a@x.org,Ann Lee\nS17,b@x.org,Bo Ruiz\n",
    ],
)
def test_a_voter_file_of_helios_is_read(read, text):
    assert rows(read(text)) == [("a@x.org", "Ann Lee"), ("b@x.org", "Bo Ruiz")]


def test_only_a_line_without_an_address_is_said_to_have_none(read):
    with pytest.raises(FileError, match=r":2: 'github bo' has no email address") as error:
        read("password,ann,a@x.org,Ann Lee\ngithub,bo\n")
    assert ":1:" not in str(error.value)
    with pytest.raises(FileError, match=r"whether 'Bo Ruiz' belongs to a@x\.org or is another"):
        read("Ann,a@x.org,Bo Ruiz\n")


def test_the_weights_of_belenios_are_not_part_of_the_names(read):
    notes = []
    people = read("a@x.org,ann,3\nb@x.org,,2\nc@x.org\n", notes)
    assert rows(people) == [("a@x.org", "ann", "3"), ("b@x.org", "", "2"), ("c@x.org", "", "1")]
    assert notes == ["The column “weight” is not used, because each member has one vote."]


@pytest.mark.parametrize(
    ("text", "by", "names"),
    [
        ("a@x.org,Flat,1\na@x.org,Flat,2\n", "", ["Flat 1", "Flat 2"]),
        ("a@x.org,Ann,0171234\nb@x.org,Bo,0179\n", "", ["Ann 0171234", "Bo 0179"]),
        ("a@x.org,ann,3\nb@x.org,bo,2\n", "Name", ["ann 3", "bo 2"]),
    ],
)
def test_a_number_that_can_identify_a_member_stays_in_the_name(read, text, by, names):
    assert [name for _, name in rows(read(text, by=by))] == names


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("a@x.org,ann,3\nb@x.org,,2\nc@x.org\n", ["ann 3", "b@x.org", "c@x.org"]),
        ("a@x.org,ann,3\nb@x.org,,2\nc@x.org\n", ["ann", "b@x.org", "c@x.org"]),
        ("password,ann,a@x.org\npassword,bo,b@x.org\n", ["password ann", "password bo"]),
        ("Student ID,Name,Email\n7,Ann,a@x.org\n7,Bo,b@x.org\n", ["Ann", "Bo"]),
    ],
)
def test_a_list_that_is_added_again_has_the_stored_names(text, stored):
    """A sealed vote knows its members by name and address. It adds none if there is a note."""
    present = [
        Member(number=n + 1, name=name, email=f"{'abc'[n]}@x.org") for n, name in enumerate(stored)
    ]
    notes = []
    again = read_list(text.encode(), "list.csv", notes, present=present).members
    assert not notes
    assert [(m.name, m.email) for m in again] == [(m.name, m.email) for m in present]


@pytest.mark.parametrize(("first", "then"), [("email", "name"), ("name", "email")])
def test_a_voter_file_gives_no_second_code_by_another_column(read, first, then):
    text = "a@x.org,ann,3\nb@x.org,bo,2\n"
    links = with_members(Links(()), read(text, by=first), first, lambda: "old")
    assert with_members(links, read(text, by=then), then, lambda: "new").members == links.members


def test_a_number_that_was_saved_with_a_decimal_is_the_same_number(read):
    members = members_of(read("Member number,Name\n7101.0,Ann\n71010,Bo\n7101,Cy\n7.000,Di\n"))
    for typed, names in {"7101": ["Ann", "Cy"], "71010": ["Bo"], "7000": ["Di"]}.items():
        assert [each.name for each in find_members(typed, members)] == names
    assert "Ann (no address) and Cy" in listed_twice(members)[0]


def test_a_number_after_a_capitalised_word_stays_in_the_name():
    assert belenios_voters([["a@x.org", "Flat", "1"]]) is None
    assert belenios_voters([["a@x.org", "ann", "1"]]) == [("a@x.org", "ann", "1")]
