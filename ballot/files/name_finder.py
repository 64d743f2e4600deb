"""Finds members and candidates by a typed name, whatever its accents, punctuation and word order.

`NameFinder` needs the whole name, because its answer is acted on. `search` also accepts parts of
one, because a person chooses from its results. Neither treats two entries of a list as one.
"""

import re
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from difflib import get_close_matches
from functools import cached_property

from ballot.election.validation import NAME_CHARS_MAX
from ballot.files.sheets.cells import key

JOINED_CHARS_MIN = 5
"""A typed word of this length can span several words, as "Dasilva" does for "da Silva"."""

_APOSTROPHE = re.compile("[`\xb4\u02b9\u02bb\u02bc\u2018\u2019\u201b\u2032]")
_DASH = re.compile("[\u2010-\u2015\u2212]")
_OPTIONAL_MARK = re.compile(
    "[\u0300-\u036f\u0591-\u05bd\u05c1\u05c2\u0640\u064b-\u065f\u0670"
    "\xad\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]"
)
"""Accents, Hebrew and Arabic vowels, and invisible characters. Indic vowel signs are letters."""
_BASE_LETTERS = str.maketrans("łøđðħ\u0131\u0649\u0629", "loddhi\u064a\u0647")
"""Letters that Unicode does not decompose."""
_LIGATURES = str.maketrans({"æ": "ae", "œ": "oe", "þ": "th"})
_SPELLED_OUT = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "ø": "oe", "å": "aa"})
_WORD = re.compile(r"(?:(?<!\w)-)?\d+(?:[.,:/-]\d+)*|[^\s\d'.,;:!¡·/_()\[\]\"“”„«»\u060c-]+")
"""Numbers stay whole and symbols stay, since "1.5" is not "15", and "C++" is not "C"."""
_JOINER = re.compile(r"(?<!\d)['.·-](?!\d)")


def without_accents(text: str) -> str:
    """Returns lower-case text with plain letters, such as "lodz" for "łódź"."""
    if text.isascii():
        return text
    bare = _OPTIONAL_MARK.sub("", unicodedata.normalize("NFD", text))
    return unicodedata.normalize("NFC", bare).translate(_BASE_LETTERS).translate(_LIGATURES)


def _spellings(name: str) -> set[tuple[str, ...]]:
    """Returns the words of each way to type a name: O'Neil is "o neil" or "oneil"."""
    text = _DASH.sub("-", key(_APOSTROPHE.sub("'", name)))
    texts = {without_accents(text), without_accents(text.translate(_SPELLED_OUT))}
    texts |= {joined for each in texts for joined in (each.replace("'", ""), _JOINER.sub("", each))}
    return {tuple(_WORD.findall(each)) for each in texts} - {()}


def loose_keys(name: str) -> set[tuple[str, ...]]:
    """Returns the keys under which spellings of a name meet. An email address has none."""
    if "@" in name:
        return set()
    if name.isascii() and name.replace(" ", "").isalpha():  # most names; this is ten times faster
        return {tuple(sorted(name.lower().split()))}
    # The sort is stable, so numbers keep their order: "from 5 to 10" is not "from 10 to 5".
    return {
        tuple(sorted(words, key=lambda word: "" if word[-1].isdigit() else word))
        for words in _spellings(name)
    }


class NameFinder[T]:
    """Looks up hashable values by name. A value can have several names."""

    def __init__(self, names: Iterable[tuple[str, T]]) -> None:
        self._names = [*names]
        self._exact = defaultdict[str, list[T]](list)
        for name, value in self._names:
            self._exact[key(name)].append(value)

    @cached_property
    def _loose(self) -> dict[tuple[str, ...], list[T]]:
        index = defaultdict[tuple[str, ...], list[T]](list)
        for name, value in self._names:
            for words in loose_keys(name):
                index[words].append(value)
        return index

    def find(self, typed: str) -> list[T]:
        """Returns the values with exactly this name, or else all with another spelling of it.

        If there are several, the caller must refuse the name.
        """
        found = self._exact.get(key(typed))
        if found is None:
            keys = sorted(loose_keys(typed))
            found = [value for words in keys for value in self._loose.get(words, ())]
        return [*dict.fromkeys(found)]


def hint(typed: str, names: Iterable[str]) -> str:
    """Returns ", did you mean ...?" if one of the names is similar, or else an empty text."""
    known = {key(name): name for name in names}
    like = get_close_matches(key(typed[:NAME_CHARS_MAX]), known, n=1)
    return f", did you mean {known[like[0]]!r}?" if like else ""


def search[T](typed: str, entries: Iterable[T], texts: Callable[[T], Sequence[str]]) -> list[T]:
    """Returns the entries of which one text contains all typed words, the best matches first.

    `texts` returns the name of an entry, followed by anything else that finds it.
    """
    exact = key(typed)
    if not exact:
        return [*entries]
    wanted = loose_keys(typed)

    def contains(text: str) -> bool:
        if not text or exact in key(text):
            return bool(text)
        if "@" in text:  # single words would match the domain of everybody
            return False
        return any(_has_parts(words, parts) for words in _spellings(text) for parts in wanted)

    def rank(entry: T) -> tuple[bool, bool]:
        name = texts(entry)[0]
        return key(name) != exact, wanted.isdisjoint(loose_keys(name))

    return sorted((entry for entry in entries if any(map(contains, texts(entry)))), key=rank)


def _has_parts(words: Sequence[str], parts: Sequence[str]) -> bool:
    spaced = " ".join(words)
    joined = "".join(words)
    return all(part in (joined if len(part) >= JOINED_CHARS_MIN else spaced) for part in parts)
