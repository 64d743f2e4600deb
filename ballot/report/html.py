"""Fills in the templates. Each page contains the style sheet and needs no other file.

Templates escape each value, and show its invisible characters: so no page can forget it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, cached_property
from importlib.resources import files
from typing import TYPE_CHECKING

import msgspec

from ballot.election.counting.result import Votes
from ballot.i18n.language import address, current, languages, say, say_count
from ballot.i18n.numbers import number
from ballot.installation import Installation, current_installation
from ballot.report.description import description_html
from ballot.report.names import visible

if TYPE_CHECKING:
    from jinja2 import Environment
    from markupsafe import Markup


class Site(msgspec.Struct, frozen=True):
    """The site that a page belongs to. A page in a file has none.

    With `after`, the last event that the page knows of, the page changes when an election does:
    the one with this `key`, a question of the paper with this `key`, or any.
    """

    community: str
    after: str = ""
    key: str = ""
    installation: Installation = msgspec.field(default_factory=current_installation)
    """Templates have it as `installation`."""


class PackageMissing(ImportError):
    """Pages need the packages Jinja2 and MarkupSafe, which are not installed."""

    def __init__(self) -> None:
        super().__init__("web pages need Jinja2, a part of the extra `web`: pip install jinja2")


_BREAKS = ("\r", "\n", "\t")


class Templates:
    """The folder `templates` of a package. Its templates can use those of `uses`.

    `inline` are the style sheets and scripts that pages contain, by their names in the templates.
    Each consists of one or more files of the folder.
    """

    def __init__(self, package: str, uses: Templates | None, **inline: Sequence[str]) -> None:
        self._package, self._uses, self._files = package, uses, inline
        self.packages: tuple[str, ...] = (package, *(uses.packages if uses else ()))

    @cached_property
    def _texts(self) -> Mapping[str, str]:
        folder = files(self._package) / "templates"
        return {
            name: "".join((folder / file).read_text(encoding="utf-8") for file in parts)
            for name, parts in self._files.items()
        }

    def inline(self, suffix: str) -> Mapping[str, str]:
        """Returns the style sheets (".css") or scripts (".js") that its pages can contain."""
        own = {n: text for n, text in self._texts.items() if self._files[n][0].endswith(suffix)}
        return {**(self._uses.inline(suffix) if self._uses else {}), **own}

    def fill(self, template: str, *, site: Site | None = None, **values: object) -> str:
        """Returns a page, for example `fill("message.html", title="Not found", text="...")`.

        Raises PackageMissing without Jinja2.
        """
        page = environment(self).get_template(template)
        installation = site.installation if site else current_installation()
        return page.render(values, site=site, installation=installation)


TEMPLATES = Templates("ballot.report", None, style=["style.css"])
"""Results, minutes, and what all pages have in common."""


@cache
def environment(of: Templates = TEMPLATES) -> Environment:
    """Returns Jinja's view of some templates. Values are escaped, except `Markup`."""
    try:
        from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined

        from ballot.report.template_compiler import COMPILED, FILTER, ExactFields, Unindented, exact
    except ImportError:
        raise PackageMissing from None
    templates = Environment(
        loader=ChoiceLoader([PackageLoader(package) for package in of.packages]),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=shown,
        extensions=[ExactFields, Unindented],
        bytecode_cache=COMPILED,
        auto_reload=False,
    )
    templates.filters |= {FILTER: exact, "join": _joined, "long_words": _long_words}
    templates.filters["description"] = lambda text: safe(description_html(text or ""))
    templates.globals |= {"say": _say, "say_count": _say_count, "number": number}
    templates.globals |= {"language": current, "all_languages": languages, "link_to": address}
    for name, text in {**of.inline(".css"), **of.inline(".js")}.items():
        templates.globals[name] = safe(text)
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
