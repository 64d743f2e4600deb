"""The form of the ballot paper is short, and its menus show rules without changing them."""

from __future__ import annotations

from html import unescape
from html.parser import HTMLParser
from itertools import product

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from ballot.election import majorities
from ballot.election.quorum import without_words
from ballot.office.draft.form import BadDraft, DraftForm, QuestionForm, definitions
from ballot.office.draft.rule_menus import formula_of, is_half, menus_of
from ballot.report.conditions import conditions
from tests.ballot.office.mails import KEY
from tests.ballot.web.office.bens_site import BOARD, draft, site
from tests.support.browser import DESKTOP, PHONE, check_page

__all__ = ["site"]

PAGE = f"/office/{KEY}/paper"
FIELDS_MAX = 28
GERMAN = "more than 2/3 of members; more than 1/2 of all votes"
VISIBLE = """[...document.querySelectorAll("main :is(input, select, textarea)")]
  .filter(each => each.checkVisibility()).map(each => each.name)"""

AMOUNTS = ("2/3", "1/2", "50 %", "66,7%", "100%", "45", "more than 1/2", "more than 45", "sqrt(n)")
ENDS = (
    *("", " votes", " members", " of votes", " of members", " of the members", " of all votes"),
    *(" of the all members", " of owners", " majority"),
)
CLAUSES = [amount + end for amount, end in product(AMOUNTS, ENDS)]
FORMULAS = st.one_of(
    st.builds(
        str.join,
        st.sampled_from(["; ", ", ", " and ", "  ·"]),
        st.lists(st.sampled_from(CLAUSES), max_size=3),
    ),
    st.text('1/2% ;,."<&äس', max_size=30),
).map(str.strip)


class Page(HTMLParser):
    """The `fields` that a browser without scripts sends, and those that are `folded` away."""

    def __init__(self, html):
        super().__init__()
        self.fields, self.folded, self.options = {}, set(), {}
        self._closed, self._tag, self._name = [], "", ""
        self.feed(html[html.index('<form method="post" class="paper"') :])

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if tag == "details":
            self._closed.append("open" not in given)
        elif tag == "option" and self._tag == "select":
            self.options.setdefault(self._name, []).append(given["value"])
            if "selected" in given or self._name not in self.fields:
                self.fields[self._name] = given["value"]
        elif tag in ("input", "select", "textarea"):
            self._tag, self._name = tag, given["name"]
            if any(self._closed):
                self.folded.add(self._name)
            is_mark = given.get("type") in ("radio", "checkbox")
            if tag != "select" and ("checked" in given or not is_mark):
                self.fields[self._name] = given.get("value", "")

    def handle_data(self, data):
        if self._tag == "textarea":
            self.fields[self._name] += data

    def handle_endtag(self, tag):
        self._tag = "" if tag == self._tag else self._tag
        if tag == "details":
            self._closed.pop()


def save(site, **changes):
    """Opens the form, changes fields that it offers, and saves it. Returns the next page."""
    page = Page(site[0].get(PAGE).text)
    for name, value in changes.items():
        assert name in page.fields and value in page.options.get(name, [value])
    return site[0].post(PAGE, data={**page.fields, **changes, "action": "save"}).text


def stored(site):
    return site[1].store.vote(KEY).paper


def row(field, number, part, of, more=""):
    values = {"more": more, "part": part, "of": of}
    return {f"{field}_{name}{number}": value for name, value in values.items()}


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(FORMULAS, FORMULAS, st.sampled_from(["motion", "schulze"]), st.sampled_from(["", "1"]))
@example("2/3 of the votes", "1/2 of members", "motion", "")
@example("2/3", "25%", "schulze", "")
@example("1/ %", "1/ %", "motion", "")
def test_saving_the_page_changes_no_stored_rule(site, majority, quorum, method, shares):
    question = QuestionForm(method=method, majority=majority, quorum=quorum)
    draft(site[1], question, shares=shares)
    before = stored(site)
    save(site, title="Changed")
    assert stored(site) == replace(before, title="Changed")


def meaning(name, formula, shares):
    """Returns what a formula asks for, however it is written, or None if it is refused."""
    paper = DraftForm(title="Roof", shares=shares, questions=(QuestionForm(**{name: formula}),))
    try:
        (sealed,) = definitions(paper, KEY).values()
    except BadDraft:
        return None
    rules = sealed.contest.rules
    if name == "quorum":
        return conditions(sealed, 20)[:-1] if rules.quorums else rules.quorum
    if rules.threshold:
        more = "more than " if is_half(rules.threshold) else ""
        return [majorities.majority(f"{more}{without_words(rules.threshold)} of votes")]
    return [*map(majorities.majority, rules.majorities)]


@pytest.mark.long
@pytest.mark.parametrize(("name", "shares"), [*product(["majority", "quorum"], ["", "1"])])
def test_menus_mean_the_same_as_the_formula_that_they_show(name, shares):
    shown = {text: menus for text in CLAUSES if (menus := menus_of(name, text))}
    assert len(shown) > 20
    for text, menus in shown.items():
        assert meaning(name, formula_of(name, menus), shares) == meaning(name, text, shares), text


@pytest.mark.long
@pytest.mark.parametrize(
    ("shares", "changes", "says"),
    [
        ("", {"majority1_usual": "3/4"}, "at least 3/4 of the yes and no votes are yes"),
        ("", {"majority1_usual": "100%"}, "Carried if all of the yes and no votes are yes."),
        ("", {"majority1_usual": "other"}, "receives more than 1/2 of votes."),
        ("", {"majority1_part1": "3/5"}, "more than half of the yes"),  # only for "other"
        (
            "",
            {"majority1_usual": "other", **row("majority1", 1, "3 / 5", "votes")},
            "at least 3/5 of the yes and no votes are yes",
        ),
        (
            "1",
            {
                "majority1_usual": "other",
                **row("majority1", 1, "2/3", "members", more="1"),
                **row("majority1", 2, "50,5 %", "all votes"),
            },
            "receives more than 2/3 of members and 50.5 % of all votes.",
        ),
        ("", row("quorum1", 1, "25%", ""), "Quorum: 5 ballots (25% of 20 members)."),
        ("", row("quorum1", 1, "50%", "", more="1"), "Quorum: more than 50% of all members."),
        ("", row("quorum1", 1, "1/4", "") | row("quorum1", 2, "7", ""), "Quorum: 7 members."),
        ("1", row("quorum1", 1, "1/2", "votes"), "Quorum: 1/2 of all votes."),
        ("1", row("quorum1", 2, "12", "members"), "Quorum: 12 members."),
    ],
)
def test_menus_write_the_rule_without_a_script(site, shares, changes, says):
    draft(site[1], QuestionForm(), shares=shares)
    assert says in " ".join(unescape(save(site, **changes)).split())


@pytest.mark.long
@pytest.mark.parametrize(
    ("shares", "changes", "says"),
    [
        ("1", row("quorum1", 1, "50%", ""), "whether the quorum of 50% counts votes or members"),
        ("1", row("quorum1", 2, "500", ""), "whether the quorum of 500 counts votes or members"),
        ("", row("quorum1", 1, "45", "", more="1"), "For a fixed quorum such as 45, choose"),
        ("1", row("quorum1", 1, "3/2", "votes"), "impossible to reach"),
        (
            "",
            {"majority1_usual": "other", **row("majority1", 1, "half", "all members")},
            "is not a share such as",
        ),
    ],
)
def test_a_wrong_rule_is_named_and_stays_in_its_menus(site, shares, changes, says):
    draft(site[1], QuestionForm(), shares=shares)
    answer = save(site, **changes)
    page = Page(answer)
    assert says in answer
    for name, value in changes.items():
        first = name[:-1] + "1" if name.endswith("2") else name  # a single condition moves up
        assert page.fields[first] == value and first not in page.folded


def test_formulas_count_alone_and_beside_menus(site):
    draft(site[1], QuestionForm(majority="3/4"))
    save(site, majority1=GERMAN, quorum1="20 members")
    assert stored(site).questions == (QuestionForm(majority=GERMAN, quorum="20 members"),)
    form = {"revision": "1", "title": "Roof", "method1": "motion", "action": "save"}
    site[0].post(PAGE, data={**form, "majority1": "2/3", "quorum1": "25%"})
    (question,) = stored(site).questions
    assert (question.majority, question.quorum) == ("2/3", "25%")


@pytest.mark.long
def test_a_rule_that_menus_cannot_show_keeps_its_text_until_it_is_emptied(site):
    three = f"{GERMAN}; 1/4 of all members"
    draft(site[1], QuestionForm(majority=three))
    page = Page(site[0].get(PAGE).text)
    assert page.fields["majority1"] == three and "majority1_usual" not in page.fields
    save(site, majority1="")
    save(site, majority1_usual="2/3")
    assert stored(site).questions[0].majority == "2/3"


@pytest.mark.long
def test_a_motion_that_becomes_an_election_loses_the_rules_that_the_page_hides(site):
    draft(site[1], QuestionForm(majority="2/3", quorum="5"))
    assert "Seal the vote" in save(site, method1="irv", candidates1="Ann\nBo")


@pytest.mark.long
def test_a_field_is_folded_away_unless_it_is_set_or_wrong(site):
    of_question = {
        "choices": "x",
        "none": "1",
        "tie": "1",
        "yes": "Ja",
        "no": "Nie",
    }
    of_paper = {"about": "Hello", "contact": "a@lake.example", "proxies": "x", "language": "pl"}
    of_paper |= {"opens": "x", "closes": "x", "reminders": "4", "time_zone": "Mars/Olympus"}

    def folded(question, **fields):
        draft(site[1], question, **fields)
        return Page(site[0].get(PAGE).text).folded

    empty = folded(QuestionForm(), time_zone="Europe/Berlin")
    for name, value in of_question.items():
        assert f"{name}1" in empty - folded(QuestionForm(**{name: value}))
    for name, value in of_paper.items():
        assert name in empty - folded(QuestionForm(), **{name: value})
    assert {"quorum1_part1", "quorum1_part2"} <= empty - folded(QuestionForm(quorum="5; 25%"))


@pytest.mark.long
def test_four_questions_have_few_visible_fields(site, browser):
    client, office = site
    page = browser.new_page(java_script_enabled=False)
    for questions in ([QuestionForm()] * 4, [BOARD] * 4):
        draft(office, *questions, secret="1", closes="2099-01-31 18:00")
        page.set_content(client.get(PAGE).text)
        names = page.evaluate(VISIBLE)
        assert names[:5] == ["title", "shares", "shares", "secret", "title1"]
        assert len(names) <= FIELDS_MAX, names


@pytest.mark.long
def test_choices_unfold_what_belongs_to_them_without_a_script(site, browser):
    client, office = site
    draft(office, QuestionForm())
    page = browser.new_page(java_script_enabled=False)
    page.set_content(client.get(PAGE).text)

    def appears(change):
        before = set(page.evaluate(VISIBLE))
        change()
        return set(page.evaluate(VISIBLE)) - before

    other = {"majority1_more1", "majority1_part1", "majority1_of1"}
    assert appears(lambda: page.select_option("#majority1_usual", "other")) == other
    quorum = {"quorum1_more1", "quorum1_part1"}
    assert appears(page.locator("summary", has_text="Quorum").click) == quorum
    assert appears(page.get_by_label("By share").check) == {"quorum1_of1"}


@pytest.mark.long
@pytest.mark.parametrize("width", [PHONE, DESKTOP])
def test_the_unfolded_form_is_accessible(site, browser, width):
    client, office = site
    motion = QuestionForm(majority=GERMAN, quorum="1/2 of all votes; 5 members", about="Why")
    draft(office, motion, QuestionForm(majority="2/3 majority"), shares="1", language="pl")
    page = browser.new_page(viewport={"width": width, "height": 800})
    page.set_content(client.get(PAGE).text)
    assert "majority1_part2" in page.evaluate(VISIBLE)
    check_page(page)
