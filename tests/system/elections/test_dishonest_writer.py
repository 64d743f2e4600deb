"""A cluster whose writer lies: no site opens envelopes or signs, and all of them say why."""

from __future__ import annotations

import re

import pytest

from ballot.actors import commands
from ballot.election.messages import ExtendElection, VotersRemoved
from ballot.election.rules import decide
from tests.system.elections.clusters import (
    IN_MEMORY,
)
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, officer, seen
from tests.system.visitors.secret_votes import SecretVote

pytestmark = [IN_MEMORY, pytest.mark.long]

BROKEN = re.compile(
    r"breaks a rule \(voters_removed: .*\)\. It was written by node [A-Z]{2}-[AB]-1"
)


def lying(state, command, at, digest, **more):
    """In place of a new closing time, it adds a voter, without a line in the history."""
    if not isinstance(command, ExtendElection):
        return decide(state, command, at, digest, **more)
    header = state.version + 1, at, command.command_id, command.actor, digest
    return [VotersRemoved(*header, (), (bytes(16),), 0)]


def after_audit(browser, path):
    """Returns a page as soon as it has the finding of its site."""
    page = waits.in_background(lambda: browser.send(path), "breaks a rule")
    assert BROKEN.search(page.text)
    return page


@pytest.mark.parametrize("secret", ["1", ""])
@pytest.mark.sampled(2)
def test_sites_refuse_a_log_with_a_hidden_voter(cluster, secret, monkeypatch):
    monkeypatch.setattr(commands, "decide", lying)  # only writers use it: the sites are honest
    ann = Browser(cluster, "NY", officer(cluster, "Ann", "NY"))
    path = ann.new_vote(f"A boat {secret}", **({"secret": secret} if secret else {}))
    key = path.removeprefix("/office/")

    def press(action, **form):
        id = action.encode().ljust(16).hex()
        done = ann.send(path, {"action": action, "id": id, "seen": seen(ann, path), **form})
        assert done.location == path, done.text

    ann.send(f"{path}/members", {"revision": "1"}, file=b"name\nA\nB\nC\nD\nE\n")
    ann.seal(path)
    waits.keys_exchanged(cluster, [key] if secret else [])
    assert "Open voting now" in ann.send(path).text
    press("open")
    if secret:
        letters = ann.send(f"{path}/links", {"who": "all", "form": "letters"}).text
        codes = re.findall(r"enter this code: (\S+)", letters)
        SecretVote.of_officers(cluster, key, codes=codes).cast([[1, 0, 0]])
    press("extend", closes="2099-01-01 12:00")
    press("close")

    page = after_audit(ann, path)
    assert 'value="certify"' not in page.page and 'name="skip"' not in page.page
    for name in cluster.sites.urls:
        reader = Browser(cluster, name)
        assert "opened the outer envelopes" not in after_audit(reader, f"/elections/{key}").text
        assert reader.send(f"/api/elections/{key}/results").status == 409
        assert reader.send(f"/api/elections/{key}").json["broken"]["event"] == "voters_removed"
    press("void")
    assert "declared void" in Browser(cluster, "CA").send(f"/elections/{key}").text
