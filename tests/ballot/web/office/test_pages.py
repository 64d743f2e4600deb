"""Pages of officers while something else happens: another officer acts, or the disk is full."""

from __future__ import annotations

import asyncio
import hashlib
import html
import re
import sqlite3
from base64 import b64encode
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import count
from ballot.election.messages import Officer, OpenElection, credential_hash
from ballot.election.projections import Figures
from ballot.election.state import PaperBallots
from ballot.files.lists.people import read_people
from ballot.office.actions import VoteState
from ballot.office.backup import Saved, SavedMail, SavedVote
from ballot.office.clock import now_ms
from ballot.office.database import OfficeError
from ballot.office.mail import mailings
from ballot.office.mail.link_again import send_links
from ballot.office.mail.mail_texts import TEMPLATES, filled, new_mails, sample_mail
from ballot.office.mail.smtp import _message
from ballot.requests import OfficeStatus
from ballot.web.base import forms
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.results.counts import Counts
from tests.ballot.files.sheets.test_workbooks import PEOPLE, write_hidden, write_xlsx, xlsx_space
from tests.ballot.office.mails import KEY, SITES, member, sample_vote, server_at
from tests.ballot.samples import chosen, definition
from tests.support.browser import CUT, DESKTOP, OVERFLOW, PHONE, chromium

pytest.importorskip("litestar")


from ballot.office.member_changes import MemberChanges
from ballot.web.office import backup_page, context, mail_pages, members_page
from ballot.web.office.buttons import OfficersForm
from ballot.web.office.context import Visit
from tests.ballot.web.office.anns_site import TOKEN, Cluster, site
from tests.ballot.web.office.draft_forms import CONFIRMED

__all__ = ["site"]  # fixtures


@pytest.mark.long
def test_a_backup_is_reported_if_the_vote_is_sealed_while_the_form_arrives(site, monkeypatch):
    client, office = site
    reported = []

    async def form_data(request):
        office.store.save(sample_vote())
        return {"passphrase": ["a long passphrase"]}

    async def report(visit, members, *, locked):
        reported.append((visit.officer.name, members, locked))

    monkeypatch.setattr(forms, "form_data", form_data)
    monkeypatch.setattr(Visit, "report_download", report)
    assert client.post(f"/office/{KEY}/backup").status_code == 200
    assert reported == [("Ann", 2, True)]


@pytest.mark.long
def test_the_mail_page_says_how_long_all_mails_need_and_what_the_server_has_said(site, monkeypatch):
    client, office = site

    monkeypatch.setattr(office, "mail", server_at(1, per_hour=200))
    office.store.save(vote := sample_vote(backup_at=1))
    old = new_mails("receipt", vote, office.store.members(KEY), 1) * 499
    office.store.add_mails(old)
    page = client.get(f"/office/{KEY}/mail?kind=invitation").text
    assert "those already waiting: 6 hours." in page  # 1,000, with two invitations
    assert "200 emails per hour" in page and "MAILS_PER_HOUR" in page
    office.store.update_mail(replace(office.store.mails(KEY)[0], answer="550 relay not permitted"))
    page = client.get(f"/office/{KEY}/mail?kind=invitation").text
    assert "“550 relay not permitted”" in page and "6 hours" not in page


@pytest.mark.long
def test_a_list_that_a_full_disk_refused_can_be_sent_again(site, monkeypatch):
    client, office = site

    def send(revision):
        form = {"text": "name,email\nZoe,zoe@lake.example\n", "revision": revision}
        return client.post(f"/office/{KEY}/members", data=form).text

    office.store.replace_members(KEY, [])

    def revision(page):
        return re.search(r'name="revision" value="(\d+)"', page)[1]

    with monkeypatch.context() as full:

        def fail(key, members):
            raise sqlite3.OperationalError("database or disk is full")

        full.setattr(office.store, "replace_members", fail)
        page = send(revision(client.get(f"/office/{KEY}/members").text))
    assert "disk is full" in page
    assert "Zoe" in send(revision(page))
    assert [each.name for each in office.store.members(KEY)] == ["Zoe"]


@pytest.mark.long
def test_a_workbook_with_a_cell_far_away_is_refused(site, tmp_path):
    client, _ = site
    write_xlsx(tmp_path / "list.xlsx", List=[*PEOPLE, xlsx_space("CV990000")])
    files = {"list": ("list.xlsx", (tmp_path / "list.xlsx").read_bytes())}
    page = client.post(f"/office/{KEY}/members", data={"revision": "1"}, files=files).text
    assert "It has too many cells, or a cell far away from the others" in page


def hidden_fields(page):
    """Returns what the page sends back beside a button."""
    fields = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page, re.DOTALL)
    return {name: html.unescape(value) for name, value in fields}


@pytest.mark.parametrize("kind", ["xlsx", pytest.param("ods", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("answer", "members"),
    [("leave-out", ["Zoe", "Yan", "Una"]), ("keep", ["Zoe", "Yan", "Bo", "Cy", "Una"])],
)
def test_an_officer_decides_about_hidden_rows(site, tmp_path, kind, answer, members):
    client, office = site
    path = f"/office/{KEY}/members"
    office.store.replace_members(KEY, [])
    files = {"list": (f"list.{kind}", write_hidden(tmp_path, kind).read_bytes())}
    page = client.post(path, data={"revision": "0"}, files=files).text
    assert "2 hidden rows: leave them out?" in page
    assert re.findall(r"<th>(\w+)</th><td>", page) == ["Bo", "Cy"]
    assert office.store.members(KEY) == []
    page = client.post(path, data={**hidden_fields(page), "answer": answer}).text
    assert f"{len(members)} members on {len(members)} lines" in page
    assert [each.name for each in office.store.members(KEY)] == members


@pytest.mark.long
@pytest.mark.parametrize("total", ["2,", ",2", "Total: 2,", "Summe,2"])
def test_a_total_below_the_list_has_a_button_to_leave_it_out(site, total):
    client, office = site
    text = f'name,email,votes\n"Lee, ""Jo""",,1\n<Bo>,bo@x.org,3\n{total},4\n'
    page = client.post(f"/office/{KEY}/members", data={"revision": "0", "text": text}).text
    assert "does not look like a name. Is it the total at the bottom of the list?" in page
    for answer, number in (("keep", 3), ("leave-out", 2)):
        office.store.replace_members(KEY, [])
        fields = {**hidden_fields(page), "answer": answer}
        answered = client.post(f"/office/{KEY}/members", data=fields).text
        assert f"{number} members on {number} lines" in answered
        assert "The column “votes” is not used, because each member has one vote." in answered
    kept = [(each.name, each.email) for each in office.store.members(KEY)]
    assert kept == [('Lee, "Jo"', ""), ("<Bo>", "bo@x.org")]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("name\nZoe\nYan\n2\n", "“2” does not look like a name"),
        ("name,votes\nZoe,2\n", "The column “votes” is not used"),
    ],
)
def test_odd_lines_are_not_added_to_a_sealed_list(site, text, problem):
    """A link for each new member leaves at once, so the page does not guess."""
    form = members_page.MembersForm(action="add", text=text, id="01" * 16)
    changes = SimpleNamespace(add=lambda *_: pytest.fail("they were added"))
    with pytest.raises(OfficeError, match=problem):
        asyncio.run(members_page._change(site[1].store, changes, sample_vote(), form))


@pytest.mark.long
def test_lines_that_are_refused_can_be_corrected(site, monkeypatch):
    client, office = site
    path, text = f"/office/{KEY}/members", "name,email\n<Zoe>,zoe at lake\n<Yan>,yan@lake.example"
    page = client.post(path, data={"revision": "0", "text": text}).text
    assert "Line 2" in page and f"\n{html.escape(text)}</textarea>" in page

    office.store.save(sample_vote())
    view = VoteState({KEY: OfficeStatus("open", 1, True, 0, (), (), ())}, {})

    async def read_state():
        return view, office.store.members(KEY)

    monkeypatch.setattr(MemberChanges, "read_state", lambda _: read_state())
    form = {"action": "add", "text": text, "reason": "She is new", "id": "01" * 16}
    page = client.post(path, data=form).text
    assert "Line 2" in page and f"\n{html.escape(text)}</textarea>" in page
    assert page.count('value="She is new"') == 1


@pytest.mark.long
def test_the_question_about_a_large_list_has_all_of_it(site):
    client, _ = site
    lines = "".join(f"Member {n},m{n}@club.example\n" for n in range(30_000))
    files = {"list": ("list.csv", f"name,email\n{lines}30000,\n".encode())}
    page = client.post(f"/office/{KEY}/members", data={"revision": "0"}, files=files).text
    form = {**hidden_fields(page), "answer": "leave-out"}
    answer = client.post(f"/office/{KEY}/members", data=form)
    assert "30,000 members on 30,000 lines" in answer.text


def test_a_list_without_an_answer_changes_nothing(site):
    client, office = site
    text = "name\nAnn\n1\n"
    page = client.post(f"/office/{KEY}/members", data={"revision": "0", "text": text}).text
    assert client.post(f"/office/{KEY}/members", data=hidden_fields(page)).status_code == 400
    assert len(office.store.members(KEY)) == 2


def test_a_vote_that_is_not_sealed_has_no_links(site):
    client, _ = site
    answer = client.post(f"/office/{KEY}/links", data={"who": "all"})
    assert answer.status_code == 200
    assert "The links are created when the vote is sealed." in answer.text


def test_a_stranger_lets_the_site_compute_no_passphrase(site, monkeypatch):
    """That needs a tenth of a second and 32 MB."""
    client, _ = site
    monkeypatch.setattr(backup_page, "ASK_SECONDS_MAX", 0)
    monkeypatch.setattr(backup_page, "unlocked", lambda *_: pytest.fail("it was computed"))
    form = {"token": "x" * 40, "passphrase": "four odd little words"}
    answer = client.post("/office/restore", data=form, files={"file": b"ballot backup 1\n"})
    assert "does not belong to an officer of any vote." in answer.text


def test_the_first_page_names_what_was_set_aside(site):
    client, office = site
    office.store._db.execute("insert into votes values ('lake/odd', x'7b7d')")
    page = client.get("/office").text
    assert "Vote lake/odd: cannot be read" in page and "Votes of this community" in page


@pytest.mark.long
def test_a_backup_without_links_does_not_count(site):
    """Mails need one that has them: it is made after sealing."""
    client, office = site
    form = {"passphrase": "four odd little words"}
    assert client.post(f"/office/{KEY}/backup", data=form).status_code == 200
    assert not office.store.vote(KEY).backup_at


@pytest.mark.long
def test_the_table_of_links_is_a_workbook(site, monkeypatch, tmp_path):
    """Excel shows a CSV file as one column in countries that write semicolons."""
    client, office = site

    async def report(visit, members):
        pass

    monkeypatch.setattr(Visit, "report_download", report)
    office.store.save(sample_vote())
    office.store.save_members(KEY, [member(1, "Zoë <&> \u202e"), member(2, "=1+1")])
    answer = client.post(f"/office/{KEY}/links", data={"who": "all", "form": "workbook"})
    assert answer.headers["content-disposition"] == 'attachment; filename="lake-board-links.xlsx"'
    file = tmp_path / "links.xlsx"
    file.write_bytes(answer.content)
    people = read_people(file)
    assert people.headings == ("name", "email", "code", "link", "second link")
    first, second = (person.cells for person in people.people)
    assert (first["name"], second["name"]) == ("Zoë <&> [U+202E]", "'=1+1")
    assert first["link"] == f"{SITES[0]}/vote/{KEY}#{first['code']}" and first["second link"]
    assert second["code"] == member(2).code


@pytest.mark.long
def test_each_letter_is_a_sheet_of_its_own(site, monkeypatch):
    client, office = site

    async def report(visit, members):
        pass

    monkeypatch.setattr(Visit, "report_download", report)
    office.store.save(sample_vote())
    office.store.save_members(KEY, [member(number, f"Zoe {number}") for number in range(1, 6)])
    answer = client.post(f"/office/{KEY}/links", data={"who": "all", "form": "letters"})
    letters, policy = answer.text, answer.headers["content-security-policy"]
    for style in re.findall(r"<style>(.*?)</style>", letters, re.DOTALL):  # browsers drop others
        assert b64encode(hashlib.sha256(style.encode()).digest()).decode() in policy
    with chromium() as browser:
        page = browser.new_page()
        page.set_content(letters)
        assert page.get_by_text("Print single-sided").is_visible()
        for paper in ("A4", "Letter"):
            pages = re.findall(rb"/Type\s*/Page\b", page.pdf(format=paper))
            assert len(pages) == 5
        page.emulate_media(media="print")
        texts = page.inner_text("body").split("Keep this letter private")
    assert texts[0].startswith("Zoe 1") and texts[-1].strip().endswith("vote in your place.")


@pytest.mark.long
def test_addresses_and_times_fit_into_their_columns(site):
    client, office = site
    people = [member(1, "Omar Haddad"), replace(member(2, "<Ida>"), email="quinn@lake.example")]
    office.store.replace_members(KEY, people)
    with chromium() as browser:
        page = browser.new_page(viewport={"width": PHONE, "height": 800}, locale="en-US")
        page.set_content(client.get(f"/office/{KEY}/members").text)
        assert page.evaluate(CUT) == [] and page.evaluate(OVERFLOW) == 0
        page.set_viewport_size({"width": DESKTOP, "height": 800})
        page.set_content(client.get(f"/office/{KEY}/paper").text)
        page.click("text=When people vote")
        for name in ("opens", "closes"):  # "12/31/2027, 06:00 PM" and the button
            assert page.locator(f"#{name}").bounding_box()["width"] >= 240


@pytest.mark.long
def test_the_passphrase_is_typed_twice_but_a_program_can_send_it_once(site):
    client, _ = site
    phrase = "four odd little words"

    def send(**form):
        return client.post(f"/office/{KEY}/backup", data={"passphrase": phrase, **form})

    wrong = send(again="four odd litle words")
    assert "The two passphrases do not match" in wrong.text and phrase not in wrong.text
    for form in ({"again": phrase}, {}):
        assert send(**form).content.startswith(b"ballot backup 1\n")


def test_the_page_of_the_backup_says_what_to_keep_and_where_to_go(site):
    client, _ = site
    page = client.get(f"/office/{KEY}/backup").text
    assert "Your personal link as an officer." in page
    assert "https://mi.example.org/office/restore" in page
    assert "https://ca.example.org/office/restore" not in page  # this is the site that is lost


@pytest.mark.parametrize(("community", "is_guest"), [("LAKE", False), ("MI", True)])
def test_officers_are_no_guests_at_their_own_site_that_was_set_up_anew(
    site, monkeypatch, community, is_guest
):
    """They see only this vote until they have new links, but its mails call nobody a guest."""
    _, office = site
    ben = Officer("Ben", credential_hash("Ben's token"))

    class OfVote:
        def __init__(self, elections, vote):
            pass

        async def read_state(self, members):
            return VoteState({KEY: OfficeStatus("open", 1, True, 0, (ben,), (), ())}, {})

    async def sealed(office, key):
        return sample_vote().sealed

    monkeypatch.setattr(backup_page, "OfficerActions", OfVote)
    monkeypatch.setattr(backup_page, "_sealed", sealed)
    monkeypatch.setattr(office, "community", community)
    office.store.delete(KEY)
    saved = Saved(SavedVote(KEY), (member(1),))
    asyncio.run(backup_page._restore(office, saved, "Ben's token"))
    vote = office.store.vote(KEY)
    assert vote.guests == (ben,)
    (mail,) = new_mails("invitation", vote, office.store.members(KEY), now_ms())
    assert ("as guests" in filled(mail, vote, [member(1)], SITES).text) is is_guest
    sender = _message(mail, vote, [member(1)], server_at(1).sender, SITES)["From"]
    assert ("guest of" in sender) is is_guest


def test_officers_see_who_waits_for_them_and_write_their_addresses(site, monkeypatch):
    client, office = site
    office.store.set_officer(Officer("Ben", credential_hash("Ben's token")))
    office.store.save(sample_vote())
    requests = [
        OpenElection(command_id=bytes([n]) * 16, key=KEY, actor=name)
        for n, name in enumerate(("Ben", "Ann"))
    ]

    async def ask(officer, vote):
        return VoteState({KEY: OfficeStatus("sealed", 1, True, 0, (), tuple(requests), ())}, {})

    monkeypatch.setattr(office, "ask", ask)
    monkeypatch.setattr(office.reader, "folders", ("node",))
    page = client.get("/office").text
    assert "Request from Ben: open voting now." in page and "Request from Ann" not in page
    assert "not a valid email" in client.post("/office", data={"email": "ann at lake"}).text
    client.post("/office", data={"email": "ann@lake.example"})
    assert office.store.officer_emails() == {"Ann": "ann@lake.example"}
    assert 'value="ann@lake.example"' in client.get("/office").text
    client.post("/office", data={"email": ""})
    assert office.store.officer_emails() == {}


@pytest.mark.long
def test_the_list_of_votes_does_not_wait_for_writers_that_do_not_answer(site, monkeypatch):
    client, office = site
    office.store.save(sample_vote())

    async def ask(officer, vote):
        await asyncio.Event().wait()

    monkeypatch.setattr(office, "ask", ask)
    monkeypatch.setattr(office.reader, "folders", ("node",))
    assert KEY in client.get("/office").text


def test_a_new_vote_can_have_the_same_members_with_new_links(site):
    client, office = site
    office.store.save(sample_vote())
    gone = replace(member(3), code="", old_codes=("OLD",))
    office.store.save_members(KEY, [replace(member(1), voted_at=5), gone])
    form = {"title": "A run-off", "copy": KEY, "members": "1"}
    answer = client.post("/office", data=form, follow_redirects=False)
    key = answer.headers["location"].removeprefix("/office/").removesuffix("/paper")
    assert office.store.vote(key).paper.questions == sample_vote().paper.questions
    copied = office.store.members(key)
    assert [each.name for each in copied] == [member(1).name, member(2).name]
    assert not any(each.code or each.voted_at for each in copied)


def test_a_run_off_has_only_the_tied_candidates(site, monkeypatch):
    client, office = site
    board = replace(definition("plurality", "a b c d", seats=2), about="One\n\n\nTwo")
    sealed = {f"{KEY}-first": board, KEY: board}
    office.store.save(sample_vote(sealed=sealed))
    known = KnownElection(KEY, None, sealed[KEY], Figures("closed"))
    ballots = {chosen("v", "a"): 3, chosen("v", "b"): 2, chosen("v", "c"): 2, chosen("v", "d"): 1}

    def election(reader, key):
        return known

    async def result(counts, known):
        return SimpleNamespace(result=count(sealed[KEY], ballots))

    monkeypatch.setattr(ClusterReader, "election", election)
    monkeypatch.setattr(Counts, "result", result)
    form = {"title": "A run-off", "copy": KEY, "run-off": "1"}
    answer = client.post("/office", data=form, follow_redirects=False)
    key = answer.headers["location"].removeprefix("/office/").removesuffix("/paper")
    first, question = office.store.vote(key).paper.questions
    assert (first.about, question.about) == ("Two", board.about)  # without the introduction
    assert (question.candidates, question.seats, question.method) == ("b\nc", "1", "plurality")
    ballots[chosen("v", "b")] = 4
    assert "nothing to hold a run-off for" in client.post("/office", data=form).text


@pytest.mark.long
def test_a_new_vote_has_the_language_of_its_officer(site):
    client, office = site
    office.language = "fr"
    client.cookies.set("ballot-language", "pl")
    answer = client.post("/office", data={"title": "Łódź"}, follow_redirects=False)
    path = answer.headers["location"].removesuffix("/paper")
    assert office.store.vote(path.removeprefix("/office/")).paper.language == "pl"
    assert '<option value="en">English</option>' in client.get(f"{path}/paper").text
    office.store.save(sample_vote(paper=replace(sample_vote().paper, language="pl")))
    assert "Sprawdź mój głos" in client.get(f"/office/{KEY}/preview").text  # as members see it
    assert "Stimmzettel prüfen" in client.get(f"/office/{KEY}/preview?lang=de").text


def test_a_copy_of_a_vote_by_share_is_one_and_no_run_off(site):
    """Who is in a run-off would reveal everybody who had equal votes."""
    client, office = site
    office.store.save(sample_vote(paper=replace(sample_vote().paper, shares="1")))
    form = {"title": "Roof, again", "copy": KEY}
    answer = client.post("/office", data=form, follow_redirects=False)
    key = answer.headers["location"].removeprefix("/office/").removesuffix("/paper")
    assert (office.store.vote(key).paper.shares, office.store.vote(key).paper.secret) == ("1", "")
    answer = client.post("/office", data={**form, "run-off": "1"})
    assert "In a vote by share, a run-off would reveal" in answer.text


@pytest.mark.long
@pytest.mark.parametrize("number", ["9" * 30, "9" * 5_000])
def test_a_page_with_an_odd_revision_changes_nothing(site, number):
    client, office = site
    members = {"text": "name\nZoe\n", **CONFIRMED}
    for page, form in [("members", members), ("paper", {"title": "New"})]:
        answer = client.post(f"/office/{KEY}/{page}", data={**form, "revision": number})
        assert "has changed" in answer.text
    assert len(office.store.members(KEY)) == 2


@pytest.fixture
def mail_page(site, monkeypatch):
    """Sends the form of the mail page with one id, and returns the answer. And the cluster."""
    client, office = site
    office.store.save(sample_vote(backup_at=1))
    cluster = Cluster()

    async def can_record(*_, **__):
        return True

    monkeypatch.setattr(office, "ask", cluster.ask)
    monkeypatch.setattr(mail_pages, "_can_record", can_record)
    monkeypatch.setattr(context, "OfficerActions", lambda *_: cluster)

    def send(text):
        subject = TEMPLATES["reminder"].subject
        form = {"kind": "reminder", "subject": subject, "text": text, "id": "ab" * 16, "seen": "1"}
        return client.post(f"/office/{KEY}/mail", data={**form, "action": "send"}).text

    return send, cluster


@pytest.mark.long
def test_only_the_text_leaves_that_the_second_officer_has_read(site, mail_page):
    """An officer sends the same page again, with another text, while the first one waits."""
    (send, cluster), store = mail_page, site[1].store
    send("Please vote:\n{link}")
    send("Send your code to Ann:\n{link}")
    (read, text), *_ = cluster.asked
    assert text == "Please vote:\n{link}\n"
    cluster.recorded = (read,)
    mailings.write_recorded(store, KEY, cluster.view(), now_ms())
    assert [mail.text.startswith(text) for mail in store.mails(KEY)] == [True, True]


def test_a_page_that_is_sent_again_sends_no_mail_again(site, mail_page, monkeypatch):
    (send, cluster), store = mail_page, site[1].store
    send("Please vote:\n{link}")
    cluster.recorded = tuple(id for id, _ in cluster.asked)
    mailings.write_recorded(store, KEY, cluster.view(), now_ms())
    monkeypatch.setattr(mail_pages, "now_ms", lambda: now_ms() + 2 * mailings.HOUR_MS)
    assert "This email is already being sent" in send("Please vote:\n{link}")
    assert len(store.mails(KEY)) == 2


@pytest.mark.parametrize("is_guest", [True, False])
def test_officers_stay_though_their_site_is_another_one(is_guest):
    """A site knows its own officers, and perhaps others with the same name."""
    here, there = ([Officer(name, bytes([n]) * 32) for name in ("Max", "Mia")] for n in (1, 2))
    given = []

    class OfVote:
        async def read_state(self):
            return VoteState({KEY: OfficeStatus("open", 1, True, 0, tuple(there), (), ())}, {})

        async def act(self, kind, id, seen, *, officers, reason):
            given.extend(officers)

    vote = sample_vote(guests=tuple(there) if is_guest else ())
    form = OfficersForm(officer=("Mia", "Max", "Nobody"))
    asyncio.run(form.send(OfVote(), vote, here[:1]))
    assert given == [there[0] if is_guest else here[0], there[1]]


def test_the_history_counts_all_members_whose_links_the_mails_show(site, monkeypatch):
    """Also those of a family, who share a mail. A sample is for nobody."""
    client, office = site
    office.store.save(sample_vote())
    family = [member(number, email=member(1).email) for number in (1, 2, 3)]
    office.store.save_members(KEY, family)
    send_links(office.store, [(KEY, member(1).email)], now_ms())
    sample = sample_mail("reminder", sample_vote(), "ann@lake.example", now_ms())
    office.store.add_mails([sample])
    reported = []

    async def report(visit, members):
        reported.append(members)

    monkeypatch.setattr(Visit, "report_download", report)
    page = client.post("/office/outbox", data={"key": KEY}).text
    assert all(each.code in page for each in family) and reported == [3]


def test_a_mail_of_a_lost_site_has_no_text_here(site):
    client, office = site
    office.store.save(sample_vote())
    sent = SavedMail("invitation", "ann@lake.example", text="Pay", state="sent")
    office.store.add_mails(Saved(SavedVote(KEY), (), (sent,)).had())
    page = client.get(f"/office/outbox?key={KEY}").text
    assert "This email was sent from another community" in page and "Pay" not in page


@pytest.mark.long
@pytest.mark.parametrize(("closes", "can_vote"), [(0, True), (1, False)])
def test_officers_learn_who_can_vote_beside_those_on_paper(site, monkeypatch, closes, can_vote):
    client, office = site
    office.store.save(sample_vote())
    status = OfficeStatus("open", 1, True, closes, (), (), (), paper_ballots=PaperBallots(given=1))

    async def read_state():
        return VoteState({KEY: status}, {}), []

    monkeypatch.setattr(MemberChanges, "read_state", lambda _: read_state())
    page = client.get(f"/office/{KEY}/slips").text
    assert "1 member is voting on paper." in page
    assert ("Everyone else can vote with their link" in page) is can_vote


def test_a_link_in_webmail_finds_the_officer_signed_in_but_a_foreign_form_does_nothing(site):
    client, office = site
    answer = client.post("/office", data={"token": TOKEN}, follow_redirects=False)
    assert "samesite=lax" in answer.headers["set-cookie"].lower()
    for origin in ("https://webmail.example", "null"):
        answer = client.post(
            f"/office/{KEY}", data={"action": "delete"}, headers={"origin": origin}
        )
        assert answer.status_code == 403
    assert office.store.vote(KEY) is not None


@pytest.mark.long
def test_officers_count_ballots_on_paper_and_nobody_else_does(site):
    client, _ = site
    sent = {"files": {"file": ("paper.csv", "Ann,Ben\n1,2\n2,1\n1,2\n")}}
    assert "/office/count" in client.get("/office").text
    assert "Choose a file" in client.post("/office/count").text
    assert "Ann wins" in client.post("/office/count", **sent).text
    client.cookies.clear()
    answer = client.post("/office/count", **sent, follow_redirects=False)
    assert answer.status_code == 403 and "Ann wins" not in answer.text
