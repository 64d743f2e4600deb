"""What officers paste is kept whole or refused, and shown where they seal it."""

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

import ballot
from ballot.cluster.versions import LEVELS, level_of
from ballot.election.validation import definition_problem
from ballot.office.draft.form import METHODS, definitions, form_of
from tests.ballot.office.mails import KEY
from tests.ballot.web.office.anns_site import site
from tests.ballot.web.office.draft_forms import MOTION, PAGE, ann, paper_with, ranking, send

__all__ = ["ann", "site"]  # fixtures


def test_no_field_cuts_pasted_text():
    templates = list(Path(ballot.__file__).parent.rglob("templates/*.*"))
    assert templates
    assert not [path.name for path in templates if b"maxlength" in path.read_bytes().lower()]


@pytest.mark.long
def test_five_longest_motions_and_an_introduction_are_shown_whole(ann):
    client, _ = ann
    lines = [letter * 9_999 for letter in "xЖ問🗳عé"]
    introduction, *texts = [f"{line}\r\n\r\n{line}" for line in lines]
    paper = paper_with(*(replace(MOTION, about=text) for text in texts), about=introduction)
    assert send(ann, paper).url.path == PAGE
    for path in (PAGE, f"{PAGE}/preview"):
        page = client.get(path).text
        assert [page.count(line) for line in lines] == [2] * len(lines)


def test_blank_lines_do_not_turn_a_clause_into_the_introduction():
    motion = replace(MOTION, about="Old\n\n\n\nNew")
    sealed = list(definitions(paper_with(motion, motion), KEY).values())
    assert [each.about for each in sealed] == ["Old\n\nNew"] * 2
    earlier = [sealed[0], replace(sealed[1], about=motion.about)]
    assert form_of(earlier).questions[1].about == motion.about


def test_only_a_long_wording_needs_the_new_level():
    paper = paper_with(replace(MOTION, about="x" * 2_000), replace(MOTION, about="x" * 2_001))
    short, long = definitions(paper, KEY).values()
    assert short.long_about is UNSET
    assert level_of(short) < level_of(long) == LEVELS["long_about"]
    assert definition_problem(replace(long, long_about=UNSET))
    assert definition_problem(replace(long, about="x" * 40_004))


@pytest.mark.long
def test_questions_move_with_their_unsaved_text(ann):
    _, store = ann
    questions = {name: replace(MOTION, title=name, about=f"About {name}") for name in "abc"}
    for action, order in {"up3": "acb", "down1": "bac", "up1": "abc", "down3": "abc"}.items():
        send(ann, paper_with(*questions.values()), action)
        assert store.vote(KEY).paper.questions == tuple(questions[name] for name in order)


@pytest.mark.long
@pytest.mark.parametrize("seats", ["1", "3"])
def test_none_of_these_works_with_every_method(seats):
    for method in sorted(METHODS.keys() - {"motion"}):
        question = replace(ranking(5), method=method, seats=seats, none="1")
        (found,) = definitions(paper_with(question), KEY).values()
        assert found.contest.candidates[-1].none_of_the_above, method
