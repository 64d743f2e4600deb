"""What officers send beyond a limit gets a sentence. What is stored already still opens."""

from __future__ import annotations

from urllib.parse import urlencode

import msgspec
import pytest
from msgspec.structs import replace

from ballot.election.messages import COMMAND_BYTES_MAX, Choice
from ballot.election.officers import TEXT_CHARS_MAX
from ballot.election.validation import CANDIDATES_MAX
from ballot.files.lists import people
from ballot.office import backup
from ballot.office.ballot_size import CANDIDATES_THAT_FIT
from ballot.office.draft.election_file import QUESTIONS_MAX, BadFile, read_election_file
from ballot.office.draft.form import DRAFT_CHARS_MAX, BadDraft, DraftForm, QuestionForm, definitions
from tests.ballot.office.mails import KEY, member, sample_vote

pytest.importorskip("litestar")

from ballot.web.base import guard
from ballot.web.base.forms import FIELDS_MAX
from ballot.web.office import backup_page, new_list
from ballot.web.voting.ballot_form import fields
from tests.ballot.web.board_site import PATH, board_site, words
from tests.ballot.web.office.anns_site import site
from tests.ballot.web.office.draft_forms import (
    CONFIRMED,
    MOTION,
    PAGE,
    ann,
    paper_with,
    ranking,
    send,
)
from tests.support.errors import raises

__all__ = ["ann", "site"]  # fixtures


BEYOND = {
    "There are 1,005 candidates, but the limit is 1,000.": paper_with(ranking(1_005)),
    "There are 256 candidates, but the limit for secret ballots is 255.": paper_with(
        replace(ranking(255), none="1"), secret="1"
    ),
    "With 2,100 candidates in total, the ballot is too large": paper_with(*[ranking(700)] * 3),
    "A vote can have at most 50 questions.": paper_with(*[MOTION] * 51),
    "has 90,000 characters, but the limit is 256.": paper_with(contact="x" * 90_000),
    "has 257 characters, but the limit is 256.": paper_with(MOTION, MOTION, title="x" * 257),
    "has 301 characters, but the limit is 256.": paper_with(ranking(2, "x" * 300 + "{}")),
    "20,001 characters, but the limit is 20,000.": paper_with(replace(MOTION, about="x" * 20_001)),
}


@pytest.mark.parametrize("sentence", BEYOND)
def test_a_draft_beyond_a_limit_says_so_and_can_be_changed_or_deleted(ann, sentence):
    client, store = ann
    assert sentence in send(ann, BEYOND[sentence]).text
    assert store.vote(KEY).paper == BEYOND[sentence], "nothing that was typed is lost"
    assert "Being prepared" in client.get("/office").text
    page = client.get(PAGE).text
    assert sentence in page and 'value="delete"' in page and 'value="seal"' not in page
    send(ann, paper_with())
    assert 'value="seal"' in client.get(PAGE).text


@pytest.mark.parametrize("part", [DraftForm, QuestionForm])
def test_each_field_has_a_limit(part):
    for name in {*part.__struct_fields__} - {
        "questions",
        "ordinary",
    }:  # only names of candidates count
        long = {name: "1" * 20_001}
        if name in ("seats", "choices", "none", "bloc"):  # a motion does not have these
            long |= {"method": "approval"}
        if name == "candidates":
            long = {"method": "irv", name: f"Ann\n{long[name]}"}
        if name == "statements":
            long = {"method": "irv", "candidates": "Ann\nBo", name: (("Ann", long[name]),)}
        paper = paper_with(**long) if part is DraftForm else paper_with(replace(MOTION, **long))
        with raises(BadDraft, "20,001", "limit"):
            definitions(paper, KEY)


@pytest.mark.long
def test_all_questions_can_have_long_texts_in_any_script(ann):
    question = QuestionForm(title="問" * 200, about="Ж" * 2_000)
    paper = paper_with(*[question] * QUESTIONS_MAX)
    assert send(ann, paper).url.path == PAGE
    assert ann[1].vote(KEY).paper == paper


@pytest.mark.long
def test_no_question_is_added_to_fifty_and_a_stored_one_can_be_removed(ann):
    client, store = ann
    assert "at most 50 questions" in send(ann, paper_with(*[MOTION] * 50), "add").text
    assert len(store.vote(KEY).paper.questions) == 50
    assert 'value="add"' not in client.get(f"{PAGE}/paper").text
    last = QuestionForm(title="The last one")
    send(ann, paper_with(*[MOTION] * 50, last), "remove1")
    assert store.vote(KEY).paper.questions == (*[MOTION] * 49, last)


def test_a_paper_that_is_too_large_for_a_draft_stays_in_the_form(ann):
    client, store = ann
    before, paper = store.vote(KEY), paper_with(about="z" * DRAFT_CHARS_MAX)
    page = send(ann, paper).text
    assert "the limit is 200,000" in page and paper.about in page and store.vote(KEY) == before
    store.save(replace(before, paper=paper))
    assert "the limit is 200,000" in client.get(PAGE).text
    client.post(PAGE, data={"action": "delete"})
    assert store.vote(KEY) is None


def test_the_largest_question_fits_into_a_command():
    name = "🗳" * (DRAFT_CHARS_MAX // CANDIDATES_MAX - 3) + "{}"
    (question,) = definitions(paper_with(ranking(CANDIDATES_MAX, name)), KEY).values()
    assert question.contest.candidates[-1].id == "no-name-1000"
    assert len(msgspec.json.encode(question)) < 0.9 * COMMAND_BYTES_MAX


@pytest.mark.parametrize(("questions", "name"), [(2, "{}"), (QUESTIONS_MAX, "x" * 40 + "{}")])
def test_the_largest_ballot_that_can_be_sealed_can_be_sent(questions, name):
    def sealed(each):
        try:
            return definitions(paper_with(*[ranking(each, name)] * questions), KEY)
        except BadDraft:
            return None

    fitting, too_many = CANDIDATES_THAT_FIT // questions, FIELDS_MAX // questions + 1
    while too_many - fitting > 1:
        middle = (fitting + too_many) // 2
        fitting, too_many = (middle, too_many) if sealed(middle) else (fitting, middle)
    form = [("code", "0" * 19), ("seed", "0" * 16), ("action", "cast")]
    for number, question in enumerate(sealed(fitting).values(), start=1):
        ranks = Choice("r", tuple((each.id,) for each in question.contest.candidates))
        form += [(f"id{number}", "0" * 32), (f"replaces{number}", "0" * 32)]
        form += fields(number, question.contest, ranks)
    assert len(form) <= FIELDS_MAX and len(urlencode(form)) <= guard.BODY_BYTES_MAX


def test_candidates_of_whom_a_member_chooses_one_need_no_room_on_a_ballot():
    assert definitions(paper_with(*[replace(ranking(700), method="plurality")] * 3), KEY)


def test_an_election_file_has_the_limit_of_ballots_too(tmp_path):
    candidates = "".join(f"  {'ж' * 100}{number}: N{number}\n" for number in range(200))
    file = tmp_path / "vote.yaml"
    text = f"key: {KEY}\ntitle: Board\npeople: m.csv\nmethod: irv\ncandidates:\n{candidates}"
    file.write_text(text)
    with raises(BadFile, "200 candidates", "too large"):
        read_election_file(file)


# --- members -----------------------------------------------------------------------------------

LISTS = {
    "It has 4,002 columns, but the limit is 1,000": f"name,email{',x' * 4_000}\nAnn;,a@x.org\n",
    "It has 4,001 columns, but the limit is 1,000": f"{'x,' * 4_000}name\nAnn\n",
    "It has 3,000 cells, but the limit is 2,000": f"name{',x' * 999}\nAnn,1\nBo,2\nCy,3\n",
    "has 100,000 characters, but the limit is 256.": f"name\nAnn\n{'x' * 100_000}\n",
    "has 300 characters, but the limit is 256.": f"name\nAnn\n{'1' * 300}\n",
    "the vote would have 4 members, but the limit is 3.": "name\nAnn\nBo\nCy\nDee\n",
}


@pytest.mark.long
@pytest.mark.parametrize("sentence", LISTS)
def test_a_list_beyond_a_limit_is_refused(ann, monkeypatch, sentence):
    client, store = ann
    monkeypatch.setattr(people, "CELLS_MAX", 2_000)
    monkeypatch.setattr(new_list, "MEMBERS_MAX", 3)
    files = {"list": ("list.csv", LISTS[sentence].encode())}
    assert sentence in client.post(f"{PAGE}/members", data={"revision": "0"}, files=files).text
    assert store.members(KEY) == [member(1), member(2)]


@pytest.mark.long
def test_addresses_in_one_line_are_no_columns():
    line = ", ".join(f"m{number}@lake.example" for number in range(1_200))
    assert len(new_list.read_list(line.encode(), "list.csv", []).members) == 1_200


@pytest.mark.parametrize("action", ["delete", "replace"])
def test_deleted_names_are_in_no_file(ann, action):
    client, store = ann

    def stored():
        return b"".join(file.read_bytes() for file in store.file.parent.glob("office-*"))

    store.save_members(KEY, [member(3, "Zenobia Quill")])
    assert b"Zenobia" in stored()
    if action == "delete":
        client.post(PAGE, data={"action": "delete"})
    else:
        client.post(f"{PAGE}/members", data={"revision": "0", "text": "name\nAnn\n", **CONFIRMED})
    assert b"Zenobia" not in stored()


# --- backups -----------------------------------------------------------------------------------


def test_a_site_takes_each_backup_that_it_makes():
    around = 100_000  # the form, and the lock of the file
    assert backup.CONTENT_BYTES_MAX + around < guard.RESTORE_BYTES_MAX
    assert backup.USUAL_BYTES_MAX + around < guard.UPLOAD_BYTES_MAX


@pytest.mark.long
def test_a_backup_with_all_ballots_of_10000_members_and_a_very_long_name_is_read(ann, monkeypatch):
    restored = []

    async def yes(office, token):
        return True

    async def restore(office, saved, token):
        restored.extend(saved.members)

    monkeypatch.setattr(backup_page, "_is_officer", yes)
    monkeypatch.setattr(backup_page, "_restore", restore)
    ballots = {f"{KEY}-{number}": "7f" * 16 for number in range(QUESTIONS_MAX)}
    members = [member(0, "x" * 100_000), *(member(n, ballots=ballots) for n in range(1, 10_000))]
    phrase = "four odd little words"
    file = backup.locked(backup.Backup(sample_vote(), tuple(members)), phrase)
    assert len(file) > guard.UPLOAD_BYTES_MAX
    form = {"token": "link", "passphrase": phrase}
    ann[0].post("/office/restore", data=form, files={"file": ("board.ballot-backup", file)})
    assert restored == members


@pytest.mark.long
def test_after_sealing_a_long_mail_fits_and_a_long_name_does_not(tmp_path):
    with board_site(tmp_path) as board:
        mail = {
            "kind": "invitation",
            "subject": "A",
            "text": "{link} " + "я" * (TEXT_CHARS_MAX - 99),
        }
        board.press("Ann", f"{PATH}/mail", action="send", **mail)
        assert len(board.requests("Bob")) == 1
        page = board.press("Ann", f"{PATH}/members", action="new-link", member1="", name="x" * 257)
        assert "256" in words(page.text) and len(board.requests("Bob")) == 1
