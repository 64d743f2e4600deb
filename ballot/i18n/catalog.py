"""Reads the gettext file of a language, which volunteers change with any editor.

Babel reads more than is right, and drops what it does not understand. So the lines are checked
before it gets them, and the sentences after that.
"""

from __future__ import annotations

import hashlib
import io
import re
import sys
from contextlib import suppress
from importlib.util import cache_from_source
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from ballot.election.phrases import PLACEHOLDER

if TYPE_CHECKING:
    from babel import Locale
    from babel.messages import Catalog, Message

NAME = "X-Language-Name"
"""The field of the head with the name that readers of a language look for, such as "Polski"."""
_CHECKED = "X-Checked-By"
"""The field with the person who has read the file. Editors write the other names themselves."""
_LINE = re.compile(r'(msgctxt|msgid|msgid_plural|msgstr|msgstr\[\d\])?\s*("[^\\]*(?:\\.[^\\]*)*")')
"""A line with a text. Without its second quotation mark, the text would lose a letter."""
_INSIDE = {
    "msgctxt": ("msgid",),
    "msgid": ("msgstr", "msgid_plural"),
    "msgid_plural": ("msgstr[0]",),
}
"""The words with which no message ends, each with the words that can follow."""
_NUMBERS_TRIED = 1000
"""The rule for plurals must choose a form for each number below this one."""


class LanguageFile(NamedTuple):
    """The content of a language's file.

    - compiled: its sentences, for `gettext.GNUTranslations`
    - name: that of the language, or nothing
    - is_checked: whether a person has read it
    - problems: one line for each sentence that is not used, since it would mislead its readers
    """

    compiled: bytes
    name: str
    is_checked: bool
    problems: list[str]


def load_language(locale: Locale, file: Path) -> LanguageFile:
    """Like `read_language`, but keeps the result in `__pycache__`, where Python keeps modules.

    Parsing all languages takes a second, which each process of a site would need when it starts.
    """
    from babel import __version__

    content, cached = file.read_bytes(), Path(cache_from_source(file)).with_suffix(".catalog")
    source = content + Path(__file__).read_bytes() + __version__.encode()

    def checksum(packed: bytes) -> bytes:
        return hashlib.sha256(source + packed).digest()

    with suppress(OSError, msgspec.DecodeError):
        saved, packed = msgspec.msgpack.decode(cached.read_bytes(), type=tuple[bytes, bytes])
        if saved == checksum(packed):  # else it is outdated, or another process is writing it
            return msgspec.msgpack.decode(packed, type=LanguageFile)
    found = read_language(locale, content)
    if not sys.dont_write_bytecode:
        packed = msgspec.msgpack.encode(found)
        with suppress(OSError):  # the folder may be read-only
            cached.parent.mkdir(parents=True, exist_ok=True)
            cached.write_bytes(msgspec.msgpack.encode((checksum(packed), packed)))
    return found


def read_language(locale: Locale, content: bytes) -> LanguageFile:
    """Reads a gettext file. Raises ValueError with the line of a mistake that damages all of it."""
    from babel.messages.mofile import write_mo

    lines = _lines(content)
    catalog = _catalog(locale, lines)
    _check_plural_rule(catalog, lines)
    problems = []
    for message in [each for each in catalog if each.id]:
        if problem := _problem(message):
            problems.append(f"line {message.lineno}: {problem}")
            catalog.delete(message.id, message.context)
    catalog.charset = "utf-8"  # whatever its head says: it was read so
    compiled = io.BytesIO()
    write_mo(compiled, catalog)
    name, checked_by = _field(NAME, content), _field(_CHECKED, content)
    return LanguageFile(compiled.getvalue(), name, bool(checked_by), problems)


def _field(name: str, content: bytes) -> str:
    """Returns a value of the head, or nothing. As a comment, it survives `pybabel update`."""
    found = re.search(rf'^\s*(?:"|# *){name}:([^\\"\n]*)', content.decode("utf-8-sig"), re.M | re.I)
    return found[1].strip() if found else ""


def _lines(content: bytes) -> list[str]:
    """Returns all lines as Babel needs them. Of comments, only flags such as `fuzzy` are left."""
    lines: list[str] = []
    last, last_number, flags = "", 0, ""
    for number, written in enumerate(content.splitlines(), start=1):
        try:
            line = written.decode().removeprefix("\N{BYTE ORDER MARK}").strip()
        except UnicodeDecodeError:
            raise ValueError(f"line {number}: this is not UTF-8; save the file as UTF-8") from None
        if not line or line.startswith("#"):
            if line.startswith(("#,", "#~")):  # the second is a sentence that is not used any more
                flags = line if line.startswith("#,") else ""
            lines.append("")
            continue
        if (found := _LINE.fullmatch(line)) is None:
            raise ValueError(f'line {number}: a text must begin and end with a "')
        word, text = found.groups()
        if word not in _after(last) and (word or not last):
            raise ValueError(f"line {number}: expected {' or '.join(_after(last))}")
        if flags and word in ("msgid", "msgctxt"):  # elsewhere, Babel would end the message there
            lines[-1] = flags
        last, last_number, flags = word or last, number, ""
        lines.append(f"{word} {text}" if word else text)
    if last in _INSIDE:
        raise ValueError(f"line {last_number}: the file ends before the translation")
    return lines


def _after(word: str) -> tuple[str, ...]:
    """Returns the words with which the next text can begin."""
    if word.startswith("msgstr["):
        return f"msgstr[{int(word[-2]) + 1}]", "msgid", "msgctxt"
    return _INSIDE.get(word, ("msgid", "msgctxt"))


def _catalog(locale: Locale, lines: list[str]) -> Catalog:
    from babel.messages.pofile import PoFileError, read_po

    try:
        return read_po(io.StringIO("\n".join(lines)), locale=locale, abort_invalid=True)
    except PoFileError as error:
        problem = str(error).rpartition(" on ")[0]
        raise ValueError(f"line {error.lineno + 1}: {problem}") from None
    except ValueError as error:  # only the head has numbers and dates
        head = _line_with('msgid ""', lines)
        raise ValueError(f"line {head}: the file header has an invalid value: {error}") from None


def _check_plural_rule(catalog: Catalog, lines: list[str]) -> None:
    """Raises ValueError if pages would fail with some number, or get no sentence."""
    from gettext import c2py

    try:
        forms = {*map(c2py(catalog.plural_expr), range(_NUMBERS_TRIED))}
        if max(forms) >= catalog.num_plurals or min(forms) < 0:
            raise ValueError(f"the only plural forms are 0 to {catalog.num_plurals - 1}")
    except (ValueError, ZeroDivisionError) as error:
        line = _line_with("Plural-Forms", lines)
        raise ValueError(f"line {line}: the plural rule is invalid: {error}") from None


def _line_with(text: str, lines: list[str]) -> int:
    return next((number for number, line in enumerate(lines, start=1) if text in line), 1)


def _problem(message: Message) -> str:
    """Returns why nobody should read a translation, or nothing."""
    english, forms = _forms(message.id), _forms(message.string or "")
    if not any(forms):  # nobody has translated it yet
        return ""
    if not all(form.strip() for form in forms):
        return f"not complete: {english[0]!r}"
    given = [{*PLACEHOLDER.findall(each)} for each in english]
    known = set.union(*given)
    needed = set.intersection(*given) - ({"n"} if message.pluralizable else set())  # "one vote"
    for form in forms:
        if not needed <= {*PLACEHOLDER.findall(form)} <= known:
            names = ", ".join(f"{{{name}}}" for name in sorted(known)) or "none"
            return f"placeholders should be {names}: {form!r}"
    return ""


def _forms(text: str | tuple[str, ...] | list[str]) -> list[str]:
    return [text] if isinstance(text, str) else [*text]
