from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.telemetry.logger import CUT, LineSplitter


@pytest.mark.parametrize(
    ("reads", "lines", "rest"),
    [
        ([b"a\nb\n"], b"a\nb\n", b""),
        ([b"a", b"b\nc"], b"ab\n", b"c\n"),
        ([b"a\r\n\n"], b"a\n\n", b""),
        ([b"a\r", b"\nb\rc\r\r\n"], b"a\nb\rc\r\n", b""),
        ([b"\xff\x00\n"], b"\xff\x00\n", b""),
        ([b""], b"", b""),
        ([b"1234567890\n"], b"1234567890\n", b""),
        ([b"1234567890123\n"], b"1234567890 [cut]\n123\n", b""),
        ([b"a\n1234567890123\nb"], b"a\n1234567890 [cut]\n123\n", b"b\n"),
        ([b"1234567", b"890123"], b"1234567890 [cut]\n", b"123\n"),
        (["12345678äö\n".encode()], "12345678ä [cut]\nö\n".encode(), b""),
        (["123456789ä\n".encode()], "123456789 [cut]\nä\n".encode(), b""),
        ([b"\x80" * 12 + b"\n"], b"\x80" * 10 + b" [cut]\n" + b"\x80" * 2 + b"\n", b""),
    ],
)
def test_bytes_are_split_into_lines(reads: list[bytes], lines: bytes, rest: bytes) -> None:
    splitter = LineSplitter(10)
    assert b"".join([splitter.feed(data) for data in reads]) == lines
    assert splitter.end() == rest
    assert splitter.end() == b""


@pytest.mark.long
@given(st.lists(st.binary(max_size=40) | st.text("a\r\nä", max_size=40).map(str.encode)))
def test_no_byte_is_lost_and_lines_are_limited(reads: list[bytes]) -> None:
    splitter = LineSplitter(7)
    blocks = [splitter.feed(data) for data in reads]
    assert all(block.endswith(b"\n") for block in blocks if block)
    lines = b"".join(blocks).split(b"\n")[:-1]
    assert all(len(line) <= 7 + len(CUT) for line in lines)
    joined = b"".join(line.removesuffix(CUT) if len(line) > 7 else line + b"\n" for line in lines)
    joined += splitter.end().removesuffix(b"\n")
    assert joined == b"".join(reads).replace(b"\r\n", b"\n")
