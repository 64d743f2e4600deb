"""A secret vote on a single server survives power cuts, and its key does not survive the vote."""

from __future__ import annotations

import secrets
from contextlib import closing

import pytest

pytest.importorskip("litestar")

from ballot.client import new_id
from ballot.election.messages import CloseElection, Recorded
from ballot.office.database import OfficeStore, office_file
from ballot.web.secret.key_file import KeyFile, keys_file
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from otp.testing import eventually
from tests.ballot.web.secret.one_server import files_with
from tests.support.browser import expect
from tests.system.elections.clusters import SECONDS_MAX
from tests.system.server.servers import Server
from tests.system.sites.test_one_holder import OF_A_CLUSTER
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, seen, verify
from tests.system.visitors.pages import request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.tabs import step

FIVE = b"name\nZoe\nYan\nAbe\nBo\nCy\n"


@pytest.mark.long
@pytest.mark.very_long
def test_a_secret_vote_survives_power_cuts_and_its_key_is_deleted(tmp_path, browser):
    def act(action):
        form = {"action": action, "id": secrets.token_hex(16), "seen": seen(ann, path)}
        assert ann.send(path, form).location == path

    def power_cut():
        server.power_cut()
        server.start()
        server.run(lambda elections: elections.outcome(key))  # waits for the writer

    def choose(code, answer):
        page.goto("about:blank")  # a link with another code alone would load nothing
        page.goto(f"{server.url}vote/{key}#{code}")
        expect(page.get_by_text(STATES["no ballot"].while_open)).to_be_visible()
        page.get_by_text(answer, exact=True).click()
        step(page, texts.CHECK, texts.IS_THIS_IT)

    async def close(elections):
        seen = (await elections.office(key)).changed
        command = CloseElection(command_id=new_id(), key=key, actor="Ann", seen=seen)
        assert isinstance(await elections.command(command), Recorded)
        return (await elections.outcome(key)).status.status

    with Server(tmp_path / "votes") as server, browser.new_context() as context:
        link = server.ballot("officer", "Ann").stdout.split()[-1]
        ann, page = Browser(server, server.code, link), context.new_page()
        path = ann.new_vote("A secret boat", secret="1")
        ann.send(f"{path}/members", {"revision": "1"}, file=FIVE)
        ann.seal(path)
        key = path.removeprefix("/office/")
        with closing(OfficeStore(office_file(server.run_dir, server.code))) as store:
            first, second, *others = (member.code for member in store.members(key))
        waits.keys_exchanged(server, [key])
        act("open")
        keys, private = keys_file(server.run_dir, server.code), server.working_key(key)
        assert private and not files_with(private, server.run_dir)
        with closing(OfficeStore(office_file(server.run_dir, server.code))) as store:
            (lock,) = store.locks(key).values()

        choose(first, "No")
        expect(page.get_by_text(texts.ONE_COMPUTER)).to_be_visible()
        step(page, texts.CAST, texts.IN_THE_BOX)
        number = page.locator(".ballot-numbers code").inner_text()
        choose(second, "Abstain")
        power_cut()  # between "Is this your ballot?" and the answer
        waits.answered(lambda: request(f"{server.url}vote/{key}"))
        step(page, texts.CAST, texts.IN_THE_BOX)
        vote = SecretVote.of_officers(server, key, codes=others)
        vote.cast([[1, 0, 0]])

        with server.node() as node:  # so that no envelope is open at the next cut
            for child in node.which_children("web"):
                node.terminate_child("web", child.id)
        assert server.run(close, link.rpartition("#")[2]) == "opening"
        power_cut()
        eventually(lambda: waits.opening(server, key).outer.reports, within=SECONDS_MAX)
        power_cut()
        (result,) = vote.results()
        assert result.tally == {"yes": 3, "no": 1, "abstain": 1}

        eventually(lambda: server.working_key(key) is None, within=SECONDS_MAX)
        waits.answered(lambda: ann.send(path))
        assert files_with(lock, server.run_dir)
        act("certify")
        waits.counted(server, key)
        for each in (f"vote/{key}", f"elections/{key}", "secrecy"):
            assert not OF_A_CLUSTER.search(request(f"{server.url}{each}").text), each
        found = verify(ann.send(f"{path}/export/1"), tmp_path, "--all", "--code", first)
        assert found.startswith("Signed by one server. Nobody else has counted the ballots.\n")
        assert "Final result" in found
        assert f"Only the server vouches for its content. Its number is {number}" in found
        with closing(KeyFile(keys)) as file:
            eventually(lambda: file.elections() == [], within=SECONDS_MAX)
        server.power_cut()  # a shutdown would empty the write-ahead log
    assert files_with(private, tmp_path) == files_with(lock, tmp_path) == []
