"""The site of a single server holds a secret vote alone, and never calls its public name."""

from __future__ import annotations

import json
import re
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from io import BytesIO
from urllib.parse import urlencode
from zipfile import ZipFile

import pytest
from msgspec.structs import replace

from ballot.cli.web import node_file
from ballot.installation import Installation
from ballot.report.opening_status import KEY_IS_LOST
from ballot.web.secret.server_keys import ServerKeys
from ballot.web.voting import voter_texts as texts
from tests.system.elections.clusters import IN_MEMORY
from tests.system.visitors import waits
from tests.system.visitors.officers import verify
from tests.system.visitors.pages import FORM, request
from tests.system.visitors.secret_votes import SecretVote

SIX = b"name\nZoe\nYan\nAbe\nBo\nCy\nDee\n"
YES = [[1, 0, 0]]
OF_A_CLUSTER = re.compile(r"\b(communit|nodes?\b|cop(y|ies) of)", re.IGNORECASE)


@contextmanager
def public_name():
    """Yields the address of a proxy that lets nothing through. Nobody may have called it."""
    called = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            called.append(self.path)
            self.send_error(503)

    with HTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
    assert called == []


@contextmanager
def alone(cluster):
    """Makes the site of MI that of a single server for a block. Yields its local address."""
    url, web = cluster.sites.urls["MI"], node_file(None, cluster.run_dir, "MI").web
    with public_name() as public:
        web = replace(web, sites={"MI": public}, local={"MI": url})
        with cluster.site_with("MI", copies=1, web=web):
            yield url


def voted(board, title):
    """Returns the page of an open secret vote with five ballots, and the vote."""
    path = board.vote(title, SIX, secret="1")
    key = path.removeprefix("/office/")
    vote = SecretVote.of_officers(board.cluster, key, codes=board.codes(path))
    waits.keys_exchanged(board.cluster, vote.keys)
    board.both(path, action="open")
    vote.cast(YES, vote.codes[:5])
    return path, vote


@IN_MEMORY
@pytest.mark.long
def test_a_single_server_holds_a_secret_vote_and_signs_it(cluster, board, tmp_path):
    with alone(cluster) as url:
        path, vote = voted(board, "Alone at home")
        (key,) = vote.keys
        ballot, secrecy = request(f"{url}vote/{key}"), request(f"{url}secrecy")
        assert f"{texts.ONE_COMPUTER} {texts.OFFICERS_CANNOT_READ}" in ballot.page
        assert "The administrator of this server can, and so can anyone who" in secrecy.text
        assert not OF_A_CLUSTER.search(secrecy.text.partition("Is my vote secret?")[2])
        assert request(f"{url}vote/{key}/look").status == 404
        board.both(path, action="close")
        waits.closed(cluster, vote.keys)
        waits.answered(lambda: request(f"{url}api/elections/{key}/results"))
        export = board.mia.send(f"{path}/export/1")
    found = verify(export, tmp_path, "--all", "--code", vote.codes[0])
    assert found.startswith("Signed by one server. Nobody else has counted the ballots.\n")
    assert "MI alone had the key" in found
    assert "with this code is in the ballot box" in found
    assert "communities" not in found
    with ZipFile(BytesIO(export.body)) as zip:
        assert json.loads(zip.read("election.json"))["format"] == "ballot-election/6"


@IN_MEMORY
@pytest.mark.long
def test_a_vote_of_a_single_server_verifies_after_it_has_grown(cluster, board, tmp_path):
    with alone(cluster) as url:
        path, vote = voted(board, "Alone at first")
    (key,) = vote.keys
    ballot = waits.answered(lambda: request(f"{url}vote/{key}"))  # the site has just started
    assert texts.ONE_COMPUTER in ballot.text
    assert 'href="/secrecy?alone=1"' in ballot.page
    assert cluster.sites.urls["CA"] not in ballot.page
    assert "The administrator of this server can" in request(f"{url}secrecy?alone=1").text
    board.both(path, action="close")
    waits.closed(cluster, vote.keys)
    board.both(path, action="certify")
    waits.counted(cluster, key)
    found = verify(board.mia.send(f"{path}/export/1"), tmp_path, "--all")
    assert "4 of 4 communities have signed" in found
    assert "MI alone had the key" in found


@IN_MEMORY
@pytest.mark.long
def test_without_its_key_a_vote_takes_no_ballots_and_can_only_be_void(cluster, board):
    def says_so():
        officers = board.mia.send(path)
        assert KEY_IS_LOST in officers.text
        assert re.findall(r'<button name="(?:action|skip)" value="(\w+)"', officers.page) == [
            "void"
        ]
        assert KEY_IS_LOST in board.mia.send(f"{path}/slips").text
        for page in (key, f"{key}/frame"):
            assert KEY_IS_LOST in request(f"{url}elections/{page}").text
        for body in (None, urlencode({"action": "cast"}).encode()):
            ballot = request(f"{url}vote/{key}", body, {**FORM, "origin": url.rstrip("/")})
            assert KEY_IS_LOST in ballot.text
            assert "<form" not in ballot.page

    with alone(cluster) as url:
        path, vote = voted(board, "Alone and restored")
        (key,) = vote.keys
        assert KEY_IS_LOST not in board.mia.send(path).text
        with cluster.without_site("MI"):  # as after the restore of a backup from 0.9.0
            assert ServerKeys(cluster.run_dir, "MI", Installation(alone=True)).forget(key)
        waits.answered(lambda: request(f"{url}vote/{key}"))
        says_so()
        assert "Members voting on paper" not in board.mia.send(path).text
        assert "Alone and restored Key lost" in board.mia.send("/office").text
        board.both(path, action="close")  # as a schedule would
        says_so()
        public = request(f"{url}elections/{key}").text
        assert KEY_IS_LOST in public and "now open the envelopes" not in public
        assert KEY_IS_LOST in request(f"{url}api/elections/{key}/results").json["error"]
        board.both(path, action="void", reason="restored")
        assert "This vote is void" in board.mia.send(path).text


@IN_MEMORY
@pytest.mark.long
def test_sites_on_one_machine_call_each_other_locally(cluster, board, tmp_path):
    web = node_file(None, cluster.run_dir, "MI").web
    assert {name: f"{url}/" for name, url in web.local.items()} == cluster.sites.urls
    with public_name() as public:
        links = {name: f"{public}/{name}" for name in web.sites}
        with cluster.site_with("MI", web=replace(web, sites=links)):
            path, vote = voted(board, "Behind a proxy")
            (key,) = vote.keys
            assert (
                f"{public}/CA/vote/{key}" in request(f"{cluster.sites.urls['MI']}vote/{key}").page
            )
            board.both(path, action="close")
            waits.closed(cluster, vote.keys)
            waits.counted(cluster, key)
            export = board.mia.send(f"{path}/export/1")
    assert "4 of 4 communities have signed" in verify(export, tmp_path, "--all")
