"""A member who has lost their link gets it from the front page, also after the close."""

from __future__ import annotations

import re
import secrets

import pytest

pytest.importorskip("litestar")

from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from otp.testing import eventually
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import IN_MEMORY, SECONDS_MAX
from tests.system.server.servers import Server
from tests.system.visitors.mail_server import mail_server
from tests.system.visitors.officers import MEMBERS, Board, seen
from tests.system.visitors.pages import FORM, ballot_page, request

pytestmark = pytest.mark.long


def test_the_front_page_sends_a_link_after_the_close_and_names_no_vote(tmp_path, browser):
    def ask(address):
        page.goto(server.url)
        page.get_by_role("link", name=texts.NO_LINK).click()
        page.get_by_label(texts.EMAIL).fill(address)
        check_page(page)
        page.get_by_role("button", name=texts.SEND_LINK).click()
        expect(page.get_by_text(texts.ANY_LINK_ASKED)).to_be_visible()
        return page.inner_html("main")

    with mail_server() as (inbox, variables), Server(tmp_path / "votes", **variables) as server:
        ann = server.officer("Ann")
        path = ann.new_vote("A boat")
        ann.send(f"{path}/members", {"revision": "1"}, file=MEMBERS)
        ann.seal(path)
        for action in ("open", "close"):
            form = {"action": action, "id": secrets.token_hex(16), "seen": seen(ann, path)}
            assert ann.send(path, form).location == path

        page = browser.new_page(viewport={"width": PHONE, "height": 740})
        (answer,) = {ask(each) for each in ("stranger@x.example", "Zoe@x.example", "zoe@x.example")}
        assert "boat" not in answer.lower()
        (mail,) = eventually(lambda: inbox.mails, within=SECONDS_MAX)
        assert mail["to"] == "zoe@x.example"

        page.goto(re.findall(r"http\S+#\S+", mail.get_content())[0])
        expect(page.get_by_text(STATES["no ballot"].after_close)).to_be_visible()
        page.get_by_text(texts.NO_LINK).click()
        page.get_by_label(texts.EMAIL).fill("yan@x.example")
        page.get_by_role("button", name=texts.SEND_LINK).click()
        expect(page.get_by_text(texts.LINK_ASKED)).to_be_visible()
        eventually(lambda: len(inbox.mails) > 1, within=SECONDS_MAX)
        assert inbox.addresses() == ["zoe@x.example", "yan@x.example"]


@IN_MEMORY
def test_a_site_without_mail_promises_none(cluster, browser):
    key, site = Board(cluster).vote("A boat").removeprefix("/office/"), cluster.sites.urls["MI"]
    page = browser.new_page(viewport={"width": PHONE, "height": 740})
    for address in (site, f"{site}vote/{key}"):
        page.goto(address)
        page.get_by_text(texts.NO_LINK).click()
        expect(page.get_by_text(texts.CANNOT_SEND)).to_be_visible()
        assert not page.locator("#email").count()
    assert texts.CANNOT_SEND in request(f"{site}link", b"email=zoe%40x.example", FORM).text
    assert texts.CANNOT_SEND in ballot_page(site, key, {"action": "link"}).text
