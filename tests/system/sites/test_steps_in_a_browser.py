"""Steps that cannot be undone say their consequence first, and reach all questions or none."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from operator import methodcaller

import pytest

from ballot.client import CommandTimeout, Elections, new_id
from ballot.election import messages as m
from ballot.election.codes import code_hashes
from ballot.office import sealing
from tests.support.browser import check_page, expect
from tests.system.elections.clusters import IN_MEMORY
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, officer, seen
from tests.system.visitors.pages import hidden, request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.voters import cast

pytestmark = [IN_MEMORY, pytest.mark.long]

SITE = "MI"
TIES = {
    **{"method1": "plurality", "title1": "Chair", "candidates1": "Ann\nBen", "tie1": "1"},
    **{"method2": "plurality", "title2": "Treasurer", "candidates2": "Cy\nDi", "tie2": "1"},
}
MOTIONS = {"title1": "Dues", "method2": "motion", "title2": "Roof"}
FINAL, VOID = "Declare the result final", "Declare the vote void"
CHANGED = "Something has changed since you opened this page"
VACANT = "has not been decided. A final result ends it, and leaves the tied seats vacant."
NO_RESULT = "fewer than 5 ballots. If it closed now, it would have no result."
FEW_MEMBERS = "too few members would be left"


def member_list(count):
    return "".join(["name,email\n", *(f"M{n},m{n}@x.example\n" for n in range(count))]).encode()


@pytest.fixture(params=["new vote", "first edition"])
def edition(request, monkeypatch):
    if request.param == "first edition":
        monkeypatch.setattr(sealing, "with_edition", lambda definition: definition)


class Club:
    """A sealed vote with two questions, and its one or two officers."""

    def __init__(self, cluster, browser, names, members, **paper):
        self.cluster, self.browser = cluster, browser
        self.links = [officer(cluster, name, SITE) for name in names]
        self.officers = [Browser(cluster, SITE, link) for link in self.links]
        self.first = first = self.officers[0]
        self.path = first.new_vote("Meeting", contact="board@x.example", **paper)
        first.send(f"{self.path}/members", {"revision": "1"}, file=member_list(members))
        self.officers[-1].seal(self.path)
        self.key = self.path.removeprefix("/office/")
        self.keys = [f"{self.key}-{number}" for number in (1, 2)]
        if paper.get("secret"):
            waits.keys_exchanged(cluster, self.keys)
        table = first.send(f"{self.path}/links", {"who": "all", "form": "table"}).page
        self.codes = [row.split(",")[2] for row in table.splitlines()[1:]]
        self.questions = []
        """What the browsers have asked before they sent a form."""

    def do(self, page="", **form):
        """The first officer asks, and a second one agrees."""
        id = new_id().hex()
        for each in self.officers:
            done = each.send(self.path + page, {"id": id, "seen": seen(each, self.path), **form})
            assert done.status == 303, done.text
            page, form = "", {"action": "confirm"}

    def tab(self, number=0, page=""):
        """Opens a page of the vote in a real browser, which says yes to every question."""
        tab = self.browser.new_context().new_page()
        tab.on("dialog", lambda dialog: (self.questions.append(dialog.message), dialog.accept()))
        tab.goto(self.links[number])
        expect(tab.get_by_role("heading", name="Votes of this community")).to_be_visible()
        tab.goto(self.first.origin + self.path + page)
        return tab

    def statuses(self):
        return [self.cluster.run(methodcaller("outcome", key)).status.status for key in self.keys]

    def cast_secretly(self, codes):
        SecretVote.of_officers(self.cluster, *self.keys).cast([[1, 0, 0]] * 2, codes)


def tied(cluster, browser, *names):
    """Returns a closed vote with a tie in each question."""
    club = Club(cluster, browser, names, 2, **TIES)
    club.do(action="open")
    for code, (chair, treasurer) in zip(club.codes, (("ann", "cy"), ("ben", "di")), strict=True):
        cast(club.first.origin, club.key, code, {"q1": chair, "q2": treasurer})
    club.do(action="close")
    return club


def press(tab, name):
    with tab.expect_navigation():
        tab.get_by_role("button", name=name).first.click()


def decide(tab, title, winner):
    form = tab.locator("form.tie", has_text=title)
    form.get_by_label(winner).check()
    form.get_by_label("How was it decided?").fill("Lots")
    with tab.expect_navigation():
        form.get_by_role("button").click()


@pytest.mark.sampled(2)
def test_an_out_of_date_page_makes_no_question_final(cluster, browser, edition):
    club = tied(cluster, browser, "Mia")
    first, second, third = club.tab(), club.tab(), club.tab()
    decide(first, "Treasurer", "Di")
    press(second, FINAL)
    assert f"“Chair” {VACANT}" in club.questions[-1] and "“Treasurer”" in club.questions[-1]
    expect(second.get_by_role("alert")).to_contain_text(CHANGED)
    assert club.statuses() == ["closed", "closed"]

    decide(third, "Treasurer", "Cy")
    expect(third.get_by_role("alert")).to_contain_text(CHANGED)
    expect(third.get_by_role("radio", name="Cy")).to_be_checked()

    expect(second.locator(".consequences").first).to_contain_text(f"“Chair” {VACANT}")
    expect(second.locator(".consequences").first).not_to_contain_text("Treasurer")
    press(second, FINAL)
    assert club.statuses() == ["certified", "certified"]


def test_the_second_officer_reads_what_a_final_result_does_to_a_tie(cluster, browser):
    club = tied(cluster, browser, "Mia", "Max")
    mia = club.tab()
    press(mia, "Ask another officer to declare the result final")
    decide(mia, "Chair", "Ben")
    max = club.tab(1)
    requests = max.locator(".request")
    expect(requests).to_contain_text(["decide a tie: Ben", f"“Chair” {VACANT}"])
    check_page(max)
    press(max, "Agree")
    expect(requests).to_contain_text(["Nobody will be able to change it after that."])
    expect(requests).to_contain_text([f"“Treasurer” {VACANT}"])
    expect(requests).not_to_contain_text(["“Chair”"])


def test_void_says_which_questions_stay_final(cluster, browser):
    club = tied(cluster, browser, "Mia")
    early = club.tab()
    version = int(seen(club.first, club.path).split()[0])
    final = m.ValidateElection(command_id=new_id(), key=club.keys[0], actor="Mia", seen=version)
    cluster.run(methodcaller("command", final), club.links[0].rpartition("#")[2])

    early.locator("summary", has_text=VOID).click()
    press(early, VOID)
    expect(early.get_by_role("alert")).to_contain_text(CHANGED)
    expect(early.get_by_text("Only these questions are final: “Chair”.")).to_be_visible()
    assert club.statuses() == ["certified", "closed"]
    press(early, VOID)
    assert "already final for “Chair”" in club.questions[-1]
    assert "None of the ballots" not in club.questions[-1]
    assert club.statuses() == ["certified", "voided"]


def test_final_and_void_at_once_give_all_questions_the_same_end(cluster):
    club = tied(cluster, None, "Mia")
    shown = seen(club.first, club.path)
    forms = [{"action": each, "id": new_id().hex(), "seen": shown} for each in ("certify", "void")]
    with ThreadPoolExecutor(2) as pool:
        answers = [*pool.map(lambda form: club.first.send(club.path, form), forms)]
    assert sorted(each.status for each in answers) == [200, 303]
    assert club.statuses() in (["certified"] * 2, ["voided"] * 2)


def test_a_question_that_would_refuse_stops_the_step_for_all(cluster):
    club = Club(cluster, None, ["Mia"], 6, secret="1", **MOTIONS)
    club.do(action="open")
    club.cast_secretly(club.codes[:5])
    hashes = code_hashes(club.codes[5:], "secret")
    paper = m.GiveSlips(command_id=new_id(), key=club.keys[1], actor="Mia", credentials=hashes)
    cluster.run(methodcaller("command", paper), club.links[0].rpartition("#")[2])
    form = {"action": "close", "id": new_id().hex(), "seen": seen(club.first, club.path)}
    assert "some members are voting on paper" in club.first.send(club.path, form).text
    assert club.statuses() == ["open", "open"]


def test_a_step_whose_last_question_does_not_answer_is_finished_later(cluster, monkeypatch):
    club, send = tied(cluster, None, "Mia"), Elections.command

    async def silent(elections, command, **options):
        if command.key == club.keys[1] and isinstance(command, m.ValidateElection):
            raise CommandTimeout(key=command.key, seconds=0, last="it is silent")
        return await send(elections, command, **options)

    with monkeypatch.context() as patch:
        patch.setattr(Elections, "command", silent)
        form = {"action": "certify", "id": new_id().hex(), "seen": seen(club.first, club.path)}
        assert "still being carried out" in club.first.send(club.path, form).text
        assert club.statuses() == ["certified", "closed"]
    cluster.settle()
    assert club.statuses() == ["certified", "certified"]
    assert "still being carried out" not in club.first.send(club.path).text


@pytest.mark.sampled(2)
def test_a_secret_vote_cannot_be_closed_with_four_ballots(cluster, browser, edition):
    closes = f"{datetime.now(UTC) + timedelta(days=1):%Y-%m-%dT%H:%M}"
    paper = {"secret": "1", "time_zone": "UTC", "closes": closes, **MOTIONS}
    club = Club(cluster, browser, ["Mia", "Max"], 7, **paper)
    club.do(action="open")
    club.cast_secretly(club.codes[:4])
    mia = club.tab()
    expect(mia.get_by_text(NO_RESULT)).to_contain_text("change the closing time before it passes")
    mia.locator("summary", has_text="end this vote").click()
    expect(mia.get_by_role("button", name="close voting now")).to_have_count(0)
    check_page(mia)
    form = {"action": "close", "id": new_id().hex(), "seen": seen(club.first, club.path)}
    assert club.first.send(club.path, form).status == 200
    assert cluster.ballot("close", club.key).returncode == 1

    # A fifth ballot comes, and goes again while the request waits.
    club.cast_secretly(club.codes[4:5])
    mia.reload()
    expect(mia.get_by_text(NO_RESULT)).to_have_count(0)
    mia.locator("summary", has_text="end this vote").click()
    press(mia, "close voting now")
    max = club.tab(1)
    expect(max.locator(".request")).to_contain_text("Nobody will be able to vote after that.")
    agreement = hidden(max.locator(".request").inner_html())
    club.do("/members", action="remove", **chosen(club, 1))
    max.reload()
    expect(max.locator(".request")).to_contain_text(NO_RESULT)
    expect(max.get_by_role("button", name="Agree")).to_have_count(0)
    agreement |= {"action": "confirm", "seen": seen(club.first, club.path)}
    assert club.officers[1].send(club.path, agreement).status == 200
    assert club.statuses() == ["open", "open"]


def chosen(club, number):
    """Returns the field that selects a member on the Members page."""
    page = club.first.send(f"{club.path}/members").page
    return {f"member{number}": re.search(rf'name="member{number}" value="(\w+)"', page)[1]}


@pytest.mark.sampled(2)
def test_no_removal_leaves_a_secret_vote_with_four_members(cluster, browser, edition):
    club = Club(cluster, browser, ["Mia", "Max"], 6, secret="1", **MOTIONS)
    mia = club.tab(page="/members")
    for number in (1, 2):
        mia.locator(f"[name=member{number}]").check()
        press(mia, "Remove")
    max = club.tab(1)
    press(max, "Agree")
    expect(max.locator(".request")).to_contain_text(FEW_MEMBERS)
    expect(max.get_by_role("button", name="Agree")).to_have_count(0)

    mia.reload()
    mia.locator("[name=member3]").check()
    press(mia, "Remove")
    expect(mia.get_by_role("alert")).to_contain_text(FEW_MEMBERS)


def test_an_older_secret_vote_with_four_members_is_not_ready(cluster, browser, monkeypatch):
    monkeypatch.setattr(sealing, "with_edition", lambda definition: definition)
    club = Club(cluster, browser, ["Mia"], 5, secret="1", **MOTIONS)
    removed = {"credentials": code_hashes(club.codes[:1], "secret"), "ballots": (b"",)}
    for key, version in zip(club.keys, seen(club.first, club.path).split(), strict=True):
        ids = {"command_id": new_id(), "key": key, "actor": "Mia", "seen": int(version)}
        command = m.RemoveVoters(**ids, **removed)
        cluster.run(methodcaller("command", command), club.links[0].rpartition("#")[2])
    tab = club.tab()
    expect(tab.locator("#now")).to_have_text("Not ready")
    expect(tab.get_by_text("too few members can cast them")).to_be_visible()

    draft = club.first.new_vote("Small", secret="1")
    club.first.send(f"{draft}/members", {"revision": "1"}, file=member_list(1))
    tab.goto(f"{club.first.origin}/office")
    expect(tab.locator("li, tr").filter(has_text="Small")).to_contain_text("Being prepared")


def test_officers_and_the_public_see_the_same_turnout(cluster, browser):
    club = Club(cluster, browser, ["Mia"], 4, **MOTIONS)
    club.do(action="open")
    cast(club.first.origin, club.key, club.codes[3], {"q1": "yes", "q2": "no"})
    desk = f"{club.path}/slips"
    for _ in range(2):
        page = club.first.send(desk).page
        member = re.search(r'name="member" value="([^"]+)"', page)[1]
        club.first.send(desk, {**hidden(page), "member": member})
    box = {"action": "count", "box": "1", "total1.yes": "1", "total2.yes": "1"}
    club.first.send(desk, hidden(club.first.send(desk).page) | box)
    waits.closed(cluster, club.keys)
    expect(club.tab().get_by_text("2 of 4 members have voted")).to_be_visible()
    assert "Turnout: 2 of 4" in request(f"{club.first.origin}/elections/{club.key}").text
