"""Translates sentences, and formats lists, numbers and times, in the reader's language.

The code has English texts, and `say` returns them in the language of the page or mail. They are the
keys of the files in `languages`, one for each other language. English needs no package.
"""

from __future__ import annotations

import io
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from decimal import Decimal
from functools import cache, cached_property
from importlib.resources import files
from importlib.resources.abc import Traversable
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Final

from ballot.election.counting.result import Votes
from ballot.election.phrases import PLACEHOLDER, Phrase
from ballot.election.phrases import later as later  # noqa: PLC0414 - it belongs to `say`
from ballot.i18n.catalog import LanguageFile, load_language
from ballot.i18n.local_time import moment, zone_label
from ballot.i18n.rounding import rounded

if TYPE_CHECKING:
    from gettext import GNUTranslations

    from babel import Locale

FOLDER = "i18n/languages"
MANY = 100
"""Parts of votes, such as 2.5, have the plural of this number."""
WRITTEN_CHARS_MAX = 200
"""Of the name of a language, with remarks in brackets."""
COUNTRIES = {"cz": "cs", "dk": "da", "gb": "en", "gr": "el", "jp": "ja", "ua": "uk", "us": "en"}
"""Codes of countries that people write for their language. No language has one of them: `se` is
missing, since it is Northern Sami."""
_TAG = re.compile(
    r"([a-z]{2,3})(?:-[a-z]{4})?(?:-[a-z]{2}|-[0-9]{3})?(?:-[a-z0-9]{5,8}|-[0-9][a-z0-9]{3})*"
    r"(?:\.utf-?8)?"
)
"""A language with its script, region and variants, as in RFC 5646, or the name of a locale."""

_ENCLOSED = re.compile(r"“[^“”]*”|\([^()]*\)")
"""A comma between quotation marks or brackets cannot be mistaken for one of a list."""


class Language:
    """The base class of all languages, which implements English.

    - query: what links to pages in this language have, such as `?lang=pl`
    - is_checked: whether a person has read the translation
    """

    code, name, is_checked = "en", "English", True

    def __init__(self, query: str = "") -> None:
        self.query = query

    @cached_property
    def direction(self) -> str:
        """Whether it is written from the left, "ltr", or from the right, "rtl"."""
        return "ltr"

    @property
    def comma(self) -> str:
        """The separator between the parts of a list."""
        return "، " if self.direction == "rtl" else ", "

    @property
    def asked(self) -> str:
        """The code that links to this language have, or nothing if they have none."""
        return self.query.removeprefix("?lang=")

    def text(self, text: str) -> str:
        """Returns a sentence."""
        return text

    def form(self, n: Votes, one: str, many: str) -> str:
        """Returns the sentence for a number."""
        return one if n == 1 else many

    def number(self, n: Votes) -> str:
        """Returns "2,951" or "85.25", with all decimals, but without zeros at the end."""
        text = f"{n:,f}" if isinstance(n, Decimal) else f"{n:,}"
        return text.rstrip("0").rstrip(".") if "." in text else text

    def percent(self, tenths: int) -> str:
        """Returns "51.5%" for 515."""
        return f"{tenths // 10}%" if tenths in (0, 1000) else f"{tenths // 10}.{tenths % 10}%"

    def listing(self, items: Iterable[str]) -> str:
        """Returns "a, b and c", or "Müller, François; Ann Lee" if an item has a comma."""
        listed = [*items]
        if any(", " in _ENCLOSED.sub("", each) for each in listed if ", " in each):
            return ("؛ " if self.direction == "rtl" else "; ").join(listed)
        return self._with_commas(listed)

    def _with_commas(self, items: list[str]) -> str:
        *first, last = items
        return f"{', '.join(first)} and {last}" if first else last

    def when(self, at: int, zone: str) -> str:
        """Returns a time in ms since 1970, as "Sunday, 31 January 2027, 18:00 (Europe/Berlin)"."""
        local, zone = moment(at, zone)
        return f"{self.day(at, zone)}{self.comma}{local:%H:%M} ({zone_label(zone) or 'UTC'})"

    def day(self, at: int, zone: str) -> str:
        """Returns only "Sunday, 31 January 2027"."""
        local, _ = moment(at, zone)
        return f"{local:%A}, {local.day} {local:%B %Y}"


class Translated(Language):
    """A language other than English, based on its gettext file and Unicode's locale data.

    Rules and sentences need 1.5 MB, and most sites have few languages. So they are loaded when the
    first reader comes.
    """

    def __init__(self, locale: Locale, file: LanguageFile) -> None:
        self.code, self.is_checked = str(locale).replace("_", "-"), file.is_checked
        self.name = file.name or own_name(locale)
        self._locale, self._compiled = locale, file.compiled
        super().__init__(f"?lang={self.code}")

    @cached_property
    def direction(self) -> str:
        """Whether it is written from the left, "ltr", or from the right, "rtl"."""
        return self._locale.text_direction

    @cached_property
    def _texts(self) -> GNUTranslations:
        from gettext import GNUTranslations

        return GNUTranslations(io.BytesIO(self._compiled))

    @cached_property
    def _signs(self) -> Mapping[int, str]:
        from babel.numbers import get_decimal_symbol, get_group_symbol

        group, point = get_group_symbol(self._locale), get_decimal_symbol(self._locale)
        return str.maketrans({",": group, ".": point})

    @cached_property
    def _percent(self) -> str:
        from babel.numbers import format_percent

        return format_percent(0, locale=self._locale)

    def text(self, text: str) -> str:
        """Returns a sentence, in English if the file lacks it."""
        return self._texts.gettext(text)

    def form(self, n: Votes, one: str, many: str) -> str:
        """Returns the sentence for a number: Polish has three forms, and Arabic six."""
        return self._texts.ngettext(one, many, int(n) if n == int(n) else MANY)

    def number(self, n: Votes) -> str:
        """Returns "2.951" or "85,25"."""
        return super().number(n).translate(self._signs)

    def percent(self, tenths: int) -> str:
        """Returns "51,5 %"."""
        text = super().percent(tenths).removesuffix("%").translate(self._signs)
        return self._percent.replace("0", text)

    def _with_commas(self, items: list[str]) -> str:
        """Returns "a, b i c"."""
        from babel.lists import format_list

        return format_list(items, locale=self._locale)

    def day(self, at: int, zone: str) -> str:
        """Returns "niedziela, 31 stycznia 2027"."""
        from babel.dates import format_date

        return format_date(moment(at, zone)[0], "full", locale=self._locale)


def own_name(locale: Locale) -> str:
    """Returns the name of a language in this language. That loads its rules."""
    name = locale.get_display_name() or str(locale)
    return f"{name[:1].upper()}{name[1:]}"


ENGLISH: Final = Language()
"""The language of pages and mails whose links name none."""
_present: ContextVar[Language] = ContextVar("language", default=ENGLISH)


def current() -> Language:
    """Returns the language of the page or mail that is written now."""
    return _present.get()


def use(language: Language) -> None:
    """Changes the language until the end of this request or task."""
    _present.set(language)


@contextmanager
def speaking(language: Language) -> Iterator[None]:
    """Changes the language for some lines."""
    token = _present.set(language)
    try:
        yield
    finally:
        _present.reset(token)


def say(text: str, /, **values: object) -> str:
    """Returns a sentence in the language of the reader. `values` replace its placeholders."""
    return _filled(current().text(text), values) if text else ""  # gettext has a header there


def say_count(n: Votes, one: str, many: str, /, **values: object) -> str:
    """Returns the sentence that belongs to a number, which is `{n}` in it."""
    return _filled(current().form(n, one, many), {"n": n, **values})


def translated(text: str) -> str:
    """Returns a `Phrase` in the language of the reader, and any other text as it is."""
    return say(text.key, **text.values) if isinstance(text, Phrase) else text


def _filled(text: str, values: Mapping[str, object]) -> str:
    """Fills in a text once, so that a name such as `{time}` stays a name."""
    if not values:
        return text

    def value(found: re.Match[str]) -> str:
        given = values.get(found[1], found[0])
        if isinstance(given, int | Decimal):
            return current().number(rounded(given))
        return str(given)

    return PLACEHOLDER.sub(value, text)


def left_to_right(code: str) -> str:
    """Prepares a code such as 2345-ABCD for a sentence in the reader's language.

    Right-to-left text would move a leading group of digits to the end. The space keeps the
    invisible mark out of a copied code.
    """
    if current().direction == "rtl" and code[:1].isdecimal():
        return f"\N{LEFT-TO-RIGHT MARK} {code}"
    return code


def address(path: str) -> str:
    """Returns the address of a page of the same site, in the language of the reader."""
    query = current().query
    return path + (query.replace("?", "&") if "?" in path else query)


class Spoken:
    """Gives a template the texts of a module, translated into the page's language."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def __getattr__(self, name: str) -> str:
        return say(getattr(self._module, name))


# ------------------------------------------------------------ the files


@cache
def languages() -> Mapping[str, Language]:
    """Returns all languages by their code. One whose file is damaged is missing; the log says why.

    Without the package Babel, there is only English.
    """
    found = ((code, _language(code)) for code in ("en", *_files()))
    return {code: each for code, each in found if each is not None}


def language(code: str) -> Language:
    """Returns a language by its code, and reads no other file.

    For none, or one that this site lacks, this is English.
    """
    return _language(code) or ENGLISH


@cache
def _files() -> Mapping[str, Traversable]:
    """Returns the file of each other language by its code."""
    if find_spec("babel") is None:
        return {}
    folder = sorted(files("ballot").joinpath(FOLDER).iterdir(), key=lambda each: each.name)
    return {
        file.name.removesuffix(".po").replace("_", "-"): file
        for file in folder
        if file.name.endswith(".po")
    }


@cache
def _language(code: str) -> Language | None:
    if code == "en":
        return Language("?lang=en")
    if (file := _files().get(code)) is None:
        return None
    from babel import Locale, UnknownLocaleError

    try:
        locale = Locale.parse(code, sep="-")
        found = load_language(locale, Path(str(file)))
    except (UnknownLocaleError, ValueError, OSError) as error:
        print(f"{FOLDER}/{file.name}: {error}; it is left out", file=sys.stderr, flush=True)
        return None
    for problem in found.problems:
        print(f"{FOLDER}/{file.name}: {problem}; it stays in English", file=sys.stderr, flush=True)
    return Translated(locale, found)


def language_of(text: str) -> Language | None:
    """Returns the language that a person has written: "PL", "pl-PL", "pol", "Polski" or "polaco".

    For a variant that this site lacks, such as "es-419", this is the language itself.
    """
    wanted = re.sub(r"\(.*\)", "", text[:WRITTEN_CHARS_MAX])
    wanted = " ".join(wanted.split()).casefold().replace("_", "-")
    if wanted not in _names() and (tag := _TAG.fullmatch(wanted)):
        wanted = tag[1]
    return languages().get(_names().get(wanted, wanted))


@cache
def _names() -> Mapping[str, str]:
    """Returns the code of each language by its codes and its name in each of them."""
    if len(languages()) == 1:
        return {"english": "en"}
    from babel import Locale
    from babel.core import get_global

    # The aliases have the codes with three letters, such as "deu" and "ger".
    others = {**get_global("language_aliases"), **COUNTRIES}
    found = {other: code for other, code in others.items() if code in languages()}
    found |= {code.casefold(): code for code in languages()}
    for code in languages():
        locale = Locale.parse(code, sep="-")
        for reader in languages():
            found[(locale.get_display_name(reader.replace("-", "_")) or code).casefold()] = code
    return found
