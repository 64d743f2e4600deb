"""Secret votes: members seal their ballots in a browser, and four sites open them together."""

from __future__ import annotations

import re

import pytest

from ballot.election.codes import code_hash, normal_code
from ballot.election.envelopes import info, open_envelopes
from ballot.election.messages import (
    CloseElection,
    EnvelopeCasted,
    ValidateElection,
)
from ballot.i18n.language import languages
from ballot.web.secret.key_file import load_key
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from otp.testing import eventually
from tests.ballot.log_events import decode_events
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import (
    IN_MEMORY,
    IN_MEMORY_AND_SHARED,
    SECONDS_MAX,
    RealCluster,
)
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, ask_and_agree, officer, verify
from tests.system.visitors.pages import request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.tabs import load, step


@IN_MEMORY
@pytest.mark.long
def test_officers_hold_a_secret_vote(cluster, tmp_path):
    una, uli = (Browser(cluster, "NY", officer(cluster, name, "NY")) for name in ("Una", "Uli"))

    def both(action, page="", **form):
        """One officer asks for it, and the other one agrees."""
        ask_and_agree(una, uli, path, {"action": action, **form}, page)

    def codes():
        letters = una.send(f"{path}/links", {"who": "all", "form": "letters"}).text
        return re.findall(r"enter this code: (\S+)", letters)

    path = una.new_vote("A secret boat", secret="1")
    few = b"name\nZoe\nYan\n"
    una.send(f"{path}/members", {"revision": "1"}, file=few)
    refused = uli.send(path, {"action": "seal", "revision": uli.revision(path)})
    assert "at least 5 members" in refused.text
    six = few + b"Abe\nBo\nCy\nDee\n"
    una.replace_list(path, six)
    uli.seal(path)
    key = path.removeprefix("/office/")
    vote = SecretVote.of_officers(cluster, key, codes=codes())
    assert len(vote.codes) == 6
    waits.keys_exchanged(cluster, vote.keys)
    assert 'value="open"' in una.send(path).page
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
    waits.closed(cluster, vote.keys)
    assert "Review the result together" in una.send(path).text
    assert "Declare the ballot" not in una.send(f"{path}/members").text
    both("certify")
    waits.counted(cluster, key)
    (result,) = vote.results()
    assert result.tally == {"yes": 4, "no": 1, "abstain": 0}
    export = request(f"{cluster.sites.urls['TX']}api/elections/{key}/export.zip")
    found = verify(export, tmp_path, "--all", "--code", new)
    assert "CA, MI, NY and TX opened the envelopes together." in found
    assert "ballot cast with this code" in found


# ------------------------------------------------------------ curious communities

P256 = bytes.fromhex("308187020100301306072a8648ce3d020106082a8648ce3d030107046d")
PRIVATE_KEY = re.compile(re.escape(P256) + b".{109}", re.DOTALL)
"""A private key of the curve P-256, wherever it is in a file."""


def files_of(cluster, names):
    """Yields the content of each file that these communities have, on disk and in memory."""
    own = re.compile(f"(?:^|[/-])(?:{'|'.join(names)})[-./]")
    folders = [cluster.run_dir]
    if isinstance(cluster, RealCluster):
        folders.append(cluster.data_dir)
    for folder in folders:
        for path in folder.rglob("*"):
            if path.is_file() and own.search(str(path.relative_to(folder))):
                yield path.read_bytes()


def connected(cluster, vote, names):
    """Returns the choices that these communities can connect with a code, by code."""
    keys = {found for content in files_of(cluster, names) for found in PRIVATE_KEY.findall(content)}
    private = [load_key(key) for key in keys]
    key, found = vote.keys[0], {}

    async def read(elections):
        record = dict((await elections.changes(0)).records)[key]
        node = next(each for each in record.members if each.startswith(names[0]))
        return (await elections.log_part(key, node, 0)).entries

    events = [event for entry in cluster.run(read) for _, event in decode_events(entry)]
    voters = {code_hash(code, "secret").hex(): code for code in vote.codes}
    for event in events:
        if isinstance(event, EnvelopeCasted):
            outer = [(event.envelope, info("outer", key, event.voter))]
            for inner in (each for one in private for each in open_envelopes(one, outer)):
                about = [(inner, info("inner", key))]
                for marks in (each for one in private for each in open_envelopes(one, about)):
                    found[voters[event.actor]] = marks
    return found


@IN_MEMORY_AND_SHARED
def test_one_community_connects_nobody_with_a_choice(cluster):
    vote = SecretVote(cluster, 6, motion=False).open()
    vote.cast([[0, 1, 0]])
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


@IN_MEMORY
def test_a_secret_vote_in_a_browser(cluster, browser):
    """A member votes at one site, looks at a second one, and votes again at a third."""
    vote, sent = SecretVote(cluster, 6).open(), []
    (code,), others = vote.codes[:1], vote.codes[1:]
    vote.cast([[0, 1, 0], [1, 0, 0]], others)
    sites = cluster.sites.urls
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
    expect(opened.value.get_by_text(texts.INSIDE)).to_be_visible()
    assert opened.value.locator(".chosen").all_inner_texts() == ["1\nb\n2\na", "no"]
    check_page(opened.value)
    page.locator("a.other").first.click()  # its link knows which ballot was cast
    expect(page.get_by_text(texts.SAME_THERE)).to_be_visible()
    load(page, f"{sites['TX']}vote/{vote.key}#{code}")
    expect(page.get_by_text(STATES["counts"].while_open)).to_be_visible()
    choose(page, "c", "abstain")
    expect(page.get_by_text(texts.REPLACES)).to_be_visible()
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


@IN_MEMORY
@pytest.mark.long
def test_without_a_script_nothing_leaves_the_browser(cluster, browser):
    vote = SecretVote(cluster, 5).open()
    page = browser.new_context(java_script_enabled=False).new_page()
    page.goto(f"{cluster.sites.urls['CA']}vote/{vote.key}#{vote.codes[0]}")
    expect(page.get_by_text("Your own device seals your ballot")).to_be_visible()
    assert page.locator("form.ballot").is_hidden()
    assert page.locator("button:visible").count() == 0


@IN_MEMORY
@pytest.mark.long
def test_a_secret_vote_keeps_code_choice_and_envelope_in_other_languages(cluster, browser):
    vote = SecretVote(cluster, 5).open()
    context = browser.new_context(viewport={"width": PHONE, "height": 740})
    page = context.new_page()
    load(page, f"{cluster.sites.urls['CA']}vote/{vote.key}?lang=pl#{vote.codes[0]}")
    page.locator("button.pick", has_text="b").click()
    page.get_by_text("no", exact=True).click()
    page.get_by_text("Polski").click()
    page.get_by_role("link", name="العربية").click()
    arabic = languages()["ar"].text
    expect(page.get_by_text(arabic("You have no ballot in the box yet."))).to_be_visible()
    page.get_by_role("button", name=arabic("Check my ballot")).click()
    expect(page.get_by_role("heading", name=arabic("Is this your ballot?"))).to_be_visible()
    assert page.locator(".chosen").all_inner_texts() == ["1\nb", "no"]
    check_page(page)
    page.get_by_role("button", name=arabic("Cast my ballot")).click()
    expect(page.get_by_role("heading", name=arabic("Your ballot is in the box"))).to_be_visible()
    with context.expect_page() as opened:
        page.locator("a.look").first.click()
    look = opened.value
    enter_code(look, vote.codes[0])
    expect(
        look.get_by_text(arabic("The envelope in the box here contains this ballot:"))
    ).to_be_visible()
    look.get_by_text("العربية").click()
    look.get_by_role("link", name="Français").click()
    expect(look.locator("html[lang=fr]")).to_be_visible()
    enter_code(look, vote.codes[0])
    expect(look.get_by_text("urne contient ce bulletin")).to_be_visible()
    assert look.locator(".chosen").all_inner_texts() == ["1\nb", "no"]
