"""The file of a language, as volunteers and their editors leave it."""

from __future__ import annotations

import sys

import pytest
from babel import Locale
from babel.messages.frontend import CommandLineInterface
from hypothesis import given
from hypothesis import strategies as st

from ballot.i18n import catalog
from ballot.i18n.catalog import load_language, read_language
from ballot.i18n.language import Translated

POLISH = Locale.parse("pl")
FILE = r"""msgid ""
msgstr ""
"Content-Type: text/plain; charset=UTF-8\n"
"Plural-Forms: nplurals=3; plural=(n==1 ? 0 : n%10>=2 && n%10<=4 && n/10%10!=1 ? 1 : 2);\n"

msgid "Dear {name},"
msgstr "Dzień dobry, {name},"

msgid "{n} person"
msgid_plural "{n} people"
msgstr[0] "{n} osoba"
msgstr[1] "{n} osoby"
msgstr[2] "{n} osób"
"""
GREETING, PEOPLE = "Dzień dobry, {name},", ["{n} osoba", "{n} osoby", "{n} osób", "{n} osoby"]


def read(text):
    return read_language(POLISH, text.encode(errors="surrogateescape"))


def changed(old, new):
    assert old in FILE
    return FILE.replace(old, new)


def said(file):
    polish = Translated(POLISH, file)
    people = [polish.form(n, "{n} person", "{n} people") for n in (1, 2, 5, 22)]
    return polish.text("Dear {name},"), people


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('msgid ""', '\N{BYTE ORDER MARK}msgid ""'),
        ("\n", "\r\n"),
        ("\n", "\r"),
        ('msgstr "D', 'msgstr\t"D'),
        ('msgstr "D', 'msgstr"D'),
        ("dobry, ", 'dobry, "\n  "'),
        ("UTF-8", "ASCII"),
        ("UTF-8", "CHARSET"),
        ('msgid "Dear', '#-- my notes --\nmsgid "Dear'),
        ('msgid "Dear', '#, fuzzy\n#~ msgid "Old"\n#~ msgstr "Stary"\n\nmsgid "Dear'),
        ("msgstr[1]", "#, fuzzy\nmsgstr[1]"),
        ('osób"\n', 'osób"\n#~ msgstr "half of an old one"'),
    ],
)
def test_editors_save_a_file_in_many_ways(old, new):
    file = read(changed(old, new))
    assert (said(file), file.problems) == ((GREETING, PEOPLE), [])


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ('msgid "Dear', '<<<<<<< HEAD\nmsgid "Dear', "line 6: a text must begin and end"),
        ("ń", "\udcf1", "line 7: this is not UTF-8"),
        ('dobry, {name},"', "dobry, {name},", "line 7: a text must begin and end"),
        ('dobry, {name},"', 'dobry, {name},\\"', "line 7: a text must begin and end"),
        ('msgid "Dear {name},"\n', "", "line 6: expected msgid"),
        ('msgstr[1] "{n} osoby"\n', "", r"line 12: expected msgstr\[1\]"),
        ("msgstr[0]", "msgstr", r"line 11: expected msgstr\[0\]"),
        ('osób"\n', 'osób"\nmsgid "Yes"\n\n', "line 14: the file ends before"),
        ("nplurals=3", "nplurals=2", "line 9: "),
        ("nplurals=3", "nplurals=INTEGER", "line 1: the file header .* 'INTEGER'"),
        ("n==1 ?", "n==1 ??", "line 4: the plural rule"),
        ("n%10>=2", "n%0>=2", "line 4: the plural rule"),
        (": 2)", ": 3)", "line 4: the plural rule .* the only plural forms are 0 to 2"),
    ],
)
def test_a_damaged_file_is_named_with_its_line(old, new, problem):
    with pytest.raises(ValueError, match=f"^{problem}"):
        read(changed(old, new))


@pytest.mark.parametrize("new", ["Dzień dobry,", "Dzień dobry, {imię},", "{name} {time}", " "])
def test_a_sentence_that_would_lose_a_fact_stays_english(new):
    file = read(changed(GREETING, new))
    assert said(file) == ("Dear {name},", PEOPLE)
    assert [each[:8] for each in file.problems] == ["line 6: "]


def test_a_sentence_without_one_of_its_plurals_stays_english():
    file = read(changed("{n} osoby", ""))
    assert said(file) == (GREETING, ["{n} person", *["{n} people"] * 3])
    assert file.problems == ["line 9: not complete: '{n} person'"]


def test_a_form_can_have_its_number_as_a_word():
    file = read(changed("{n} osoba", "jedna osoba"))
    assert (said(file)[1][0], file.problems) == ("jedna osoba", [])


@pytest.mark.parametrize(
    ("old", "new"), [(GREETING, ""), ('msgid "Dear', '#, fuzzy\nmsgid "Dear')], ids=["no", "fuzzy"]
)
def test_a_sentence_that_waits_for_its_translator_is_no_fault(old, new):
    file = read(changed(old, new))
    assert (said(file), file.problems) == (("Dear {name},", PEOPLE), [])


LINES = [*FILE.splitlines(), 'msgctxt "x"', "#, fuzzy", "#~ x", '"more"']


@given(st.lists(st.tuples(st.integers(0, 13), st.integers(0, 2), st.sampled_from(LINES))))
def test_lines_in_any_order_are_read_or_named(changes):
    lines = FILE.splitlines()
    for at, length, line in changes:
        lines[at : at + length] = [line]
    try:
        said(read("\n".join(lines)))
    except ValueError as error:
        assert str(error).startswith("line ")


def test_only_a_person_makes_a_translation_a_checked_one():
    text = b'msgid ""\nmsgstr ""\n"%s\\n"\n\nmsgid "Yes"\nmsgstr "Ja"\n'
    for line, is_checked in (
        (b"Last-Translator: Anna <a@x.example>", False),  # an editor writes this by itself
        (b"X-Checked-By: Anna", True),
    ):
        assert read_language(Locale.parse("de"), text % line).is_checked is is_checked


def test_pybabel_keeps_the_name_of_a_language_and_of_who_has_checked_it(tmp_path):
    template, file = tmp_path / "messages.pot", tmp_path / "pl.po"
    files = ["-i", str(template), "-o", str(file), "-l", "pl"]
    template.write_text('msgid "Yes"\nmsgstr ""\n')
    CommandLineInterface().run(["pybabel", "--quiet", "init", *files])
    assert read(file.read_text())[1:] == ("", False, [])
    head = "# X-Language-Name: Po polsku\n# X-Checked-By: Anna Nowak\n"
    file.write_text(head + file.read_text().replace('"Yes"\nmsgstr ""', '"Yes"\nmsgstr "Tak"'))
    template.write_text('msgid "No"\nmsgstr ""\n\nmsgid "Yes"\nmsgstr ""\n')
    CommandLineInterface().run(["pybabel", "--quiet", "update", *files])
    polish = Translated(POLISH, read(file.read_text()))
    assert (polish.name, polish.is_checked) == ("Po polsku", True)
    assert [polish.text("Yes"), polish.text("No")] == ["Tak", "No"]


def test_a_language_has_the_name_of_its_file_or_else_that_of_unicode():
    named = changed('"Content', '"X-Language-Name: Po polsku\\n"\n"Content')
    assert [Translated(POLISH, read(each)).name for each in (named, FILE)] == [
        "Po polsku",
        "Polski",
    ]


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The file of a language with one fault. Its cache is beside it."""
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.setattr(sys, "pycache_prefix", None)
    (tmp_path / "pl.po").write_text(changed("{n} osoby", ""))
    return tmp_path / "pl.po"


def test_a_file_is_parsed_once_and_again_after_a_change(file, monkeypatch):
    first = load_language(POLISH, file)
    with monkeypatch.context() as patch:
        patch.delattr(catalog, "read_language")
        assert load_language(POLISH, file) == first and first.problems
    file.write_text(FILE)
    assert said(load_language(POLISH, file)) == (GREETING, PEOPLE)


def test_a_damaged_cache_is_not_used(file):
    first = load_language(POLISH, file)
    (cached,) = file.with_name("__pycache__").iterdir()
    whole = cached.read_bytes()
    for damaged in (b"", whole[:-1], whole.replace(b"dobry", b"dobra")):
        cached.write_bytes(damaged)
        assert load_language(POLISH, file) == first


def test_a_language_loads_where_no_cache_can_be_written(file):
    file.with_name("__pycache__").touch()
    assert load_language(POLISH, file) == read(file.read_text())
