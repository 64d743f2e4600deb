"""A clear heading beats a guess from the cells, and officers are asked about the rest."""

import pytest

from ballot.election.messages import VOTE
from ballot.office.database import OfficeError
from ballot.office.members.columns import UnclearColumns, columns_of, with_uses
from ballot.web.office.new_list import ShareColumn, list_of, read_list, table_of


def members(text, **options):
    return read_list(text.encode(), "list.csv", [], **options).members


@pytest.mark.parametrize(
    "headings",
    [
        "Parent Email,Email",
        "Email 2,Member's e-mail address",
        "Emergency email,Home email",
        "BuddyEmail,EmailAddress",
        "Email payeur,Courriel de l'adhérent",
        "E-Mail Arbeit,E-Mail-Adresse",
        "Correo del trabajo,Correo electrónico",
        "E-mail firmy,Adres e-mail",
        "E-mail werk,E-mailadres",
        "E-post arbete,E-post",
        "Робоча пошта,Електронна пошта",
        "بريد العمل,البريد الإلكتروني",
    ],
)
def test_the_members_own_addresses_beat_a_fuller_column(headings):
    found = members(f"Name,{headings}\nAnn,p@x.org,ann@x.org\nBo,q@x.org,")
    assert [member.email for member in found] == ["ann@x.org", ""]


@pytest.mark.parametrize(
    "text",
    [
        "Emergency Contact Name,Member Last Name,Member First Name,Email\nPat,Lee,Ann,",
        "Parent name,Player surname,Player first name,ID\nPat,Lee,Ann,7",
        "Nom payeur,Nom adhérent,Prénom adhérent\nPat,Lee,Ann",
        "Nome genitore,Cognome,Nome\nPat,Lee,Ann",
        "First name,Last name,Full name\nAnn,Lee,Ann Lee",
        "Name,Parent email,Email\nAnn Lee,p@x.org,",
    ],
)
def test_nothing_is_taken_from_another_persons_columns(text):
    assert [(member.name, member.email) for member in members(text)] == [("Ann Lee", "")]


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "Name,Home email,Work email\nAnn,a@x.org,b@x.org",
        "Name,Email,Email\nAnn,a@x.org,b@x.org",
        "Name,Emergency email\nAnn,a@x.org",
        "Skipper name,Boat name,Email\nAnn,Gull,a@x.org",
        "Member,Team name,Email\nAnn,Gulls,a@x.org",
        "Name,Sprache,Langue\nAnn,de,fr",
        "Name,Vollmacht,Mandataire\nAnn,Bo,Cy\nBo,,\nCy,,",
    ],
)
def test_unclear_columns_are_a_question_until_an_officer_chooses(text):
    people = table_of(text.encode(), "list.csv")
    with pytest.raises(UnclearColumns, match=people.headings[1]):
        list_of(people, [])
    assert list_of(with_uses(people, ["0:name"]), []).members[0].name == "Ann"


def test_other_peoples_addresses_are_not_preselected():
    people = table_of(b"Name,Emergency email\nAnn,p@x.org", "list.csv")
    assert [column.use for column in columns_of(people, None)] == ["name", ""]


def test_a_clear_heading_of_shares_wins_whatever_its_cells():
    text = "Name,Shares sold,Shares\nAnn,5,1\nBo,7,"
    assert [member.share for member in members(f"{text}1", shares=ShareColumn())] == [VOTE, VOTE]
    with pytest.raises(OfficeError, match="two"):
        members(f"{text}two", shares=ShareColumn())


def test_a_proxy_can_be_spelled_differently_unless_two_members_fit():
    text = "name,proxy\nBo,Roy Rene\nRené Roy,\n"
    assert members(text)[0].proxy.name == "René Roy"
    with pytest.raises(OfficeError, match="More than one"):
        members(f"{text}Rene Roy,")


def test_addresses_within_the_names_need_no_question():
    assert members("Name,Mail\nAnn Lee <a@x.org>,")[0].email == "a@x.org"
