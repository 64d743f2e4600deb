"""Opens pages of a site and sends their forms, as a browser without scripts does.

The visitors of the system tests know today's fields and sentences. This browser reads each form
from its page instead, so it sends back what an earlier release has stored, with any new fields.
"""

from __future__ import annotations

import copy
import secrets
from collections.abc import Mapping
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin

import pytest

from tests.system.visitors.pages import FORM, Answer, request
from tests.system.visitors.waits import answered, caught_up


def fetch(url: str, body: bytes | None = None, headers: Mapping[str, str] = {}) -> Answer:
    """Repeats a request while its site is unavailable. Each form allows that."""
    try:
        answer = answered(lambda: request(url, body, headers))
    except TimeoutError as error:
        raise TimeoutError(f"{url} stays unavailable") from error
    if answer.status == 500:  # `pytest.fail` also ends the caller's wait, which would be in vain
        pytest.fail(f"{url} has failed: {answer.text[:500]}")
    return answer


class Form:
    """`fields` are those that a browser would send. Like `buttons`, they are (name, value)."""

    def __init__(self, action: str, kind: str) -> None:
        self.action, self.kind = action, kind
        self.fields: list[tuple[str, str]] = []
        self.buttons: list[tuple[str, str]] = []


class Page(HTMLParser):
    """A page with its forms. `text` is what people read, `elements` has attributes by id."""

    def __init__(self, url: str, answer: Answer) -> None:
        super().__init__()
        self.url, self.status, self.content = url, answer.status, answer.body
        self.forms: list[Form] = []
        self.text = self.language = ""
        self.elements: dict[str, dict[str, str]] = {}
        self._textarea: list[str] | None = None
        self._select: str | None = None
        if "html" in answer.headers.get("content-type", ""):
            self.feed(answer.page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = {name: value or "" for name, value in attrs}
        name, value = given.get("name", ""), given.get("value", "")
        if "id" in given:
            self.elements[given["id"]] = given
        if tag == "html":
            self.language = given.get("lang", "")
        elif tag == "form":
            self.forms.append(Form(given.get("action", ""), given.get("enctype", "")))
        elif tag == "button" and self.forms:
            self.forms[-1].buttons.append((name, value))
        elif tag == "textarea":
            self._textarea = [name, ""]
        elif tag == "select":
            self._select = name
        elif tag == "option" and self._select and "selected" in given:
            self.forms[-1].fields.append((self._select, value))
        elif tag == "input" and name and self.forms:
            is_text = given.get("type") not in ("radio", "checkbox", "file")
            if is_text or "checked" in given:
                self.forms[-1].fields.append((name, value))

    def handle_endtag(self, tag: str) -> None:
        if tag == "textarea" and self._textarea and self.forms:
            name, text = self._textarea
            self.forms[-1].fields.append((name, text.removeprefix("\n")))
            self._textarea = None
        elif tag == "select":
            self._select = None

    def handle_data(self, data: str) -> None:
        if self._textarea:
            self._textarea[1] += data
        if self.cdata_elem is None:  # no styles and scripts
            self.text += data

    def has(self, button: str) -> bool:
        return any(value == button for form in self.forms for _, value in form.buttons)

    def with_field(self, name: str) -> Page:
        """The page with only those forms that have this field."""
        page = copy.copy(self)
        page.forms = [form for form in self.forms if name in dict(form.fields)]
        return page

    def form(self, button: str = "") -> Form:
        """The form with a button of this value. KeyError: the page has none."""
        for form in self.forms:
            if button in [value for _, value in form.buttons]:
                return form
        raise KeyError(f"no button {button!r} on {self}")

    def __str__(self) -> str:
        return f"{self.url} ({self.status}): {' '.join(self.text.split())[:1500]}"


class Browser:
    """Keeps the cookies of one person at one site."""

    def __init__(self, site: str) -> None:
        self.site = site.rstrip("/")
        self._cookies: dict[str, str] = {}

    def open(self, path: str, body: bytes | None = None, headers: Mapping[str, str] = {}) -> Page:
        """Opens a page or posts a body, and follows redirects."""
        url = urljoin(f"{self.site}/", path)
        answer = fetch(url, body, {"cookie": "; ".join(self._cookies.values()), **headers})
        if answer.cookie:
            self._cookies[answer.cookie.partition("=")[0]] = answer.cookie
        return self.open(urljoin(url, answer.location)) if answer.location else Page(url, answer)

    def wait_for(self, path: str, button: str) -> Page:
        """Opens a page until it has this button."""
        pages: list[Page] = []

        def look() -> None:
            pages.append(self.open(path))
            pages[-1].form(button)

        caught_up(look)
        return pages[-1]

    def press(
        self,
        page: Page,
        button: str = "",
        files: Mapping[str, bytes] = {},
        **given: str | list[str],
    ) -> Page:
        """Fills in the form with this button, and presses it."""
        form = page.form(button)
        new = {name: [value] if isinstance(value, str) else value for name, value in given.items()}
        fields = [pair for pair in form.fields if pair[0] not in new]
        fields += [(name, value) for name, values in new.items() for value in values]
        fields += [pair for pair in form.buttons if button and pair[1] == button]
        path = urljoin(page.url, form.action) if form.action else page.url
        if form.kind != "multipart/form-data":
            return self.open(path, urlencode(fields).encode(), FORM)
        edge = secrets.token_hex(16)
        parts = [(f'name="{name}"', value.encode()) for name, value in fields]
        parts += [(f'name="{name}"; filename="file"', file) for name, file in files.items()]
        body = b"".join(
            f"--{edge}\r\ncontent-disposition: form-data; {names}\r\n\r\n".encode() + part + b"\r\n"
            for names, part in parts
        )
        headers = {"content-type": f"multipart/form-data; boundary={edge}"}
        return self.open(path, body + f"--{edge}--\r\n".encode(), headers)


def path_of(link: str) -> str:
    """A personal link without its code and its site, which has another address now."""
    return "/vote/" + link.partition("#")[0].partition("/vote/")[2]


def code_of(link: str) -> str:
    return link.partition("#")[2].partition("&")[0]


def status_page(site: str, link: str) -> Page:
    """The answer to "Is my ballot in the box?" in a vote that is not secret."""
    browser = Browser(site)
    return browser.press(browser.wait_for(path_of(link), "status"), "status", code=code_of(link))


def vote(site: str, link: str, **choices: str | list[str]) -> Page:
    """Votes with a personal link. Returns the last page."""
    browser = Browser(site)
    page = browser.press(
        browser.wait_for(path_of(link), "check"), "check", code=code_of(link), **choices
    )
    return browser.press(page, "cast")
