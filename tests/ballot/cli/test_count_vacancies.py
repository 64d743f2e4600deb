"""`ballot count` never guesses whether "Re-open nominations" can leave several seats vacant."""

from __future__ import annotations

import json
import shlex

import pytest
from msgspec.structs import replace

from ballot.cli.command_line import main
from ballot.election.counting.tally import NO_INPUTS
from ballot.election.edition import with_edition
from ballot.files.dataset import exported
from ballot.files.export.folder import save
from ballot.files.formats.writers import ballots_blt, ballots_csv
from ballot.files.tables.questions import Doubt
from ballot.web.results.export_job import names_in_files
from tests.ballot.election.counting.test_vacancies import ballots_of, new, stored

FILES = {
    "votes.csv": "Votes,Ann,Ben,Cy,RON\n60,3,2,4,1\n30,1,2,3,4\n10,2,1,3,4\n",
    "votes.blt": '4 3\n60 4 2 0\n30 1 0\n10 2 0\n0\n"Ann"\n"Ben"\n"Cy"\n"RON"\n"Committee"\n',
}


@pytest.fixture
def run(capsys, tmp_path, monkeypatch):
    """Runs the command beside `FILES`; returns exit code, output and errors."""
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    return lambda *words: (main(["count", *words]), *capsys.readouterr())


@pytest.mark.parametrize("file", FILES)
def test_a_program_gets_a_command_for_each_rule(run, file):
    code, output, errors = run(file, "--seats", "3", "--json")
    assert (code, output) == (2, "")
    assert "yes, which elects Ann:" in errors and "which elects Ann and Ben:" in errors

    commands = [shlex.split(line)[2:] for line in errors.splitlines() if "ballot count" in line]
    results = [json.loads(run(*words)[1]) for words in commands]
    assert [each["winners"] for each in results] == [["RON", "Ann"], ["RON", "Ann", "Ben"]]
    assert "ignored" not in str(results)


def test_a_person_is_asked(run, monkeypatch):
    asked: list[Doubt] = []
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setattr("ballot.cli.count._asked", lambda d: asked.append(d) or d.answers[0])
    _, output, _ = run("votes.blt")
    assert [each.question for each in asked] == ["Can 'RON' leave several seats vacant?"]
    assert "2 of 3 seats remain vacant" in output and "--read vacant=RON" in output


@pytest.mark.parametrize("options", [("--seats", "1"), ("--seats", "3", "--read", "withdrawn=RON")])
def test_nothing_is_asked_if_the_rule_cannot_matter(run, options):
    assert run("votes.blt", *options)[0] == 0


def test_nothing_is_asked_if_both_rules_elect_the_same_people(run, tmp_path):
    (tmp_path / "votes.blt").write_text(FILES["votes.blt"].replace("60 4 2", "12 4 2"))
    code, output, _ = run("votes.blt", "--json")
    assert (code, {*json.loads(output)["winners"]}) == (0, {"Ann", "Ben", "RON"})


def test_the_given_lot_decides_whether_the_rules_differ(run, tmp_path):
    """Ben and the copy of RON are tied for the last seat."""
    (tmp_path / "tie.blt").write_text('3 3\n8 3 0\n5 1 0\n3 2 0\n0\n"Ann"\n"Ben"\n"RON"\n"T"\n')
    codes = set()
    for lot in "123456":
        options = ("tie.blt", "--method", "stv-portland", "--lot", lot, "--json")
        winners = json.loads(run(*options, "--read", "vacant=RON")[1])["winners"]
        codes.add(code := run(*options)[0])
        assert code == (0 if "Ben" in winners else 2)
    assert codes == {0, 2}


def test_any_name_can_be_the_option_but_it_must_exist(run):
    assert json.loads(run("votes.blt", "--read", "vacant=ann", "--json")[1])["vacant"] == 1
    code, _, errors = run("votes.blt", "--read", "vacant=Nobody")
    assert code == 2 and "no option named 'Nobody'" in errors


@pytest.mark.parametrize(("edition", "winners"), [(replace, "axb"), (with_edition, "ax")])
def test_a_folder_is_counted_by_its_stored_rule(run, tmp_path, edition, winners):
    definition = edition(stored("approval"))
    box = ((n, choice) for choice, n in ballots_of(definition, ax=8, ab=2).items())
    save(exported(tmp_path / "vote", "club/vote", definition, box, NO_INPUTS))
    assert json.loads(run("vote", "--json")[1])["winners"] == [*winners]

    told = json.loads(
        run("vote", "--json", "--read", "vacant=Try again", "--read", "as-candidate")[1]
    )
    assert told["winners"] == [*winners]
    assert "as-candidate was ignored because this vote has its own rules" in told["notes"][1]


@pytest.mark.parametrize(
    ("write", "method"),
    [(ballots_blt, "stv-meek"), (ballots_csv, "schulze"), (ballots_csv, "approval")],
)
def test_a_download_without_rules_gets_the_question_whatever_the_name(run, tmp_path, write, method):
    definition = new(method)
    box = [(n, choice) for choice, n in ballots_of(definition, xa=6, ax=3, bc=1).items()]
    (tmp_path / "download").write_text(write(definition, box, names_in_files(definition.contest)))
    code, _, errors = run("download", "--method", method, "--seats", "3")
    assert code == 2 and "'None of the above: Try again' leave several seats vacant?" in errors
