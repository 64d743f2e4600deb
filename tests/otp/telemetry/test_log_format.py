from __future__ import annotations

import json
from datetime import datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.telemetry.log_format import (
    Prefixes,
    as_json,
    as_text,
    decode,
    json_line,
    json_prefix,
    short_path,
    strip_control_sequences,
    time_in,
    valid_utf8,
)

RED, RESET = "\x1b[31m", "\x1b[0m"


@pytest.mark.parametrize(
    ("text", "coloured", "plain"),
    [
        ("all right: ä", "all right: ä", "all right: ä"),
        ("a\tb", "a\tb", "a\tb"),
        (f"{RED}red", f"{RED}red{RESET}", "red"),
        ("\x1b[2J\x1b[Hgone", "gone", "gone"),
        ("\x1b]0;title\x07here", "here", "here"),
        ("\x1b]8;;x\x1b\\link", "link", "link"),
        ("10%\r20%\r", "20%", "20%"),
        ("\x00\x07\x9b", "???", "???"),
        ("end\x1b", "end", "end"),
        ("\x1bM\x1b[31", "?", "?"),
        ("exe.\u202egnp", "exe.\\u202egnp", "exe.\\u202egnp"),
    ],
)
def test_control_sequences_are_removed(text: str, coloured: str, plain: str) -> None:
    if coloured != "?":
        assert strip_control_sequences(text, colours=True) == coloured
        assert strip_control_sequences(text, colours=False) == plain
    assert "\x1b" not in strip_control_sequences(text, colours=False)


def test_prefixes_are_aligned_and_have_colours() -> None:
    plain = Prefixes(colours=False)
    plain.add("web")
    plain.add("pool/w1")
    assert plain.lines("web", "a\nb\n") == "web     | a\nweb     | b\n"
    coloured = Prefixes(colours=True)
    one, two = coloured.lines("web", "a\n"), coloured.lines("api", "a\n")
    assert one[5:] != two[5:] and one[:5] != two[:5]
    assert one == f"\x1b[36mweb | {RESET}a\n"


def test_lines_are_the_same_after_encoding_and_decoding() -> None:
    lines = valid_utf8(b'\xff\x00 caf\xc3\xa9\n"quoted"\n\n')
    found = as_json(json_prefix(1.5, "n", "root/web", "stderr"), lines).splitlines()
    assert [decode(line).line for line in found] == ["\\xff\x00 café", '"quoted"', ""]
    expected = {"at": 1.5, "node": "n", "path": "root/web", "stream": "stderr", "line": ""}
    assert json.loads(found[2]) == expected


@pytest.mark.parametrize(
    ("path", "shown"), [("root/pool/w1", "pool/w1"), ("otp/mailroom", "otp/mailroom"), ("n", "n")]
)
def test_a_path_without_its_root(path: str, shown: str) -> None:
    assert short_path(path) == shown


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ('{"level": "info", "n": 1.50}', b'{"level": "info", "n": 1.50}'),
        ('{"not": JSON}', b'"{\\"not\\": JSON}"'),
        ("{}", b"{}"),
        ('["a list"]', b'"[\\"a list\\"]"'),
        ("[" * 100_000, b""),
        ('{"a":' * 100_000, b""),
    ],
)
def test_a_json_object_is_not_quoted_again(text: str, written: bytes) -> None:
    prefix = json_prefix(1.5, "n", "root/web", "stdout")
    line = as_json(prefix, f"{text}\n".encode())
    assert line == json_line(prefix, text)
    assert line.endswith(written + b"}\n")
    assert decode(line[:-1]).line == text


PIECES = (
    "a",
    "ä",
    "\\",
    '"',
    "\n",
    "\n{",
    "{}",
    '{"a": 1}',
    "\t",
    "\x1b[1m",
    "\x00",
    " ",
    "\r",
    "}",
)


@given(st.lists(st.sampled_from(PIECES)).map("".join))
def test_a_block_of_lines_is_written_as_its_lines_would_be(text: str) -> None:
    lines = text.split("\n")
    block = f"{text}\n".encode()
    prefix = json_prefix(1.5, "n", "root/web", "stdout")
    assert as_json(prefix, block) == b"".join(json_line(prefix, line) for line in lines)
    written = as_text(1.5, "stdout", block)[:-1].split(b"\n")
    assert [decode(line).line for line in written] == lines


@pytest.mark.long
@given(st.lists(st.binary(max_size=4) | st.text(max_size=2).map(str.encode)))
def test_bytes_that_are_not_utf8_are_shown(parts: list[bytes]) -> None:
    line = b"".join(parts)
    assert valid_utf8(line).decode() == line.decode(errors="backslashreplace")


AT = datetime.fromisoformat("2026-12-20T12:44:21+00:00").timestamp()
LOCAL = datetime(2026, 12, 20, 12, 44, 21).timestamp()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('::1 - bob [20/Dec/2026:13:44:21 +0100] "GET /?2001-01-01T00:00:00 HTTP/1.1" 200 5', AT),
        ("2026-12-20T12:44:21Z started", AT),
        ("2026-12-20T12:44:21.250+00:00 started", AT + 0.25),
        ("[2026-12-20 12:44:21 +0000] [7] [INFO] Booting worker", AT),
        ('{"level": "info", "time": "2026-12-20T07:44:21.123456789-0500"}', AT + 0.123456),
        ("2026-12-20 12:44:21,500 INFO started", LOCAL + 0.5),
        ("2026/12/20 12:44:21 [error] 7#7: no file", LOCAL),
        ("Traceback (most recent call last):", None),
        ("2026-13-20 12:44:21 is no time", None),
        ("0001-01-01 00:00:00 is before 1970", None),
        (f"{'a message ' * 9} 2026-12-20T12:44:21Z", None),
        ("", None),
    ],
)
def test_the_time_of_a_line(line: str, expected: float | None) -> None:
    found = time_in(line.encode())
    assert found == (expected if expected is None else pytest.approx(expected, abs=1e-5))
