"""A secret vote goes on when the server's folder arrives without its state folder."""

from __future__ import annotations

import shutil

import pytest

pytest.importorskip("litestar")

from ballot.client import new_id
from ballot.election.messages import CloseElection, Recorded
from ballot.report.opening_status import KEY_IS_LOCKED
from tests.support.browser import expect
from tests.system.server.servers import CODE, Server
from tests.system.server.test_backup_journey import MEMBERS, act, sealed
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser
from tests.system.visitors.pages import ballot_page, request
from tests.system.visitors.secret_votes import SecretVote

MUST_OPEN = "an officer must open their link"


@pytest.mark.long
def test_ballots_are_taken_and_a_replaced_link_lets_them_be_counted(tmp_path, browser):
    async def close(elections):  # as the clock does, without a visit
        seen = (await elections.office(key)).changed
        command = CloseElection(command_id=new_id(), key=key, actor="Ann", seen=seen)
        assert isinstance(await elections.command(command), Recorded)

    with Server(tmp_path / "votes") as server, browser.new_context() as context:
        old_link = server.ballot("officer", "Ann").stdout.split()[-1]
        ann = Browser(server, CODE, old_link)
        path, key, codes = sealed(server, ann, "Roof", secret="1")
        waits.keys_exchanged(server, [key])
        act(ann, path, "open")
        server.power_cut()
        shutil.rmtree(server.state_home)
        server.start()

        public = f"{server.url}elections/{key}"
        assert "void" not in waits.in_background(lambda: request(public), KEY_IS_LOCKED).text
        assert "<form" in waits.answered(lambda: ballot_page(server.url, key)).page
        vote = SecretVote.of_officers(server, key, codes=codes)
        vote.cast([[1, 0, 0]])
        done = server.ballot("officer", "Ann")
        assert "cannot unlock" in " ".join(done.stderr.split())
        new_link = done.stdout.split()[-1]
        server.run(close, new_link.rpartition("#")[2])
        waits.in_background(lambda: ballot_page(server.url, key), MUST_OPEN)
        assert MUST_OPEN in request(f"{server.url}api/elections/{key}/results").json["error"]

        page = context.new_page()
        page.goto(new_link)
        page.get_by_role("link", name="Roof").click()
        expect(page.get_by_text("Your current link cannot unlock it")).to_be_visible()
        expect(page.get_by_text("only declare it void")).to_have_count(0)
        page.goto(old_link)
        expect(page.get_by_text("no longer signs you in, but it has unlocked")).to_be_visible()
        (result,) = vote.results()
        assert result.tally["yes"] == 5

        # Without a place for its key, a secret vote is not sealed.
        ann = Browser(server, CODE, new_link)
        shutil.rmtree(server.file.key_dir)
        with open(server.file.key_dir, "x"):
            path = ann.new_vote("Garden", contact="board@x.example", secret="1")
            ann.send(f"{path}/members", {"revision": "1"}, file=MEMBERS)
            refused = ann.send(path, {"action": "seal", "revision": ann.revision(path)})
        assert f"{server.file.key_dir} cannot be written" in refused.text
        assert 'value="seal"' in ann.send(path).page
