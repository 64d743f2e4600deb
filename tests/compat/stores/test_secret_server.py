"""The secret vote that `secret_server.py` has left open is finished, with all its ballots."""

import json

import pytest

from tests.compat.releases import archives
from tests.compat.stores.secret_server import NO, make_secret_server
from tests.compat.stores.server import PASSPHRASE
from tests.system.server.servers import CODE, Server
from tests.system.server.test_backup_journey import act
from tests.system.visitors.officers import Browser
from tests.system.visitors.secret_votes import SecretVote


def today(data):
    make_secret_server(data / "secret-server")


pytestmark = pytest.mark.parametrize("archive", [*archives("-stores", after="b02f575b"), today])


@pytest.fixture
def folder(data):
    return data / "secret-server"


@pytest.fixture
def vote(folder):
    return json.loads((folder / "vote.json").read_text())


def test_a_moved_server_finds_its_key_folder(folder, vote):
    with Server(folder / "votes") as server:
        assert server.working_key(vote["key"]), "an officer's link would be needed to unlock it"
        # Without `keys.defaults`, the former place would count as the administrator's choice.
        assert server.file.key_dir.startswith(str(server.state_home))
        finish(server, vote)


def test_the_link_of_an_officer_unlocks_the_restored_backup(folder, vote):
    restore = ("--restore", str(folder / "votes.backup"))
    with Server(folder / "restored", *restore, typed=PASSPHRASE) as server:
        finish(server, vote)


def finish(server, vote):
    server.run(lambda elections: elections.outcome(vote["key"]))  # waits for the writer
    ann = Browser(server, CODE, vote["link"])
    SecretVote.of_officers(server, vote["key"], codes=vote["codes"]).cast(NO)
    act(ann, vote["path"], "close")
    (result,) = SecretVote.of_officers(server, vote["key"]).results()
    assert (result.tally["yes"], result.tally["no"]) == (3, 2)
