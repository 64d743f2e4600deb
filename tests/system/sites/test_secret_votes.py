"""Secret votes: members seal their ballots in a browser, and four sites open them together."""

from __future__ import annotations

import asyncio
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from urllib.request import urlopen

import msgspec
import pytest
from msgspec.structs import replace

from ballot.actors.ledger import decode_events
from ballot.client import Elections, new_id
from ballot.election.codes import code_hash, code_hashes, new_code, normal_code
from ballot.election.envelopes import ballot_id, ballot_text, info, open_envelopes, voter_key
from ballot.election.messages import (
    AddVoters,
    CastEnvelope,
    CloseElection,
    CreateElection,
    Definition,
    EnvelopeCasted,
    Holder,
    Officer,
    OpenElection,
    Paper,
    Recorded,
    Refused,
    ValidateElection,
    credential_hash,
    roll_hash,
)
from ballot.election.opening import ENVELOPES, keys_of
from ballot.election.state import Opening
from ballot.i18n.language import languages
from ballot.report.stages import STAGES
from ballot.requests import OfficeStatus
from ballot.web.secret.key_file import load_key
from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.ballot.samples import definition
from tests.ballot.secret import seal
from tests.browser import PHONE, check_page, chromium
from tests.system.elections.shared_cluster import SHARED, ballot
from tests.system.sites.officers import Browser, ask_and_agree, officer
from tests.system.sites.test_voting import load, step

pytestmark = SHARED

SECONDS_MAX = 60.0
DONE = {OpenElection: "open,", CloseElection: "opening,", ValidateElection: "certified,"}


def community(url):
    """Returns a community as a definition has it."""
    with urlopen(f"{url}api/community", timeout=SECONDS_MAX) as answer:
        found = json.load(answer)
    return Holder(found["name"], bytes.fromhex(found["public_key"]))


class SecretVote:
    """A paper with a ranked question and a motion, run by Ann. Others only confirm."""

    officers = ("Ann",)

    def __init__(self, cluster, members):
        self.cluster, self.key = cluster, f"secret/{os.urandom(4).hex()}"
        self.codes = [new_code(os.urandom(10)) for _ in range(members)]
        self.keys = (f"{self.key}-1", f"{self.key}-2")
        self.holders = tuple(map(community, cluster.sites.urls.values()))

    def run(self, action):
        """Runs commands of the officer, in a thread: Playwright has an event loop in this one."""

        async def connected():
            nodes = [self.cluster.socket_dir(node) for node in self.cluster.nodes]
            async with (
                Elections(nodes, token=self.cluster.token) as cluster,
                Elections(nodes, token="token of Ann") as officer,
            ):
                return await action(cluster, officer)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(asyncio.run, connected()).result()

    async def do(self, elections, key, kind, **fields):
        status = await elections.office(key)
        seen = {"seen": status.changed} if isinstance(status, OfficeStatus) else {}
        command = kind(command_id=new_id(), key=key, actor="Ann", **seen, **fields)
        return await elections.command(command, timeout=SECONDS_MAX)

    async def create(self, cluster, officer):
        hashes = code_hashes(self.codes, "secret")
        for key, method in zip(self.keys, ("irv", "motion"), strict=True):
            what = replace(
                definition(method, roll="codes"),
                title=f"A question by {method}",
                secrecy="secret",
                paper=Paper(self.key, self.keys, len(hashes), roll_hash(hashes), "Two questions"),
                officers=tuple(Officer(n, credential_hash(f"token of {n}")) for n in self.officers),
                holders=self.holders,
            )
            answer = await self.do(cluster, key, CreateElection, definition=what)
            assert isinstance(answer, Recorded), answer
            answer = await self.do(officer, key, AddVoters, credentials=hashes)
            assert isinstance(answer, Recorded), answer

    def all(self, kind, **fields):
        """Carries out an action for both questions, as soon as that is possible.

        One after the other: with two officers, each repeated command would be another request.
        """

        def is_done(key):
            answer = self.run(lambda cluster, officer: self.do(officer, key, kind, **fields))
            if not isinstance(answer, Recorded):
                assert kind in DONE and f"is {DONE[kind]}" in answer.text, answer
            return True

        for key in self.keys:
            eventually(partial(is_done, key), within=SECONDS_MAX, ignoring=(AssertionError,))

    def open(self):
        """Opens voting when all four communities have their keys. Returns itself."""
        self.run(self.create)
        self.all(OpenElection)
        return self

    def cast(self, marks, codes=None):
        """Casts a ballot for each code, as a browser does. `marks` has those of both questions."""

        async def cast_all(cluster, officer):
            for number, key in enumerate(self.keys):
                answer = await cluster.projection(key, ENVELOPES)
                sealed = (await cluster.projection(key, "definition")).value
                opening = msgspec.convert(answer.value, Opening, strict=False)
                keys = keys_of(key, msgspec.convert(sealed, Definition, strict=False), opening)
                for code in codes or self.codes:
                    envelope = seal(keys, code, marks[number], key)
                    id, voter = ballot_id(envelope), voter_key(normal_code(code))
                    command = CastEnvelope(
                        command_id=id,
                        key=key,
                        actor="voter",
                        envelope=envelope,
                        voter=voter.public_key().public_bytes_raw(),
                        signature=voter.sign(ballot_text(key, b"", id)),
                    )
                    answer = await cluster.command(command, timeout=SECONDS_MAX)
                    assert isinstance(answer, Recorded), answer

        self.run(cast_all)

    def results(self):
        """Returns both results, as soon as the envelopes are open."""

        async def ask(cluster, officer):
            return [await cluster.outcome(key, count=True) for key in self.keys]

        eventually(
            lambda: not any(isinstance(each, Refused) for each in self.run(ask)), within=SECONDS_MAX
        )
        return [each.result for each in self.run(ask)]


@pytest.fixture(scope="module", autouse=True)
def sites(cluster):
    pytest.importorskip("litestar")
    cluster.wait_for_sites()


@pytest.mark.long
def test_officers_hold_a_secret_vote(cluster, tmp_path):
    una, uli = (Browser(cluster, "NY", officer(cluster, name, "NY")) for name in ("Una", "Uli"))

    def both(action, page="", **form):
        """One officer asks for it, and the other one agrees."""
        ask_and_agree(una, uli, path, {"action": action, **form}, page)

    def codes():
        letters = una.send(f"{path}/links", {"who": "all", "form": "letters"}).text
        return re.findall(r"type this code: (\S+)", letters)

    path = una.new_vote("A secret boat", secret="1")
    few = b"name\nZoe\nYan\n"
    una.send(f"{path}/members", {"revision": "1"}, file=few)
    refused = uli.send(path, {"action": "seal", "revision": uli.revision(path)})
    assert "at least 5 members" in refused.text
    six = few + b"Abe\nBo\nCy\nDee\n"
    una.send(f"{path}/members", {"revision": uli.revision(path)}, file=six)
    assert uli.send(path, {"action": "seal", "revision": uli.revision(path)}).location == path
    vote = SecretVote(cluster, 0)
    vote.keys, vote.codes = (path.removeprefix("/office/"),), codes()
    assert len(vote.codes) == 6
    # Only this button says that all keys are there: the site may not know of the envelopes yet.
    eventually(lambda: 'value="open"' in una.send(path).page, within=SECONDS_MAX)
    both("open")
    vote.cast([[1, 0, 0]], vote.codes[:5])
    assert "5 of 6 members have voted" in una.send(path).text
    (number, mark), *_ = re.findall(
        r'name="member(\d+)" value="(\w+)"', una.send(f"{path}/members").page
    )
    both("new-link", "/members", **{f"member{number}": mark})
    assert "4 of 6 members have voted" in una.send(path).text  # the ballot went with the old link
    (new,) = {*codes()} - {*vote.codes}
    vote.cast([[0, 1, 0]], [new])
    both("close")
    eventually(lambda: "Look at it together" in una.send(path).text, within=SECONDS_MAX)
    assert "Declare the ballot" not in una.send(f"{path}/members").text
    both("certify")
    url = f"{cluster.sites.urls['TX']}api/elections/{vote.keys[0]}/export.zip"
    file = tmp_path / "export.zip"

    def verified(*options):
        with urlopen(url, timeout=SECONDS_MAX) as answer:
            file.write_bytes(answer.read())
        return ballot("verify", str(file), "--all", *options)

    eventually(lambda: verified().returncode == 0, within=SECONDS_MAX, ignoring=(OSError,))
    (result,) = vote.results()
    assert result.tally == {"yes": 4, "no": 1, "abstain": 0}
    found = verified("--code", new).stdout
    assert "CA, MI, NY and TX have opened the envelopes together." in found
    assert "This code has a ballot" in found


# ------------------------------------------------------------ curious communities

P256 = bytes.fromhex("308187020100301306072a8648ce3d020106082a8648ce3d030107046d")
PRIVATE_KEY = re.compile(re.escape(P256) + b".{109}", re.DOTALL)
"""A private key of the curve P-256, wherever it is in a file."""


def files_of(cluster, names):
    """Yields the content of each file that these communities have, on disk and in memory."""
    own = re.compile(f"(?:^|[/-])(?:{'|'.join(names)})[-./]")
    for folder in (cluster.run_dir, cluster.data_dir):
        for path in folder.rglob("*"):
            if path.is_file() and own.search(str(path.relative_to(folder))):
                yield path.read_bytes()


def connected(cluster, vote, names):
    """Returns the choices that these communities can connect with a code, by code."""
    keys = {found for content in files_of(cluster, names) for found in PRIVATE_KEY.findall(content)}
    private = [load_key(key) for key in keys]
    key, found = vote.keys[0], {}

    async def read(elections, officer):
        record = dict((await elections.changes(0)).records)[key]
        node = next(each for each in record.members if each.startswith(names[0]))
        return (await elections.log_part(key, node, 0)).entries

    events = [event for entry in vote.run(read) for _, event in decode_events(entry)]
    voters = {code_hash(code, "secret").hex(): code for code in vote.codes}
    for event in events:
        if isinstance(event, EnvelopeCasted):
            outer = [(event.envelope, info("outer", key, event.voter))]
            for inner in (each for one in private for each in open_envelopes(one, outer)):
                about = [(inner, info("inner", key))]
                for marks in (each for one in private for each in open_envelopes(one, about)):
                    found[voters[event.actor]] = marks
    return found


def test_one_community_connects_nobody_with_a_choice(cluster):
    vote = SecretVote(cluster, 6).open()
    vote.cast([[0, 1, 0], [1, 0, 0]])
    vote.all(CloseElection)
    vote.results()
    for name in cluster.sites.urls:
        assert connected(cluster, vote, [name]) == {}
    for names in (["CA", "MI"], ["NY", "TX"]):
        assert connected(cluster, vote, names) == {}
    everybody = dict.fromkeys(vote.codes, bytes([0, 1, 0]))
    assert connected(cluster, vote, ["MI", "NY"]) == everybody  # so this test can fail
    vote.all(ValidateElection)
    everyone = [*cluster.sites.urls]
    eventually(lambda: connected(cluster, vote, everyone) == {}, within=SECONDS_MAX)


def test_a_secret_vote_in_a_browser(cluster):
    """A member votes at one site, looks at a second one, and votes again at a third."""
    vote, sent = SecretVote(cluster, 6).open(), []
    (code,), others = vote.codes[:1], vote.codes[1:]
    vote.cast([[0, 1, 0], [1, 0, 0]], others)
    sites = cluster.sites.urls
    with chromium() as browser:
        context = browser.new_context(viewport={"width": PHONE, "height": 740})
        page = context.new_page()
        page.on("request", lambda request: sent.append(f"{request.url} {request.post_data}"))
        load(page, f"{sites['CA']}vote/{vote.key}#{code}")
        choose(page, "ba", "no")
        assert page.locator(".chosen").first.inner_text().split() == ["1", "b", "2", "a"]
        check_page(page)
        step(page, texts.CAST, texts.IN_THE_BOX)
        with context.expect_page() as opened:
            page.locator("a.look").first.click()
        enter_code(opened.value, code)
        opened.value.get_by_text(texts.INSIDE).wait_for()
        assert opened.value.locator(".chosen").all_inner_texts() == ["1\nb\n2\na", "no"]
        check_page(opened.value)
        with page.expect_navigation():
            page.locator("a.other").first.click()  # its link knows which ballot was cast
        page.get_by_text(texts.SAME_THERE).wait_for()
        load(page, f"{sites['TX']}vote/{vote.key}#{code}")
        page.get_by_text(STAGES["open"].present).wait_for()
        choose(page, "c", "abstain")
        page.get_by_text(texts.REPLACES).wait_for()
        step(page, texts.CAST, texts.IN_THE_BOX)
    everything = "\n".join(sent)
    assert "envelope1=" in everything
    assert normal_code(code) not in everything and code not in everything
    assert "q1" not in everything and "q2" not in everything
    vote.all(CloseElection)
    ranked, motion = vote.results()
    assert ranked.rounds[0].tally == {"a": 0, "b": 5, "c": 1}, ranked
    assert motion.tally == {"yes": 5, "no": 0, "abstain": 1}


def enter_code(look, code):
    """Answers the page that looks into an envelope."""
    look.locator("#code").fill(code)
    look.locator("#code").press("Enter")


def choose(page, ranked, answer):
    """Fills in both questions, and goes to the next step."""
    for name in ranked:
        page.locator("button.pick", has_text=name).click()
    page.get_by_text(answer, exact=True).click()
    step(page, texts.CHECK, texts.IS_THIS_IT)


@pytest.mark.long
def test_without_a_script_nothing_leaves_the_browser(cluster):
    vote = SecretVote(cluster, 5).open()
    with chromium() as browser:
        page = browser.new_context(java_script_enabled=False).new_page()
        page.goto(f"{cluster.sites.urls['CA']}vote/{vote.key}#{vote.codes[0]}")
        page.get_by_text("Your own device seals your ballot").wait_for()
        assert page.locator("form.ballot").is_hidden()
        assert page.locator("button:visible").count() == 0


@pytest.mark.long
def test_a_secret_vote_keeps_code_choice_and_envelope_in_other_languages(cluster):
    vote = SecretVote(cluster, 5).open()
    with chromium() as browser:
        context = browser.new_context(viewport={"width": PHONE, "height": 740})
        page = context.new_page()
        load(page, f"{cluster.sites.urls['CA']}vote/{vote.key}?lang=pl#{vote.codes[0]}")
        page.locator("button.pick", has_text="b").click()
        page.get_by_text("no", exact=True).click()
        page.get_by_text("Polski").click()
        page.get_by_role("link", name="العربية").click()
        arabic = languages()["ar"].text
        page.get_by_text(arabic("No ballot of yours is in the box yet.")).wait_for()
        page.get_by_role("button", name=arabic("Check my ballot")).click()
        page.get_by_role("heading", name=arabic("Is this your ballot?")).wait_for()
        assert page.locator(".chosen").all_inner_texts() == ["1\nb", "no"]
        check_page(page)
        page.get_by_role("button", name=arabic("Cast my ballot")).click()
        page.get_by_role("heading", name=arabic("Your ballot is in the box")).wait_for()
        with context.expect_page() as opened:
            page.locator("a.look").first.click()
        look = opened.value
        enter_code(look, vote.codes[0])
        look.get_by_text(arabic("The envelope that is in the box here has this ballot:")).wait_for()
        look.get_by_text("العربية").click()
        look.get_by_role("link", name="Français").click()
        look.locator("html[lang=fr]").wait_for()
        enter_code(look, vote.codes[0])
        look.get_by_text("urne contient ce bulletin").wait_for()
        assert look.locator(".chosen").all_inner_texts() == ["1\nb", "no"]
