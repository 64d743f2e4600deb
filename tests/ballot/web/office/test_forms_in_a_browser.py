"""Before the seal, no form loses work or overwrites another's, and hidden fields have no effect."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from ballot.office import sessions
from ballot.office.clock import now_ms
from ballot.office.database import Member, OfficeStore, StoredVote
from ballot.office.draft.form import METHODS, DraftForm, QuestionForm, definitions, parts_of
from ballot.office.sealing import freeze
from ballot.web.office.context import Office
from ballot.web.office.list_page import ROWS_MAX
from tests.ballot.office.mails import SITES
from tests.ballot.web.board_site import officer, token
from tests.ballot.web.sites import StillReader, running
from tests.support.browser import DESKTOP, PHONE, check_page, expect

pytestmark = pytest.mark.long

KEY = "ca/board"
PATH = f"/office/{KEY}"
FIVE = ["Ann Lee", "Bo Ruiz", "Cy Wu", "Di Fox", "Ed Orr"]
MOTION = QuestionForm(title="A new boat?")
BOARD = QuestionForm(title="Board", method="approval", seats="2", candidates="Alder\nBirch\nCedar")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    store = OfficeStore(tmp_path_factory.mktemp("site") / "office-CA.sqlite")
    for name in ("Ann", "Bob"):
        store.set_officer(officer(name))
    office = Office(StillReader((), "CA"), {"CA": SITES[0]}, store=store)
    office.reader.folders = ()
    with running(office.reader, office=office) as port:
        yield office, f"http://127.0.0.1:{port}"
    store.close()


@pytest.fixture
def club(server, browser):
    """A site on which Ann has prepared a motion for five members, and Bob can seal it."""
    office, url = server
    store = office.store

    def prepare(*questions, names=FIVE):
        for vote in store.votes():
            store.delete(vote.key)
        paper = DraftForm(title="Meeting", questions=questions or (MOTION,))
        store.save(StoredVote(key=KEY, paper=paper, paper_by="Ann", members_by="Ann"))
        rows = enumerate(names, start=1)
        store.save_members(KEY, [Member(number=n, name=m, email=f"{n}@x.example") for n, m in rows])

    def visit(name, path="", width=DESKTOP):
        context = browser.new_context(base_url=url, viewport={"width": width, "height": 900})
        session = sessions.begin(store, token(name), now_ms())
        cookie = {"name": office.cookie, "value": session, "domain": "127.0.0.1", "path": "/office"}
        context.add_cookies([cookie])
        page = context.new_page()
        page.goto(f"{PATH}{path}")
        return page

    prepare()
    return SimpleNamespace(
        store=store,
        prepare=prepare,
        visit=visit,
        paper=lambda: store.vote(KEY).paper,
        names=lambda: [each.name for each in store.members(KEY)],
        contests=lambda: [
            each.contest for each in definitions(store.vote(KEY).paper, KEY).values()
        ],
    )


def press(page, name):
    with page.expect_navigation():
        page.get_by_role("button", name=name, exact=True).click()


def shows(page, *texts):
    for text in texts:
        expect(page.locator("main")).to_contain_text(text)


def upload(page, content):
    page.set_input_files("#list", {"name": "list.csv", "mimeType": "text/csv", "buffer": content})


# --- the ballot paper --------------------------------------------------------------------------


def test_each_method_shows_the_fields_that_it_reads(club):
    page = club.visit("Ann", "/paper")
    page.get_by_text("More about this question").click()
    fields = {part: f"#{part}1" for part in ("candidates", "seats", "choices")}
    fields |= {"answers": "#yes1", "tie": "[name=tie1]"}
    for method in METHODS:
        page.select_option("#method1", method)
        shown = {part for part, field in fields.items() if page.is_visible(field)}
        assert shown == {*parts_of(method)}, method


def test_a_hidden_limit_is_no_rule_and_comes_back_with_its_method(club):
    club.prepare(BOARD)
    page = club.visit("Ann", "/paper")
    page.get_by_text("More about this question").click()
    page.fill("#choices1", "2")
    page.select_option("#method1", "star")
    press(page, "Save and continue")
    assert club.contests()[0].max_choices is None

    page.goto(f"{PATH}/paper")
    page.select_option("#method1", "approval")
    press(page, "Save and continue")
    assert club.contests()[0].max_choices == 2


@pytest.mark.parametrize("candidates", ["Alder\nBirch", "Yes\nNo"])
def test_an_election_becomes_a_whole_motion(club, candidates):
    club.prepare(QuestionForm(method="approval", candidates=candidates, choices="x", none="1"))
    page = club.visit("Ann", "/paper")
    page.select_option("#method1", "motion")
    press(page, "Save and continue")
    shows(page, "Yes, No and Abstain", "Next: seal the vote")


def test_re_open_nominations_is_flagged_until_an_officer_undoes_it(club):
    def flags():
        return [each.none_of_the_above for each in club.contests()[0].candidates]

    page = club.visit("Ann", "/paper", PHONE)
    page.select_option("#method1", "approval")
    page.fill("#candidates1", "Alder\nMüller, François\nRe-open nominations")
    page.fill("#seats1", "3")
    press(page, "Save and continue")
    assert flags() == [False, False, True]
    shows(page, "“Re-open nominations” is not a candidate", "Alder; Müller, François; Re-open")
    assert "Is this what you want?" not in page.inner_text("main")
    check_page(page)

    page.goto(f"{PATH}/preview")
    shows(page, "fewer votes than “Re-open nominations”")
    page.goto(PATH)

    undo = "Count “Re-open nominations” as an ordinary candidate"
    press(page, undo)
    assert flags() == [False, False, False]
    shows(page, "it can win only one seat")

    page.goto(f"{PATH}/paper")
    page.get_by_label(undo).uncheck()
    page.get_by_text("More about this question").click()
    page.get_by_label("Members can also choose “None of these”").check()
    press(page, "Save and continue")
    assert flags() == [False, False, True, True]


def test_an_edit_conflict_shows_the_other_change_and_keeps_both(club):
    ann, bob = club.visit("Ann", "/paper"), club.visit("Bob", "/paper", PHONE)
    press(ann, "Add a question")
    ann.fill("#title2", "A new roof?")
    ann.fill("#title", "Spring meeting")
    press(ann, "Save and continue")
    saved = club.paper()

    bob.fill("#about1", "It costs 900.")
    press(bob, "Save and continue")
    assert club.paper() == saved
    shows(bob, "Changes by Ann", "Question 2: A new roof?", "Title of the vote: Spring meeting")
    check_page(bob)

    press(bob, "Save and continue")
    found = [(each.title, each.about) for each in club.paper().questions]
    assert found == [("A new boat?", "It costs 900."), ("A new roof?", "")]
    assert club.paper().title == "Spring meeting"


def test_a_conflict_names_a_removed_question_that_was_reworded(club):
    club.prepare(MOTION, BOARD)
    ann, bob = club.visit("Ann", "/paper"), club.visit("Bob", "/paper")
    bob.on("dialog", lambda dialog: dialog.accept())
    with bob.expect_navigation():
        bob.click("[value=remove1]")
    ann.fill("#title1", "Two boats?")
    press(ann, "Save and continue")
    shows(ann, "Changes by Bob", "Removed or rewritten: “A new boat?”")
    ann.on("dialog", lambda dialog: dialog.dismiss())
    with ann.expect_event("dialog"):
        ann.get_by_role("link", name="More", exact=True).click(no_wait_after=True)
    expect(ann.locator("#title1")).to_have_value("Two boats?")


def test_a_conflict_names_the_candidates_that_were_changed(club):
    club.prepare(MOTION, BOARD)
    ann, bob = club.visit("Ann", "/paper"), club.visit("Bob", "/paper")
    bob.fill("#candidates2", "Alder\nBirch\nDogwood\nElm\nFir")
    press(bob, "Save and continue")
    ann.fill("#title1", "Two boats?")
    press(ann, "Save and continue")
    shows(ann, "Question 2: Board", "New on the list: Dogwood; Elm; Fir", "Removed: Cedar")
    assert "rewritten" not in ann.inner_text("#others")
    assert ann.locator("#candidates2").evaluate("box => box.scrollHeight <= box.clientHeight")


def test_a_new_list_is_no_conflict_for_the_ballot_paper(club):
    page = club.visit("Ann", "/paper")
    club.store.edit(KEY, 0, members_by="Bob")
    page.fill("#title1", "Two boats?")
    press(page, "Save and continue")
    assert club.paper().questions[0].title == "Two boats?"


@pytest.mark.parametrize("button", ["Preview as a member", "Save and continue"])
def test_an_officer_who_only_looks_can_still_seal(club, button):
    club.prepare(MOTION, BOARD, QuestionForm(title="Chair", method="star", candidates="A\nB"))
    page = club.visit("Bob", "/paper")
    press(page, button)
    page.goto(PATH)
    expect(page.get_by_role("button", name="Seal the vote")).to_be_visible()
    assert club.store.vote(KEY).revision == 0


def test_the_text_for_a_deleted_draft_becomes_a_new_vote(club):
    page = club.visit("Ann", "/paper", PHONE)
    page.fill("#about1", "First line\n\n<b>Second</b> line")
    club.store.delete(KEY)
    press(page, "Save and continue")
    shows(page, "This vote has been deleted.", "<b>Second</b> line")
    check_page(page)

    press(page, "Save as a new vote")
    expect(page.locator("#about1")).to_have_value("First line\n\n<b>Second</b> line")
    assert [each.paper.title for each in club.store.votes()] == ["Meeting"]


def test_a_form_survives_signing_out_in_another_tab(club):
    paper = club.visit("Ann", "/paper")
    members, other = paper.context.new_page(), paper.context.new_page()
    club.prepare(names=[])
    members.goto(f"{PATH}/members")
    paper.fill("#about1", "It costs 900.")
    upload(members, b"name\nZed Young\n")
    other.goto("/office")
    press(other, "Sign out on this computer")

    press(paper, "Save and continue")
    shows(paper, "You are signed out.", "It costs 900.")
    press(members, "Read the list")
    shows(members, "You are signed out.", "list.csv")
    assert (club.paper().questions, club.names()) == ((MOTION,), [])

    other.fill("#token", token("Ann"))
    press(other, "Continue")
    press(paper, "Try again")
    press(members, "Try again")
    assert (club.paper().questions[0].about, club.names()) == ("It costs 900.", ["Zed Young"])


def test_a_list_that_comes_after_the_seal_is_kept(club):
    page = club.visit("Ann", "/members")
    page.fill("#text", "name\nZed Young")
    freeze(club.store, KEY, 0, "Bob")
    press(page, "Add members")
    shows(page, "Not saved yet", "Zed Young")
    assert club.names() == FIVE


def test_a_refused_new_vote_keeps_its_form(club):
    page = club.visit("Ann")
    page.goto("/office")
    page.fill("#title", "Second round")
    page.select_option("#copy", KEY)
    page.check("[name=members]")
    page.check("[name=run-off]")
    press(page, "Write the ballot paper")
    shows(page, "There is nothing to hold a run-off for")
    page.uncheck("[name=run-off]")
    press(page, "Write the ballot paper")
    (copy,) = [each for each in club.store.votes() if each.paper.title == "Second round"]
    assert len(club.store.members(copy.key)) == len(FIVE)


def test_leaving_a_changed_ballot_paper_asks_first(club):
    page, asked = club.visit("Ann", "/paper"), []
    page.on("dialog", lambda dialog: (asked.append(dialog.type), dialog.dismiss()))
    page.locator("#about1").press_sequentially("Hi")
    with page.expect_event("dialog"):
        page.get_by_role("link", name="More", exact=True).click(no_wait_after=True)
    press(page, "Save and continue")
    assert (asked, club.paper().questions[0].about) == (["beforeunload"], "Hi")


def test_a_button_of_another_form_asks_before_it_drops_text(club):
    page, asked = club.visit("Ann"), []
    page.goto("/office")
    page.on("dialog", lambda dialog: (asked.append(dialog.type), dialog.dismiss()))
    page.locator("#title").press_sequentially("Roof")
    other = page.get_by_role("button", name="Sign out on this computer")
    with page.expect_event("dialog"):
        other.click(no_wait_after=True)
    expect(other).to_be_enabled()
    press(page, "Write the ballot paper")
    expect(page.locator("#title")).to_have_value("Roof")
    assert asked == ["beforeunload"]


# --- the members -------------------------------------------------------------------------------


def test_a_new_list_replaces_the_saved_one_only_when_it_is_confirmed(club):
    page = club.visit("Ann", "/members", PHONE)
    page.fill("#text", "name,email\nZed Young,zed@x.example")
    press(page, "Read the list")
    shows(page, "5 members of the saved list would be removed: Ann Lee, Bo Ruiz")
    assert club.names() == FIVE
    check_page(page)

    late = Member(number=6, name="Flo Late")
    club.store.save_members(KEY, [late])
    club.store.edit(KEY, 0, members_by="Bob")
    press(page, "Replace the list")
    shows(page, "Something has changed", "6 members of the saved list", "Flo Late")
    assert club.names() == [*FIVE, "Flo Late"]

    press(page, "Replace the list")
    shows(page, "Next: seal the vote")
    assert club.names() == ["Zed Young"]


@pytest.mark.parametrize("buttons", [["Add members"], ["Read the list", "Add to the saved list"]])
def test_a_draft_takes_a_latecomer(club, buttons):
    page = club.visit("Ann", "/members")
    page.fill("#text", "name,email\nZed Young,zed@x.example")
    for button in buttons:
        press(page, button)
    shows(page, "6 members", "New on the list: Zed Young")
    press(page, "Yes, continue")
    assert club.names() == [*FIVE, "Zed Young"]


def test_a_latecomer_can_have_a_proxy_on_the_list_but_is_not_added_twice(club):
    page = club.visit("Ann", "/members")
    for problem in ("", "Zed Young is already on the list."):
        page.goto(f"{PATH}/members")
        page.fill("#text", "name,proxy\nZed Young,Bo Ruiz")
        press(page, "Add members")
        shows(page, problem) if problem else press(page, "Yes, continue")
    assert [each.proxy.number for each in club.store.members(KEY)[5:]] == [2]


def test_a_long_list_can_be_read_to_its_end_before_it_is_saved(club):
    page = club.visit("Ann", "/members")
    upload(page, b"name\n" + b"".join(b"Member %d\n" % n for n in range(ROWS_MAX + 1)))
    press(page, "Read the list")
    press(page, "Next page")
    expect(page.locator(".texts tbody th")).to_have_text([f"Member {ROWS_MAX}"])
    assert club.names() == FIVE
    press(page, "Replace the list")
    assert len(club.names()) == ROWS_MAX + 1


def test_names_in_a_guessed_encoding_are_shown_before_anything_is_saved(club):
    club.prepare(names=[])
    page = club.visit("Ann", "/members", PHONE)
    upload(page, "name\nAnn Lee\nŁukasz Wałęsa\n".encode("cp1250"))
    press(page, "Read the list")
    shows(page, "Check these names: £ukasz Wa³êsa")
    check_page(page)
    with page.expect_navigation():  # reading the columns again is no confirmation
        page.locator("form:has(#columns) button").click()
    assert club.names() == []

    upload(page, "name\nZoë Díaz\n".encode("cp1252"))
    with page.expect_navigation():
        page.locator("form:has(#list) button").click()
    shows(page, "Check these names: Zoë Díaz")
    press(page, "Yes, continue")
    assert club.names() == ["Zoë Díaz"]


def test_both_officers_see_who_may_be_listed_twice_and_who_has_no_address(club):
    club.prepare(names=[])
    page = club.visit("Ann", "/members")
    rows = [
        *("Zoë Díaz,zoe@x.example", "Zoe Diaz,zoe@x.example"),
        *("François Müller,fm@x.example", '"Müller, François",fm@x.example'),
        *("Robert Lee,lee@x.example", "Bob Lee,lee@x.example", "Una Post,"),
    ]
    page.fill("#text", "\n".join(["name,email", *rows]))
    press(page, "Read the list")
    for name in ("Ann", "Bob"):
        page = club.visit(name, width=PHONE)
        shows(
            page,
            "Zoë Díaz (zoe@x.example) and Zoe Diaz (zoe@x.example)",
            "François Müller (fm@x.example); Müller, François (fm@x.example)",
            "Robert Lee (lee@x.example) and Bob Lee (lee@x.example)",
            re.compile("no email address.*Una Post"),
        )
    check_page(page)
