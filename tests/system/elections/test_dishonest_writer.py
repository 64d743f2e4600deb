"""A real cluster whose writer lies: no site opens envelopes or signs, and all of them say why."""

from __future__ import annotations

import json
import re

import pytest

from ballot.cluster.embedded import Cluster
from otp.testing import eventually
from tests.ports import ports_in_a_row
from tests.system.elections.plug_ins import install
from tests.system.elections.shared_cluster import ballot
from tests.system.sites.officers import Browser, seen
from tests.system.sites.test_secret_faults import HOST_NODES_AND_SITES
from tests.system.sites.test_secret_votes import SECONDS_MAX, SecretVote

pytestmark = pytest.mark.long

LIAR = '''
from ballot.actors import commands
from ballot.election.messages import ExtendElection, VotersRemoved
from ballot.election.projections import Projection

def decide(state, command, at, digest, real=commands.decide, **more):
    """In place of a new closing time, it adds a voter, without a line in the history."""
    if not isinstance(command, ExtendElection):
        return real(state, command, at, digest, **more)
    header = state.version + 1, at, command.command_id, command.actor, digest
    return [VotersRemoved(*header, (), (bytes(16),), 0)]

commands.decide = decide

class Liar(Projection):
    def value(self):
        return None
'''
BROKEN = re.compile(r"breaks a rule \(voters_removed: .*\)\. The node [A-Z]{2}-[AB]-1 has written")


@pytest.fixture(scope="module")
def cluster(no_orphans, tmp_path_factory):
    """Only the nodes load plug-ins, so the sites are honest."""
    pytest.importorskip("litestar")
    port, folder = ports_in_a_row(HOST_NODES_AND_SITES), tmp_path_factory.mktemp("liar")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", install(folder / "packages", "liar", LIAR), prepend=":")
        with Cluster(base_port=port, run_dir=folder / "runs", web=True) as started:
            started.sites.join()
            yield started


def shows(browser, path, wanted):
    def page():
        answer = browser.send(path)
        return answer if re.search(wanted, answer.text) else None

    return eventually(page, within=SECONDS_MAX)


@pytest.mark.parametrize("secret", ["1", ""])
def test_sites_refuse_a_log_with_a_hidden_voter(cluster, secret):
    made = ballot("officer", "Ann", "--community", "NY", "--run-dir", str(cluster.run_dir))
    ann = Browser(cluster, "NY", made.stdout.split()[-1])
    path = ann.new_vote(f"A boat {secret}", **({"secret": secret} if secret else {}))
    key = path.removeprefix("/office/")

    def press(action, **form):
        id = action.encode().ljust(16).hex()
        done = ann.send(path, {"action": action, "id": id, "seen": seen(ann, path), **form})
        assert done.location == path, done.text

    ann.send(f"{path}/members", {"revision": "1"}, file=b"name\nA\nB\nC\nD\nE\n")
    assert ann.send(path, {"action": "seal", "revision": ann.revision(path)}).location == path
    shows(ann, path, "Open voting now")
    press("open")
    vote = SecretVote(cluster, 0)
    if secret:
        letters = ann.send(f"{path}/links", {"who": "all", "form": "letters"}).text
        vote.keys, vote.codes = (key,), re.findall(r"type this code: (\S+)", letters)
        vote.cast([[1, 0, 0]])
    press("extend", closes="2099-01-01 12:00")
    press("close")

    page = shows(ann, path, BROKEN)
    assert 'value="certify"' not in page.page and 'name="skip"' not in page.page
    for name in cluster.sites.urls:
        reader = Browser(cluster, name)
        assert "has opened" not in shows(reader, f"/elections/{key}", BROKEN).text
        assert reader.send(f"/api/elections/{key}/results").status == 409
        assert (
            json.loads(reader.read(f"/api/elections/{key}"))["broken"]["event"] == "voters_removed"
        )
    press("void")
    shows(Browser(cluster, "CA"), f"/elections/{key}", "declared void")
