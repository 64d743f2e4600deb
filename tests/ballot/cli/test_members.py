"""What the commands for members find out before they write anything."""

from __future__ import annotations

import asyncio
import os
import re
import sys
import textwrap
from pathlib import Path
from typing import Any

import pytest

from ballot.cli.command_line import ConsoleError
from ballot.cli.members import (
    _confirm_accents,
    _default_column,
    _language_notes,
    _linked_twice,
    _links_text,
    _voters,
    find_links,
)
from ballot.cli.nodes import NodeAnswer, wrong_clocks
from ballot.cluster.embedded import ClusterError, public_urls
from ballot.cluster.node import NodeFile, SiteOptions, site_addresses
from ballot.files.lists.links import LinkedMember, Links
from ballot.files.lists.people import People, PersonRow, read_people
from ballot.office.draft.election_file import FILE_EXAMPLE, BadFile, PaperFile, read_election_file
from tests.support.errors import raises

PEOPLE = {"Ann": "Polski", "Bo": "", "Cy": "Klingon"}
ONE = """
key: lake/site
title: A site
people: members.csv
about: For the fair.
method: irv
candidates: {1: One, 2: {name: Two, about: The second}}
"""


def definitions(folder: Path, text: str) -> Any:
    (folder / "site.yaml").write_text(text)
    file = read_election_file(folder / "site.yaml")
    assert isinstance(file, PaperFile)
    return file.definitions()


def test_one_question_stands_in_the_file_itself(tmp_path: Path) -> None:
    times = "opens: 2027-01-24 09:00\ncloses: 2027-07-31 18:00\ntime_zone: Europe/Berlin\n"
    (key,) = found = definitions(tmp_path, ONE + times)
    assert (key, found[key].roll, found[key].about) == ("lake/site", "codes", "For the fair.")
    assert found[key].contest.candidates[1].about == "The second"
    assert (found[key].opens, found[key].closes) == (1_800_777_600_000, 1_817_049_600_000)


@pytest.mark.parametrize(
    ("more", "problem"),
    [
        ("closes: tomorrow", "'tomorrow' is not a time; expected one like 2027-01-31 18:00"),
        ("time_zone: Berlin", "unknown time zone 'Berlin'; expected one like Europe/Berlin"),
        ("closes: 2027-03-28 02:30\ntime_zone: Europe/Berlin", "does not exist in Europe/Berlin"),
        ("opens: 2027-02-01 00:00\ncloses: 2027-01-01 00:00", "would close before it opens"),
        ("voters: voters.txt", "unknown field `voters`"),
        ("questions: []", "unknown field `method`"),
    ],
)
def test_wrong_files_of_members(tmp_path: Path, more: str, problem: str) -> None:
    with pytest.raises(BadFile) as error:
        definitions(tmp_path, f"{ONE}{more}\n")
    assert problem in str(error.value) and "site.yaml: " in str(error.value)


def test_the_example_of_the_help_is_valid(tmp_path: Path) -> None:
    example = FILE_EXAMPLE.partition("in a browser:\n")[2].partition("\n\n")[0]
    assert list(definitions(tmp_path, textwrap.dedent(example))) == ["lake/board-1", "lake/board-2"]


def test_fields_for_members_need_a_list(tmp_path: Path) -> None:
    with pytest.raises(
        BadFile, match=r"`about` needs a list of members: add `people: members.csv`"
    ):
        definitions(tmp_path, ONE.replace("people: members.csv\n", ""))


# --- addresses ---------------------------------------------------------------------------------


def test_links_lead_to_the_own_community_and_another_one() -> None:
    def node(**web: Any) -> NodeFile:
        return NodeFile(name="NY-A-1", listen="x:1", token_file="t", web=SiteOptions(**web))

    urls = public_urls("https://{community}.example.org")
    assert site_addresses(node(sites=urls)) == ["https://ny.example.org", "https://tx.example.org"]
    assert site_addresses(node(public_name="ny.example.org")) == ["https://ny.example.org"]
    assert site_addresses(node()) == ["http://127.0.0.1:7480"]


@pytest.mark.parametrize(
    "pattern",
    [
        "{community}.example.org",
        "https://example.org/{community}",
        "https://example.org",
        "ftp://x",
    ],
)
def test_each_site_needs_a_host_name(pattern: str) -> None:
    with raises(ClusterError, "host name", "{community}"):
        public_urls(pattern)


def test_a_column_language_gives_links_in_this_language(capsys: pytest.CaptureFixture[str]) -> None:
    cells = [{"name": name, "language": code} for name, code in PEOPLE.items()]
    members = tuple(LinkedMember(each, ("CODE",)) for each in cells)
    text = _links_text(Links(("name", "language"), members), "lake/site", ["https://x"])
    asked = [re.search(r"/vote/lake/site(.*?)#CODE", line)[1] for line in text.splitlines()[1:]]
    assert asked == ["?lang=pl", "", ""]
    rows = tuple(PersonRow(line, each) for line, each in enumerate(cells, start=2))
    (problem,) = _language_notes(People(Path("list.csv"), ("name", "language"), rows))
    assert problem.startswith(
        "list.csv:4: “Klingon” is not a language that this site offers. Use one of these: en, "
    )


def test_only_one_file_has_the_links_of_an_election(tmp_path: Path) -> None:
    (tmp_path / "a-links.csv").write_text("https://x/vote/lake/site?lang=pl#1")
    (tmp_path / "b-links.csv").write_text("https://x/vote/lake/site-1#1")
    assert find_links(tmp_path, "lake/site") == tmp_path / "a-links.csv"
    (tmp_path / "c-links.csv").write_text("https://x/vote/lake/site#1")
    with raises(ConsoleError, "2 files", "lake/site"):
        find_links(tmp_path, "lake/site")


# --- clocks ------------------------------------------------------------------------------------


def test_clocks_that_are_wrong_by_more_than_five_seconds() -> None:
    ahead = {"a": 0.1, "b": -4.9, "c": 7.0, "d": -60.0, "e": 0.0}
    nodes: dict[str, NodeAnswer | None] = {n: NodeAnswer("", s) for n, s in ahead.items()}
    assert wrong_clocks({**nodes, "old": NodeAnswer("0.1.0"), "away": None}) == {
        "c": 7.0,
        "d": -60.0,
    }
    this_machine = {n: NodeAnswer("", 30.0) for n in "abc"}
    assert wrong_clocks({**this_machine}) == {}


def test_a_second_link_for_a_member_number_gets_a_warning() -> None:
    first = LinkedMember({"member no": "7"}, ("A",))
    removed = LinkedMember({"member no": "7"}, ("A",), removed=True)
    second = LinkedMember({"member no": "7", "name": "Eva"}, ("B",))
    links = Links(("member no", "name"), (first, second))
    assert "member number 7" in _linked_twice(Path(), links, known=1)[0]
    assert not _linked_twice(Path(), links, known=2)
    assert not _linked_twice(Path(), Links(links.headings, (removed, second)))


@pytest.mark.parametrize(("code", "warns"), [("first1", False), ("second2", True)])
def test_a_voter_with_two_codes_gets_a_warning(tmp_path: Path, code: str, warns: bool) -> None:
    (tmp_path / "voters.csv").write_text(f"name,code\nEva,first1\nEva,{code}\n")
    notes = list[str]()
    _voters(tmp_path / "voters.csv", notes)
    assert any("more than once" in note for note in notes) == warns


def test_two_columns_of_addresses_are_a_question_or_a_warning(tmp_path, capsys):
    cells = {"Home email": "a@x.org", "Work email": "b@x.org"}
    people = People(tmp_path / "list.csv", (*cells,), (PersonRow(2, cells),))
    with pytest.raises(ConsoleError, match="--by 'Home email' or --by 'Work email'"):
        _default_column(people, ask=True)
    assert _default_column(people, ask=False) == "Home email"
    assert "'Home email'" in capsys.readouterr().err


def people_in(folder, encoding, names=("Ann Lee", "Łukasz Wałęsa")):
    (folder / "list.csv").write_text("\n".join(["name", *names]), encoding=encoding)
    return read_people(folder / "list.csv")


def confirm_on_a_terminal(people, typed, *, ask=True):
    """Returns the warnings."""
    warnings = []
    keyboard, terminal = os.openpty()
    with (
        open(keyboard, "wb", buffering=0) as keys,
        open(terminal) as stdin,
        open(os.dup(terminal), "w") as stderr,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(sys, "stdin", stdin)
        patch.setattr(sys, "stderr", stderr)
        keys.write(typed)
        asyncio.run(_confirm_accents(people, warnings.extend, ask=ask))
    return warnings


def test_a_terminal_confirms_accents_that_are_a_guess(tmp_path):
    people = people_in(tmp_path, "cp1250")
    warnings = confirm_on_a_terminal(people, b"Y\n")
    assert warnings == [f"{people.file}: check the accents in “£ukasz Wa³êsa”"]


@pytest.mark.parametrize("typed", [b"n\n", b"\n", b"\x04"])
def test_any_answer_but_yes_saves_nothing(tmp_path, typed):
    with raises(ConsoleError, "nothing was saved", "CSV UTF-8"):
        confirm_on_a_terminal(people_in(tmp_path, "cp1250"), typed)


def test_json_gets_no_question_about_accents(tmp_path):
    assert confirm_on_a_terminal(people_in(tmp_path, "cp1250"), b"n\n", ask=False)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_known_encoding_needs_no_confirmation(tmp_path, encoding):
    assert confirm_on_a_terminal(people_in(tmp_path, encoding), b"n\n") == []


def test_a_long_list_shows_its_first_accented_names_and_each_other_accent(tmp_path):
    names = [f"Müller {number}" for number in range(30)]
    people = people_in(tmp_path, "cp1250", [*names, "Paweł"])
    assert people.doubtful_cells() == [*names[:10], "Pawe³"]


def test_the_code_fence_of_a_chat_is_no_member(tmp_path):
    (tmp_path / "list.csv").write_text("```csv\nname,email\nAnn,a@x.org\n```\n")
    assert [each.cells["name"] for each in read_people(tmp_path / "list.csv").people] == ["Ann"]
