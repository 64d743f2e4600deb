"""Members read mails in their own language, from the list to the receipt."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.i18n.language import languages
from ballot.office.database import OfficeError, Proxy
from ballot.office.draft.form import DraftForm
from ballot.office.mail.link_again import send_links
from ballot.office.mail.mail_texts import (
    TEMPLATES,
    Template,
    filled,
    is_usual,
    new_mails,
    sample_mail,
    usual_text,
)
from ballot.office.mail.mailings import mailing_of, readers
from ballot.web.office.new_list import read_list
from tests.ballot.office.mails import KEY, SITES, START, member, sample_vote, store_with

ANN, BO, CY = member(1, "Ann", language="pl"), member(2, "Bo", language="de"), member(3, "Cy")


def read(text):
    return read_list(text.encode(), "list.csv", [])


@pytest.mark.long
def test_a_list_names_the_language_of_each_member():
    found = read("name,language,proxy\nAnn,PL,\nBo,Deutsch,Ann\nCy,,\nDi,en-GB,\n")
    assert [each.language for each in found.members] == ["pl", "de", "", "en"]
    assert found.members[1].proxy.language == "pl"
    assert read(found.text()).members == found.members


def test_an_unknown_language_is_named_with_its_line():
    problem = "Line 3: “Klingon” is not a language that this site offers. Use one of these: en, ar,"
    for heading, polish in (("language", "pl"), ("idioma", "polaco")):
        with pytest.raises(OfficeError, match=problem):
            read(f"name,{heading}\nAnn,{polish}\nBo,Klingon\n")
    found = read("name,Sprache\nAnn,Klingon\nBo,Java\n")  # a column that the club has anyway
    assert [each.language for each in found.members] == ["", ""]


def written(mail, *members):
    text = filled(mail, sample_vote(), members, SITES)
    return f"{text.subject}\n{text.text}"


@pytest.mark.parametrize("kind", [*TEMPLATES])
def test_a_mail_is_in_one_language(kind):
    people = [ANN, BO, CY]
    if kind == "proxy":
        people = [replace(each, proxy=Proxy(9, "Zoe")) for each in people]
    found = {mail.member: mail for mail in new_mails(kind, sample_vote(), people, START)}
    texts = {each.number: written(found[each.number], each) for each in people}
    assert len({text.partition("\n")[0] for text in texts.values()}) == 3
    assert "Dzień dobry, Ann," in texts[1] and "Guten Tag Bo," in texts[2]
    assert "Dear Cy," in texts[3]
    assert not any(word in texts[1] for word in ("Dear", "Voting", "your", "Monday"))
    if kind in ("invitation", "reminder", "new link", "link"):
        assert "?lang=pl#" in texts[1] and "?lang=de#" in texts[2] and "?lang" not in texts[3]


def test_who_votes_for_others_gets_all_links_in_one_language():
    bo = replace(BO, proxy=Proxy(1, "Ann", ANN.email, "pl"))
    (link,) = new_mails("invitation", sample_vote(), [bo], START)
    assert "głosowania w imieniu innej osoby: Bo" in written(link, bo)
    (receipt,) = new_mails("receipt", sample_vote(), [bo], START)
    assert "Guten Tag Bo," in written(receipt, bo)


def test_the_language_of_the_vote_is_that_of_members_without_one():
    vote = sample_vote(paper=DraftForm(language="fr"))
    assert [mail.language for mail in new_mails("result", vote, [ANN, CY], START)] == ["pl", "fr"]


def test_officers_change_the_text_of_one_language():
    polish = usual_text("invitation", languages()["pl"])
    assert is_usual("invitation", polish) and is_usual("invitation", TEMPLATES["invitation"])
    own = Template("Głosuj!", "Cześć {name},\n\n{link}\n")
    assert not is_usual("invitation", own)
    chosen = readers("invitation", sample_vote(), [ANN, BO, CY], "pl")
    assert chosen == [ANN]
    (mail,) = new_mails("invitation", sample_vote(), chosen, START, own)
    text = written(mail, ANN)
    assert text.startswith("Głosuj!\nCześć Ann,") and "Jeśli strona zapyta o Twój kod" in text
    ids = {mailing_of("1", "invitation", own, language).id for language in ("", "pl", "de")}
    assert len(ids) == 3
    sample = sample_mail("invitation", sample_vote(), "a@x.example", START, own, "pl")
    assert "?lang=pl#" in written(sample)


def test_a_family_gets_its_links_in_a_mail_for_each_language(tmp_path):
    store = store_with(tmp_path, ANN, replace(BO, email=ANN.email), replace(CY, email=ANN.email))
    send_links(store, frozenset({(KEY, ANN.email)}), START)
    assert sorted(mail.language for mail in store.mails(KEY)) == ["", "de", "pl"]
