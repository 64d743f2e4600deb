"""What members read, and what officers may write."""

from __future__ import annotations

from contextvars import copy_context

import pytest

from ballot.i18n.language import ENGLISH
from ballot.installation import Installation, use_installation
from ballot.office.database import Proxy
from ballot.office.mail.mail_texts import (
    TEMPLATES,
    Template,
    filled,
    is_usual,
    new_mails,
    placeholders,
    sample_mail,
    template_problem,
    usual_text,
)
from tests.ballot.office.mails import KEY, SITES, START, member, sample_vote


def one(kind="invitation", who=None, vote=None, sites=SITES, template=None):
    """Returns a mail as its member reads it."""
    who, vote = who or member(1, "Ann Lee"), vote or sample_vote()
    (mail,) = new_mails(kind, vote, [who], START, template)
    return filled(mail, vote, [who], sites)


@pytest.mark.long
@pytest.mark.parametrize("template", [None, Template("Vote!", "Here: {link}")])
@pytest.mark.parametrize("kind", ["invitation", "reminder", "new link", "link"])
def test_each_mail_with_a_link_has_all_that_a_member_needs(kind, template):
    """Also if the text of an officer has only the link."""
    code, text = member(1).code, one(kind, template=template).text
    for needed in (
        f"https://ca.example.org/vote/{KEY}#{code}\n",
        f"https://mi.example.org/vote/{KEY}#{code}\n",
        f": {code}\n",
        "Voting closes: Tuesday, 26 January 2027, 21:46 (UTC).\n",
        "board@lake.example",
    ):
        assert text.count(needed) == 1


def test_a_line_without_content_is_left_out():
    text = one(sites=SITES[:1]).text
    assert "another community" not in text and "{" not in text


@pytest.mark.parametrize("kind", ["receipt", "replaced"])
def test_a_mail_about_a_ballot_that_leaves_after_the_close_offers_no_other_one(kind):
    assert "vote again" in one(kind).text
    late = one(kind, vote=sample_vote(closed_at=START)).text
    assert "vote again" not in late and late.endswith("tell us: board@lake.example\n")


def test_an_extended_vote_has_its_new_time():
    assert "28 January" in one(vote=sample_vote(closes=START + 11 * 10**8)).text


@pytest.mark.parametrize("name", ["{link}", "{second link} {x}", "Ann\r\nBcc: x@y.example", "\x00"])
def test_a_name_does_no_harm(name):
    mail = one(who=member(1, name), template=Template("For {name}", "Dear {name}\n{link}"))
    assert "\n" not in mail.subject and "\r" not in mail.subject + mail.text
    assert mail.text.count("#") == 2
    assert mail.text.startswith("Dear ") and len(mail.text.splitlines()) == 6


def test_only_those_get_a_mail_who_can_use_it():
    members = [
        member(1),
        member(2, voted_at=START),
        member(3, wrong=True),
        member(4, code=""),
        member(5, email=""),
    ]

    def numbers(kind):
        return [mail.member for mail in new_mails(kind, sample_vote(), members, START)]

    assert (numbers("invitation"), numbers("reminder")) == ([1, 2], [1])
    assert numbers("receipt") == [1, 2, 3]  # else an officer could vote for 3, and nobody notices


def test_a_sample_shows_the_text_with_a_code_of_nobody():
    mail = sample_mail("invitation", sample_vote(), "ann@lake.example", START)
    assert (mail.kind, mail.address) == ("sample", "ann@lake.example")
    written = filled(mail, sample_vote(), [], SITES)
    assert "#0000-0000-0000-0000\n" in written.text and written.subject.startswith("Sample: ")


@pytest.mark.parametrize("kind", TEMPLATES)
def test_our_texts_are_valid(kind):
    assert template_problem(kind, TEMPLATES[kind]) is None


@pytest.mark.parametrize(
    "text",
    ["https://x.example/?{code}\n{link}", "Ballot 000{code} {link}", "{link}{code}", "<{link}>"],
)
def test_a_link_stays_alone(text):
    """Else, whoever opens it could give it to another server."""
    fault = template_problem("invitation", Template("Vote", text))
    assert fault is not None and fault.startswith("Put a space before and after {")


@pytest.mark.parametrize(
    ("subject", "text", "fault"),
    [
        ("Vote", "{lnik}", "{lnik} is not a known placeholder. Use one of these: {name}, "),
        ("Vote", "Dear {name}", "The text must contain {link}"),
        (
            "Your code: {code}",
            "{link}",
            "Other people can easily see a subject line. Put {code} in the text instead.",
        ),
        ("", "{link}", "An email needs both a subject"),
        ("Vote\0", "{link}", "Remove the invisible character [U+0000]."),
        ("x" * 201, "{link}", "The subject is longer than 200 characters."),
        ("Vote", "{link} " * 5_000, "The text is longer than 20,000 characters."),
    ],
)
def test_a_wrong_text_is_explained_in_one_sentence(subject, text, fault):
    assert (template_problem("invitation", Template(subject, text)) or "").startswith(fault)


def test_only_the_link_for_a_proxy_has_the_name_of_the_member():
    bo = member(2, "Bo Ruiz Jr.", proxy=Proxy(1, "Ann Lee", "ann@lake.example"))
    assert one(who=bo).text.count(f"#{bo.code}&for=Bo%20Ruiz%20Jr%2E\n") == len(SITES)
    assert "for=" not in one().text


@pytest.mark.parametrize("kind", TEMPLATES)
def test_a_mail_of_one_server_has_its_name_and_no_second_link(kind):
    def write():
        use_installation(Installation(alone=True, name="Lindenhof owners"))
        (mail,) = new_mails(kind, sample_vote(), [member(1)], START)
        assert "second link" not in mail.text + usual_text(kind, ENGLISH).text + placeholders()
        return one(kind, sites=SITES[:1]).text

    text = copy_context().run(write)
    assert text.endswith("\n\nLindenhof owners\n")
    assert not any(word in text.lower() for word in ("communit", "node", "copy", "copies"))


def test_a_default_text_that_an_earlier_version_saved_is_still_the_default():
    """Otherwise, all members would get it in English."""
    text = (
        "Dear {name},\n\nyour ballot in “{vote}” is still missing. This is your personal link:\n\n"
        "{link}\n\nIf it does not open, vote at another community: {second link}\n"
        "If a page asks for your code: {code}\nVoting closes: {closing time}.\n"
        "Questions? {contact}\n\n"
        "Keep this mail to yourself: who has your link can vote in your place.\n"
    )
    subject = "{vote}: your ballot is missing"
    assert is_usual("reminder", Template(subject, text))
    assert not is_usual("reminder", Template(subject, f"{text}Vote for Ann!\n"))
