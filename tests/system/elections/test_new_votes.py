"""What `ballot create` and the client do to a new vote, and what they leave of a stored one."""

import asyncio
import csv
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from ballot.client import new_id
from ballot.election import messages as m
from ballot.election.codes import code_hashes
from ballot.office.draft.election_file import read_election_file
from tests.system.elections.clusters import IN_MEMORY

MEMBERS = "name,email\n" + "".join(f"Member {n},m{n}@x.org\n" for n in range(3))
MOTION = "{title: Boat, method: motion, candidates: {yes: 'Yes', no: 'No'}}"
IRV = "method: irv\ncandidates: {ann: Ann, bo: Bo}\n"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "members.csv").write_text(MEMBERS)
    return tmp_path


@pytest.fixture
def key():
    return f"lake/{new_id().hex()}"


def create(cluster, key, text):
    Path("vote.yaml").write_text(f"key: {key}\n{text}")
    return cluster.ballot("create", "vote.yaml")


def codes(folder):
    with (folder / "members-links.csv").open() as file:
        return [row["code"] for row in csv.DictReader(file)]


def created_by_program(cluster, key, definition, how="command"):
    """Returns the refusal, or the definition as it is stored."""

    async def run():
        async with cluster.elections() as elections:
            command = m.CreateElection(
                command_id=new_id(), key=key, actor="me", definition=definition
            )
            answer = await getattr(elections, how)(command)
            if isinstance(answer, m.Refused):
                return answer
            return (await elections.projection(key, "definition")).value

    return asyncio.run(run())


def chair(method, **rules):
    candidates = (m.Candidate("ann", "Ann"), m.Candidate("bo", "Bo"))
    return m.Definition("Chair", m.Contest("question", method, candidates, m.Rules(**rules)))


@IN_MEMORY
def test_the_client_gives_an_election_the_rules_of_its_method(cluster, key):
    stored = created_by_program(cluster, key, chair("stv-scottish-wigm"))
    assert stored["contest"]["rules"]["tie"] == "most-recent-difference-then-lot"
    assert stored["edition"] == 2


@IN_MEMORY
def test_the_client_refuses_a_rule_without_effect(cluster, key):
    refused = created_by_program(cluster, key, chair("irv", quorum=5))
    assert refused.reason == "bad_definition"
    assert "min_turnout" in refused.text


@IN_MEMORY
@pytest.mark.parametrize("people", ["", "people: members.csv\n"])
def test_a_file_with_a_rule_without_effect_creates_nothing(cluster, key, folder, people):
    done = create(cluster, key, f"title: Chair\n{people}{IRV}rules: {{quorum: 2}}")

    assert done.returncode == 2
    assert "min_turnout" in done.stderr
    assert not (folder / "members-links.csv").exists()
    assert "there is no election" in cluster.ballot("open", key).stderr


@IN_MEMORY
def test_the_file_of_a_stored_vote_still_updates_its_links(cluster, key, folder):
    text = (
        "title: Motion #3\npeople: members.csv\ntime_zone: UTC\nmethod: approval\nseats: 2\n"
        "candidates: {ann: Ann, bo: Bo, ron: Re-open nominations}\nrules: {quorum: 2}"
    )
    assert create(cluster, key, text).returncode == 2
    (definition,) = read_election_file(folder / "vote.yaml", [], []).definitions().values()
    known = ["AAAA-AAAA-AAAA-AAA" + letter for letter in "ABC"]
    paper = m.Paper(key, (key,), 3, m.roll_hash(code_hashes(known)))
    created_by_program(cluster, key, replace(definition, paper=paper), "send")
    rows = "".join(f"Member {n},m{n}@x.org,{code},\n" for n, code in enumerate(known))
    (folder / "members-links.csv").write_text(f"name,email,code,link\n{rows}")

    done = create(cluster, key, text)

    assert done.returncode == 0, done.stderr
    assert "has no effect" in done.stderr
    assert f"/vote/{key}#{known[0]}" in (folder / "members-links.csv").read_text()


@IN_MEMORY
@pytest.mark.parametrize(
    ("option", "elected"),
    [
        ("Re-open nominations", {"ann"}),
        ("{name: Nobody else, none_of_the_above: true}", {"ann"}),
        ("{name: Nobody, none_of_the_above: false}", {"ann", "bo"}),
    ],
)
def test_a_file_flags_the_option_that_rejects_the_candidates(cluster, key, option, elected):
    text = f"title: Board\nmethod: approval\nseats: 3\ncandidates: {{ann: A, bo: B, ron: {option}}}"
    assert create(cluster, key, text).returncode == 0
    cluster.ballot("open", key)
    for number, other in enumerate(["ron", "ron", "bo"]):
        cluster.ballot("cast", key, "--credential", f"c{number}", "ann", other)
    cluster.ballot("close", key)

    result = json.loads(cluster.ballot("results", key, "--json").stdout)

    assert {*result["winners"]} - {"ron"} == elected


@IN_MEMORY
def test_a_ballot_cannot_say_both_yes_and_no(cluster, key):
    create(cluster, key, "title: Boat\nmethod: motion\ncandidates: {yes: 'Yes', no: 'No'}")
    cluster.ballot("open", key)
    done = cluster.ballot("cast", key, "--credential", "c", "yes", "no")
    assert "at most 1 allowed" in done.stderr


@IN_MEMORY
@pytest.mark.parametrize("last_step", ["certify", "void"])
def test_the_links_file_loses_its_codes_when_the_whole_vote_is_over(
    cluster, key, folder, last_step
):
    text = f"title: Meeting\npeople: members.csv\nquestions: [{MOTION}, {MOTION}]"
    create(cluster, key, text)
    cluster.ballot("remove-voters", key, "m1@x.org", "--new-code")
    known = codes(folder)
    for step in ("open", "close"):
        cluster.ballot(step, key)

    assert cluster.ballot("certify", f"{key}-1").returncode == 0
    assert codes(folder) == known
    done = cluster.ballot(last_step, f"{key}-2", "--json")

    assert done.returncode == 0
    assert "removed the codes" in done.stderr
    rows = "".join(f"Member {n},m{n}@x.org,,,\n" for n in range(3))
    assert (folder / "members-links.csv").read_text() == f"name,email,code,link,second link\n{rows}"
    assert "delete or rename it" in create(cluster, key, text).stderr


@IN_MEMORY
def test_a_links_file_elsewhere_is_cleared_by_a_second_run(cluster, key, folder):
    create(cluster, key, f"title: Chair\npeople: members.csv\n{IRV}")
    moved = (folder / "members-links.csv").rename(folder / "moved.csv")
    for step in ("open", "close"):
        cluster.ballot(step, key)

    assert "delete it" in cluster.ballot("certify", key).stderr
    cluster.ballot("certify", key, "--links", "moved.csv")

    assert "/vote/" not in moved.read_text()
