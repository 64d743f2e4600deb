"""Whatever people type, a mail program reads the same text, in the same header."""

from __future__ import annotations

import re
from email import message_from_bytes, policy
from email.header import decode_header, make_header
from email.message import EmailMessage
from email.utils import parseaddr

from aiosmtplib.email import flatten_message
from hypothesis import example, given
from hypothesis import strategies as st

from ballot.office.mail.headers import address_header, text_header

FORGED = "=?utf-8?b?QQ0KQmNjOiBldmVAaGlsbC5leGFtcGxl?="
PARTS = [
    FORGED,
    "=?",
    "?=",
    '"',
    "\\",
    "<a@b.example>,",
    "Вибори",
    "انتخابات",
    "🗳",
    "x" * 90,
    "Ann",
]
TEXTS = st.lists(st.sampled_from([*PARTS, *(f"{part} " for part in PARTS)]), min_size=1).map(
    lambda parts: "".join(parts).strip()
)


def as_sent(header, *, utf8=False):
    message = EmailMessage()
    message[header.name] = header
    content = flatten_message(message, utf8=utf8)
    assert content.isascii() and max(map(len, content.splitlines())) <= 76
    assert message_from_bytes(content).keys() == [header.name]
    return content


@given(TEXTS, st.booleans())
@example(FORGED, False)
@example(f"Long {'words ' * 30}{FORGED}", True)
@example("Загальні збори товариства 2027: ваше посилання для голосування", False)
@example(" ".join(["plain"] * 40), False)
def test_a_subject_is_read_as_it_was_typed(text, utf8):
    content = as_sent(text_header("Subject", text), utf8=utf8)
    assert message_from_bytes(content, policy=policy.default)["subject"] == text


@given(TEXTS)
@example(FORGED)
@example('Lake "Club", Inc. \\ <eve@hill.example>')
def test_a_name_is_read_as_it_was_typed_and_adds_no_address(name):
    content = as_sent(address_header("From", "vote@lake.example", name))
    # Python's newer parser keeps the spaces between the encoded words of a name.
    written, address = parseaddr(re.sub("\r\n", "", message_from_bytes(content)["from"]))
    assert (str(make_header(decode_header(written))), address) == (name, "vote@lake.example")


def test_line_breaks_become_spaces_and_plain_text_stays_readable():
    content = as_sent(text_header("Subject", "Board\r\nBcc: eve@hill.example\u2028\0now"))
    assert content == b"Subject: Board Bcc: eve@hill.example now\r\n\r\n"
