"""The languages of members: complete files, plurals, dates, and what people write."""

from __future__ import annotations

import io
import subprocess
import sys
from decimal import Decimal
from functools import cache

import pytest
from babel import Locale
from babel.messages.pofile import read_po

from ballot.files.lists.links import personal_link
from ballot.i18n import language
from ballot.i18n.catalog import read_language
from ballot.i18n.language import FOLDER, language_of, languages, say, say_count, speaking
from ballot.report.stages import STAGES
from ballot.web.voting.voter_texts import your_share
from tests.ballot.i18n.marked import marked
from tests.ballot.messages import ROOT

pytestmark = pytest.mark.xdist_group("marked")  # only one worker extracts the texts

FILES = sorted((ROOT / FOLDER).glob("*.po"))
FEW = [("{n} vote", "{n} votes"), "Yes", "Questions? {contact}"]


def faults(content, code, wanted):
    """What is wrong with a translation, in one line for each message."""
    found = read_language(Locale.parse(code, sep="-"), content).problems
    known = {each.id: each for each in read_po(io.BytesIO(content), locale=code) if each.id}
    found += [f"missing: {text!r}" for text in wanted if text not in known]
    for text, message in known.items():
        if text not in wanted:
            found.append(f"line {message.lineno}: unused: {text!r}")
        if not any(message.string):
            found.append(f"line {message.lineno}: not translated: {text!r}")
        elif message.fuzzy:
            found.append(f"line {message.lineno}: guessed by pybabel: {text!r}")
    return found


@pytest.mark.parametrize("file", FILES, ids=lambda each: each.stem)
def test_each_language_has_all_messages(file):
    if found := faults(file.read_bytes(), file.stem, marked()):
        heading = f"{file.name}: {len(found)} faults; see docs/contributing/translate.md"
        pytest.fail("\n".join([heading, *found]), pytrace=False)


def test_the_check_finds_each_kind_of_fault():
    head = 'msgid ""\nmsgstr "Plural-Forms: nplurals=2; plural=(n != 1);\\n"\n'
    lines = [
        'msgid "Yes"\nmsgstr ""',
        'msgid "Old"\nmsgstr "Alt"',
        'msgid "Questions? {contact}"\nmsgstr "Fragen?"',
        'msgid "{n} vote"\nmsgid_plural "{n} votes"\nmsgstr[0] "{n} Stimme"',
        '#, fuzzy\nmsgid "Abstain"\nmsgstr "Nein"',
    ]
    assert faults("\n\n".join([head, *lines]).encode(), "de", [*FEW, "No", "Abstain"]) == [
        "line 11: placeholders should be {contact}: 'Fragen?'",
        "line 14: not complete: '{n} vote'",
        "missing: 'No'",
        "line 5: not translated: 'Yes'",
        "line 8: unused: 'Old'",
        "line 19: guessed by pybabel: 'Abstain'",
    ]


OPENED_RULES = """
import pathlib, sys
from ballot.web.base.responses import language_links
from ballot.i18n.language import language

def opened(event, arguments):
    if event == "open" and "locale-data" in str(arguments[0]):
        print(pathlib.Path(arguments[0]).stem)

sys.addaudithook(opened)
assert "Polski" in language_links("en")
language("de").number(1000)
"""


@pytest.mark.long
def test_a_site_loads_the_rules_of_a_language_only_for_its_readers():
    """All of them would need 15 MB. A file without its name in the head loads them, too."""
    opened = subprocess.check_output([sys.executable, "-c", OPENED_RULES], text=True, timeout=60)
    assert {*opened.split()} & {file.stem for file in FILES} == {"de"}


def test_polish_has_three_forms_of_a_plural():
    with speaking(languages()["pl"]):
        found = [say_count(n, "{n} member", "{n} members") for n in (1, 2, 5, 22)]
    assert found == ["1 członek", "2 członkowie", "5 członków", "22 członkowie"]


@pytest.mark.parametrize(
    ("code", "sentence"),
    [
        ("en", "Voting closes: Sunday, 31 January 2027, 18:00 (Europe/Warsaw)."),
        ("de", "Die Abstimmung endet: Sonntag, 31. Januar 2027, 18:00 (Europe/Warsaw)."),
        ("pl", "Koniec głosowania: niedziela, 31 stycznia 2027, 18:00 (Europe/Warsaw)."),
        ("fr", "Fin du vote\N{NO-BREAK SPACE}: dimanche 31 janvier 2027, 18:00 (Europe/Warsaw)."),
        ("es", "La votación termina: domingo, 31 de enero de 2027, 18:00 (Europe/Warsaw)."),
    ],
)
def test_a_closing_time(code, sentence):
    with speaking(languages()[code]):
        assert STAGES["open"].sentence(1_801_414_800_000, "Europe/Warsaw") == sentence


@pytest.mark.long
def test_codes_with_regions_or_three_letters_and_those_of_countries():
    written = {
        **{"es-419": "es", "ger": "de", "DEU": "de", "cz": "cs", "cze": "cs", "UA": "uk"},
        **{"uk": "uk", "ca-ES-valencia": "ca", "uk-Cyrl-UA": "uk", "de_DE.UTF-8": "de"},
    }
    assert {text: language_of(text).code for text in written} == written
    unclear = ["se", "ch", "dk", "ger-eng", "de/en", "no", "(" * 100_000]
    assert not any(map(language_of, unclear))


@pytest.mark.parametrize("text", ["pl", "PL", "pl-PL", "pl_PL", " Polski ", "polish"])
def test_people_write_a_language_as_they_like(text):
    assert language_of(text).code == "pl"
    assert language_of("Klingon") is None and language_of("") is None


def test_nothing_stays_nothing():
    with speaking(languages()["de"]):
        assert say("") == ""


def test_names_are_no_placeholders():
    with speaking(languages()["de"]):
        assert say(
            "{title}: you have used the same number twice. Give each choice a different number.",
            title="{n}",
        )[:4] == ("{n}:")


def test_the_log_names_files_and_sentences_that_are_left_out(tmp_path, monkeypatch, capsys):
    folder = tmp_path / FOLDER
    folder.mkdir(parents=True)
    for name in ("de.po", "pt_BR.po", "sh.po", "fr.po~", "pl.po"):
        (folder / name).write_bytes(b"<<<<" if name == "pl.po" else b'msgid "Yes"\nmsgstr "Ja"\n')
    (folder / "es.po").write_bytes(b'msgid "Dear {name},"\nmsgstr "Hola, {nombre}:"\n')
    monkeypatch.setattr(language, "files", lambda package: tmp_path)
    for name in ("_files", "_language"):  # what other tests have read stays in the old ones
        monkeypatch.setattr(language, name, cache(getattr(language, name).__wrapped__))
    found = languages.__wrapped__()
    assert [*found] == ["en", "de", "es", "pt-BR"] and found["pt-BR"].query == "?lang=pt-BR"
    said = capsys.readouterr().err
    assert "sh.po: " in said and "pl.po: line 1: " in said
    assert "es.po: line 1: placeholders should be {name}: " in said
    assert found["es"].text("Dear {name},") == "Dear {name},"


@pytest.mark.parametrize(
    ("code", "sentence"),
    [
        ("en", "weight of 1,250.5."),
        ("de", "zählt 1.250,5."),
        ("pl", "liczy się jako 1\N{NO-BREAK SPACE}250,5."),
    ],
)
def test_numbers_of_votes(code, sentence):
    with speaking(languages()[code]):
        assert your_share(Decimal("1250.5")).endswith(sentence)


def test_links_have_the_language():
    link = personal_link("https://x.example/", "lake/boat", "K7", languages()["pl"].query)
    assert link == "https://x.example/vote/lake/boat?lang=pl#K7"
