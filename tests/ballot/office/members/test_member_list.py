"""Lists of members as clubs have them: every member gets a link, or the list is refused."""

from __future__ import annotations

from email.utils import parseaddr
from time import thread_time

import pytest

from ballot.files.lists.people import read_people
from ballot.files.reading import FileError
from ballot.office.database import OfficeError
from ballot.office.members.member_list import mail_address, members_of, shared_lines, totals


def members(folder, text):
    file = folder / "list.csv"
    file.write_text(text)
    return [(member.name, member.email) for member in members_of(read_people(file))]


@pytest.mark.parametrize("heading", ["email", "E-Mail", "Mailadresse", "e_mail", "Email address"])
def test_the_heading_names_the_column_of_addresses_however_few_there_are(tmp_path, heading):
    text = f"name,{heading},notes\nAnn,,a@old\nBo,b@x.org,\nCy,,c@old\nDee,,d@old\n"
    assert members(tmp_path, text) == [("Ann", ""), ("Bo", "b@x.org"), ("Cy", ""), ("Dee", "")]


@pytest.mark.parametrize(
    "text",
    [
        "Ann Lee <a@x.org>, Bo Ruiz <b@x.org>",
        "Ann Lee <a@x.org>; Bo Ruiz <b@x.org>;\n",
        '"Ann Lee" <a@x.org>, "Bo Ruiz" <b@x.org>',
        "'Ann Lee' <a@x.org>\n'Bo Ruiz' <b@x.org>\n",
        "Ann Lee<mailto:a@x.org>\nBo Ruiz b@x.org\n",
        "Ann Lee\ta@x.org\nBo Ruiz\tb@x.org\n",
        "Ann,Lee,a@x.org\nBo,Ruiz,b@x.org\n",
        "1;Ann Lee;a@x.org\n2;Bo Ruiz;b@x.org\n",
        "1. Ann Lee (a@x.org)\n2. Bo Ruiz (b@x.org)\n",
        "a@x.org, Ann Lee\nb@x.org, Bo Ruiz\n",
        "- Ann Lee: a@x.org\n- Bo Ruiz: b@x.org\n",
        "To: Ann Lee <a@x.org>\nCc: Bo Ruiz <b@x.org>",
    ],
)
def test_a_list_without_headings_has_all_its_members(tmp_path, text):
    assert members(tmp_path, text) == [("Ann Lee", "a@x.org"), ("Bo Ruiz", "b@x.org")]


@pytest.mark.parametrize(
    "text",
    [
        "Name,Mail\nAnn Lee <a@x.org>,\nBo Ruiz <b@x.org>,\n",
        "first,last,email\nAnn,Lee,a@x.org\nBo,Ruiz,b@x.org\n",
        "Name;Vorname;E-Mail\nLee;Ann;a@x.org\nRuiz;Bo;b@x.org\n",
        "Name of the member\tE-Mail\nAnn Lee\ta@x.org\nBo Ruiz\tb@x.org\n",
    ],
)
def test_headings_say_which_columns_make_a_name(tmp_path, text):
    assert members(tmp_path, text) == [("Ann Lee", "a@x.org"), ("Bo Ruiz", "b@x.org")]


@pytest.mark.parametrize(
    "text",
    ["a@x.org, b@x.org", "a@x.org;b@x.org;", "a@x.org b@x.org", '"a@x.org" <a@x.org>\nb@x.org'],
)
def test_addresses_alone_are_members(tmp_path, text):
    assert members(tmp_path, text) == [("a@x.org", "a@x.org"), ("b@x.org", "b@x.org")]


def test_an_address_above_the_headings_is_a_title(tmp_path):
    text = "Questions to secretary@x.org\nname,email\nAnn,a@x.org\n"
    assert members(tmp_path, text) == [("Ann", "a@x.org")]


def test_an_owner_in_the_first_line_is_no_heading(tmp_path):
    found = members(tmp_path, "Ann,owner,a@x.org\nBo,tenant,b@x.org\n")
    assert [address for _, address in found] == ["a@x.org", "b@x.org"]


def test_a_name_of_a_mail_program_keeps_its_comma(tmp_path):
    text = '"Lee, Ann" <a@x.org>; Ruiz, Bo <b@x.org>'
    assert members(tmp_path, text) == [("Lee, Ann", "a@x.org"), ("Ruiz, Bo", "b@x.org")]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("Ann <a@x.org>, Bo Ruiz\nCy <c@x.org>\n", ":1: 'Bo Ruiz' has no email address;"),
        ("Ann <a@x.org>\nBo Ruiz\nCy <c@x.org>\n", ":2: 'Bo Ruiz' has no email address;"),
        ("name,email\nAnn,a@x.org\nBo,b@x.org; c@x.org\n", "Line 3: “b@x.org; c@x.org” is not a"),
    ],
)
def test_a_line_that_could_hide_a_member_is_named(tmp_path, text, says):
    with pytest.raises((FileError, OfficeError)) as caught:
        members(tmp_path, text)
    assert says in str(caught.value)


@pytest.mark.parametrize("name", ["Sum Li", "Jo 2", "Members Bar", "总", "Nombre", "Ann\n2"])
def test_a_name_is_no_total(tmp_path, name):
    text = f'name,email\n"{name}",\nBo,b@x.org\n007,bond@x.org\n'
    (tmp_path / "list.csv").write_text(text)
    assert totals(members_of(read_people(tmp_path / "list.csv"))) == []


@pytest.mark.parametrize("name", ["Ann & Bo Lee", "Ann und Bo Lee", "Ann Lee\nBo Lee", "Ann+Bo"])
def test_two_people_in_one_cell_are_named(tmp_path, name):
    (tmp_path / "list.csv").write_text(f'name,email\n"{name}",\nAndy Sandund,x@x.org\n')
    (note,) = shared_lines(read_people(tmp_path / "list.csv"))
    assert note.startswith(f"“{' '.join(name.split())}”: each line gets only one vote.")


def test_a_column_that_gives_members_different_weights_is_named(tmp_path):
    """Only with different weights: one vote for each is what they have."""
    notes = []
    for heading, first in (("Votes", 2), ("Anzahl Stimmen", 1), ("share %", "12,5 %"), ("Lot", 3)):
        (tmp_path / "list.csv").write_text(f'name;{heading}\nAnn;"{first}"\nBo;1\nCy;\n')
        read_people(tmp_path / "list.csv", notes)
    assert notes == [
        f"The column “{heading}” is not used, because each member has one vote."
        for heading in ("Votes", "share %")
    ]


def test_father_and_son_have_different_member_numbers(tmp_path):
    same = "Jo Lee,jo@x.org"
    for heading in ("Mitglieds-Nr.", "Mitgl.-Nr.", "member number", "Member #"):
        text = f"{heading},name,email\n7,{same}\n8,{same}\n"
        assert members(tmp_path, text) == [("Jo Lee", "jo@x.org")] * 2
    for heading, number in (("Member ID", 7), ("No", 8)):  # the second one may count the lines
        with pytest.raises(OfficeError, match=r"as on line 2\. .* “member number” column"):
            members(tmp_path, f"{heading},name,email\n7,{same}\n{number},{same}\n")


@pytest.mark.long
def test_a_long_line_is_read_in_one_go(tmp_path):
    began = thread_time()
    for part in ("x", ".", "@ ", "a@.", "<"):
        with pytest.raises((FileError, OfficeError)):
            members(tmp_path, f"a@x.org\nname {part * 20_000}\n")
        assert mail_address(part * 20_000) is None
    assert thread_time() - began < 5  # it would take minutes if each letter was a new begin


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("ann@example.org", "ann@example.org"),
        (" Ann Lee <ann@example.org> ", "ann@example.org"),
        ('"Lee, Ann" <o\'neil+x/y@example.org>', "o'neil+x/y@example.org"),
        ("zoë@münchen.example", "zoë@münchen.example"),
        ("ann@उदाहरण.भारत", "ann@उदाहरण.भारत"),
    ],
)
def test_an_address_is_read_as_it_is(text, address):
    assert mail_address(text) == address == parseaddr(address)[1]


ODD = [
    *(
        "[x]@example.org",
        "a:b@example.org",
        "a(b)@example.org",
        "a..b@example.org",
        ".a@example.org",
    ),
    *("a@b@example.org", "ann@example", "a b@example.org", "<a@x.example> <b@x.example>"),
    *("ann@exa\u2028mple.org", "ann@ü-.example", "a\\b@example.org", "a;b@example.org"),
]


@pytest.mark.parametrize("text", ODD)
def test_an_odd_address_is_refused(text):
    assert mail_address(text) is None


def test_the_only_address_of_a_list_can_be_wrong(tmp_path):
    file = tmp_path / "members.csv"
    file.write_text("name,email\nAnn,ann at example.org\n")
    with pytest.raises(OfficeError, match=r"2.*“ann at example.org”.*email"):
        members_of(read_people(file, []))


def test_the_error_names_the_line_of_an_odd_address(tmp_path):
    file = tmp_path / "members.csv"
    file.write_text("name,email\nAnn,ann@example.org\nBen,a:b@example.org\nCy,c@example.org\n")
    with pytest.raises(OfficeError, match=r"3.*“a:b@example.org”.*email"):
        members_of(read_people(file))
