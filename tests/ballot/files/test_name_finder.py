"""A typed name finds its owner, and never somebody else."""

import pytest

from ballot.files.name_finder import NameFinder, search


def find(typed, *names):
    return NameFinder((name, name) for name in names).find(typed)


@pytest.mark.parametrize(
    "spellings",
    [
        ("Pat O'Neil", "Pat O\u2019Neil"),
        ("Pat O\xb4Neil-Roy", "oneil roy, pat"),
        ("Łukasz Żółć", "Zolc Lukasz"),
        ("Jörg Weiß", "Joerg Weiss"),
        ("Søren Y\u0131ld\u0131z", "SOREN YILDIZ"),
        ("Kim Min\u2011jun", "Minjun Kim"),
        ("أَحمد", "احمد"),
    ],
)
def test_spellings_find_each_other(spellings):
    for typed, name in (spellings, spellings[::-1]):
        assert find(typed, "Pat Roy", name) == [name]
        assert search(typed, ["Pat Roy", name], lambda each: [each]) == [name]


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        ("Ann", "Ann Lee"),
        ("Ann Alee", "Anna Lee"),
        ("a.b@x.org", "ab@x.org"),
        ("1.5%", "15%"),
        ("5 to 10", "10 to 5"),
        ("C", "C++"),
        ("-", "."),
        ("कमल", "कमला"),
    ],
)
def test_different_names_stay_apart(typed, name):
    assert find(typed, name) == []


def test_an_exact_name_wins_and_another_spelling_finds_both():
    names = ["Renee Roy", "René Roy", "Rene Roy"]
    assert find("rene roy", *names) == ["Rene Roy"]
    assert find("Roy, Rene", *names) == names[1:]
    assert search("Rene Roy", names, lambda each: [each]) == names[::-1]
