"""Fills in the templates. Each page contains the style sheet and needs no other file.

Templates escape each value, and show its invisible characters: so no page can forget it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import cache, partial
from importlib.resources import files
from typing import TYPE_CHECKING

import msgspec

from ballot.election.counting.result import Votes
from ballot.i18n.language import address, current, languages, say, say_count
from ballot.i18n.numbers import number
from ballot.report.names import visible

if TYPE_CHECKING:
    from jinja2 import Environment
    from markupsafe import Markup


class Site(msgspec.Struct, frozen=True):
    """The site that a page belongs to. A page in a file has none.

    With `after`, the last event that the page knows of, the page changes when an election does:
    the one with this `key`, or any.
    """

    community: str
    after: str = ""
    key: str = ""


class PackageMissing(ImportError):
    """Pages need the packages Jinja2 and MarkupSafe, which are not installed."""

    def __init__(self) -> None:
        super().__init__("web pages need the extra `web`: pip install '.[web]'")


_BREAKS = ("\r", "\n", "\t")

FOLDERS = (
    "report/templates",
    *(f"web/{part}/templates" for part in ("base", "map", "office", "public", "voting")),
)


def _file(name: str) -> str:
    return files("ballot").joinpath(name).read_text(encoding="utf-8")


style_sheet = partial(_file, "report/templates/style.css")
"""Returns the style sheet of all pages."""
live_script = partial(_file, "web/base/templates/live.js")
"""Returns the script that keeps the pages of a site current."""
vote_style = partial(_file, "web/voting/templates/vote.css")
"""Returns the style sheet that only ballot pages have."""
vote_script = partial(_file, "web/voting/templates/vote.js")
"""Returns the script of ballot pages."""


language_script = partial(_file, "web/base/templates/language.js")
"""Returns the script of the links to other languages."""


@cache
def secret_script() -> str:
    """Returns the scripts that only the pages of secret votes have."""
    return "".join(
        _file(f"web/voting/templates/{name}.js") for name in ("envelopes", "secret", "look")
    )


office_style = partial(_file, "web/office/templates/office.css")
"""Returns the style sheet that only the pages of officers have."""
office_script = partial(_file, "web/office/templates/office.js")
"""Returns the script of the officers' pages."""
count_script = partial(_file, "web/office/templates/count.js")
"""Returns the script of the page that counts a file."""


@cache
def environment() -> Environment:
    """Returns the templates of results and of web sites. Values are escaped, except `Markup`."""
    try:
        from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined

        from ballot.report.exact_fields import FILTER, ExactFields, Unindented, exact
    except ImportError:
        raise PackageMissing from None
    templates = Environment(
        loader=ChoiceLoader([PackageLoader("ballot", folder) for folder in FOLDERS]),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=shown,
        extensions=[ExactFields, Unindented],
    )
    templates.filters[FILTER] = exact
    templates.filters["join"] = _joined
    templates.filters["long_words"] = _long_words
    templates.globals["say"], templates.globals["say_count"] = _say, _say_count
    templates.globals["language"], templates.globals["number"] = current, number
    templates.globals["link_to"] = address
    templates.globals["language_links"] = language_links
    templates.globals["style"] = safe(style_sheet())
    templates.globals["live_script"] = safe(live_script())
    templates.globals["language_script"] = safe(language_script())
    templates.globals["vote_style"] = safe(vote_style())
    templates.globals["vote_script"] = safe(vote_script())
    templates.globals["secret_script"] = safe(secret_script())
    templates.globals["office_style"] = safe(office_style())
    templates.globals["office_script"] = safe(office_script())
    templates.globals["count_script"] = safe(count_script())
    return templates


def shown(value: object) -> object:
    """Returns what a page shows of a value. `Markup` stays as it is, and so do line breaks."""
    if type(value) is not str or (value.isascii() and value.isprintable()):
        return value
    return "".join(
        part if part in _BREAKS else visible(part) for part in re.split(r"([\r\n\t])", value)
    )


def _say(text: str, /, **values: object) -> str:
    """Returns a sentence for a template. A name in it cannot change the order of its words."""
    return say(text, **_visible(values))


def _say_count(n: Votes, one: str, many: str, /, **values: object) -> str:
    return say_count(n, one, many, **_visible(values))


def _visible(values: Mapping[str, object]) -> dict[str, object]:
    return {
        name: visible(value) if isinstance(value, str) else value for name, value in values.items()
    }


def _joined(values: Iterable[str], separator: str) -> str:
    """Replaces the filter of Jinja: each value is visible by itself, whatever stands beside it.

    Commas are those of the language.
    """
    return (current().comma if separator == ", " else separator).join(map(visible, values))


@cache
def language_links(code: str) -> Markup:
    """Returns links to the same page in other languages."""
    return safe(fill("languages.html", languages=languages()) if len(languages()) > 1 else "")


LETTERS = (15, 18, 23, 27)
"""Of the longest word in a heading. The style sheet has a size for each but the first."""


def _long_words(title: str) -> Markup:
    """Returns the class of a heading, or its page, with long words: phones must not cut them."""
    most = max(map(len, re.split(r"[\s-]+", title)))
    fits = next((letters for letters in LETTERS if most <= letters), LETTERS[-1])
    return safe("" if fits == LETTERS[0] else f' class="letters-{fits}"')


def safe(html: str) -> Markup:
    """Marks text as HTML, so that templates do not escape it. Raises PackageMissing."""
    try:
        from markupsafe import Markup
    except ImportError:
        raise PackageMissing from None
    return Markup(html)


def fill(template: str, *, site: Site | None = None, **values: object) -> str:
    """Returns a page, for example `fill("message.html", title="Not found", text="...")`.

    Raises PackageMissing without Jinja2.
    """
    return environment().get_template(template).render(values, site=site)
