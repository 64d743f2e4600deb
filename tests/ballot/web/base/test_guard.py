"""Requests that a site refuses, and the headers of its answers."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from ballot.web.base import TEMPLATES
from ballot.web.base.guard import BODY_BYTES_MAX, Guard
from otp.web.hosting import Message, Receive, Send

PAGE = b"<p>hello"


async def site(scope: Message, receive: Receive, send: Send) -> None:
    assert scope["method"] == "GET"
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": PAGE})


def ask(
    headers: dict[str, str], *, method: str = "GET", path: str = "/", query: str = ""
) -> tuple[int, dict[str, str], bytes]:
    """Returns the status, the headers and the body of an answer."""
    fields = {"host": "localhost:7409", **headers}
    scope = {
        "type": "http",
        "method": method,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": [(name.encode(), value.encode()) for name, value in fields.items()],
    }
    sent: list[Any] = []

    async def receive() -> Message:
        raise AssertionError("no answer needs the body")

    async def send(message: Message) -> None:
        sent.append(message)

    guard = Guard(site, public_name="Vote.example.org", templates=[TEMPLATES])
    asyncio.run(guard(scope, receive, send))
    start, *rest = sent
    answer = {name.decode(): value.decode() for name, value in start["headers"]}
    return start["status"], answer, b"".join(message.get("body", b"") for message in rest)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"host": "127.0.0.1:7409"}, 200),
        ({"host": "[::1]:7409"}, 200),
        ({"host": "vote.example.org"}, 200),
        ({"host": "evil.example.org"}, 421),
        ({"host": ""}, 421),
        ({"host": "localhost.evil.example.org:7409"}, 421),
        ({"origin": "http://localhost:7409"}, 200),
        ({"origin": "http://localhost:9999"}, 403),
        ({"origin": "https://evil.example.org"}, 403),
        ({"origin": "null"}, 403),
        ({"content-length": str(BODY_BYTES_MAX)}, 200),
        ({"content-length": str(BODY_BYTES_MAX + 1)}, 413),
        ({"content-length": "-1"}, 413),
    ],
    ids=str,
)
def test_requests_for_other_hosts_or_from_other_sites_are_refused(
    headers: dict[str, str], status: int
) -> None:
    found, answer, body = ask(headers)
    assert found == status
    assert (body == PAGE) == (status == 200)
    assert "default-src 'none'" in answer["content-security-policy"]


def test_an_address_that_is_too_long_is_refused() -> None:
    assert ask({}, path="/" + "a" * 2_000)[0] == 414


def test_a_page_that_the_client_has_is_not_sent_again() -> None:
    _, answer, _ = ask({}, method="HEAD")
    status, again, body = ask({"if-none-match": f'W/"other", {answer["etag"]}'})
    assert (status, again["etag"], body) == (304, answer["etag"], b"")


def test_scripts_of_other_sites_use_the_public_api_and_nothing_else() -> None:
    other = {"origin": "https://evil.example.org"}
    asks = {**other, "access-control-request-method": "GET"}
    status, answer, body = ask(asks, method="OPTIONS", path="/api/elections")
    assert (status, body, answer["access-control-allow-origin"]) == (204, b"", "*")
    assert answer["access-control-allow-headers"] == "if-none-match, last-event-id"
    assert answer["access-control-allow-methods"] == "GET, HEAD"
    assert ask(other, path="/api/elections")[1]["access-control-expose-headers"] == "etag"
    assert ask({**asks, "host": "evil.example.org"}, method="OPTIONS", path="/api/x")[0] == 421
    for path in ("/", "/office", "/vote/lake/board", "/elections/lake/board/frame"):
        status, answer, _ = ask(asks, method="OPTIONS", path=path)
        assert status == 403
        assert not any(name.startswith("access-control") for name in answer)
    assert ask(other, method="POST", path="/api/elections")[0] == 403


@pytest.mark.parametrize(
    ("path", "page"),
    [
        ("/vote/lake/board%23K7RD-X2MQ", "/vote/lake/board#K7RD-X2MQ"),
        ("/vote/lake/board%2523K7RD%2520", "/vote/lake/board#K7RD%2520"),
        ("/vote/lake/board/%23K7RD&q1=yes", "/vote/lake/board#K7RD&q1=yes"),
        ("/vote/lake/board%23K7RD?utm_source=mail", "/vote/lake/board#K7RD"),
        ("/vote/lake/board?utm_source=mail%23K7RD", "/vote/lake/board#K7RD"),
        ("/vote/lake/board%3E", "/vote/lake/board"),
        ("/vote/lake/board&", "/vote/lake/board"),
        ("/office%23token_-", "/office#token_-"),
        ("/office/%2523token", "/office#token"),
        ("/vote/lake/board", None),
        ("/vote/lake/board/", None),
        ("/vote/lake/board?utm_source=mail", None),
        ("/office/lake/board", None),
        ("//evil.example/vote/lake/board%23K7RD", None),
    ],
)
def test_a_personal_link_that_a_mail_filter_has_encoded_leads_to_its_page(
    path: str, page: str | None
) -> None:
    path, _, query = path.partition("?")
    status, answer, _ = ask({}, path=path, query=query)
    assert (status, answer.get("location")) == ((303, page) if page else (200, None))
    assert page is None or answer["cache-control"] == "no-store"
