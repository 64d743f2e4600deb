"""What is read of the answer of another site."""

from __future__ import annotations

import asyncio
import gzip
import ssl

import pytest

from ballot.cluster import site_answer
from ballot.cluster.site_answer import ANSWER_BYTES_MAX, HEAD_BYTES_MAX, fetch
from otp.cli.certificates import make

PACKED = gzip.compress(bytes(2 * ANSWER_BYTES_MAX))


def fetched(head, body=b"", tls=None):
    async def serve(reader, writer):
        request = await reader.readuntil(b"\r\n\r\n")
        if request.startswith(b"GET /api "):
            writer.write(f"HTTP/1.1 {head}\r\n\r\n".encode() + body)
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", ssl=tls) as server:
            scheme, port = "https" if tls else "http", server.sockets[0].getsockname()[1]
            return await fetch(f"{scheme}://127.0.0.1:{port}/api")

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("head", "sent", "expected"),
    [
        ("200 OK\r\ntransfer-encoding: chunked", b"2\r\nok\r\n0\r\n\r\n", (200, b"ok", True)),
        ("302 Found\r\nlocation: /other", b"", (302, b"", True)),
        ("200 OK\r\ncontent-encoding: gzip", PACKED, (200, PACKED, True)),
    ],
    ids=["chunks", "redirect", "packed"],
)
def test_no_proxy_is_used_no_redirect_followed_and_nothing_unpacked(
    monkeypatch, head, sent, expected
):
    monkeypatch.setenv("http_proxy", "unknown://proxy")  # httpx would refuse this
    monkeypatch.setenv("no_proxy", "")
    assert fetched(head, sent) == expected


@pytest.mark.parametrize("says_size", [True, False])
def test_only_the_beginning_of_a_large_answer_is_read(says_size):
    size = 2 * ANSWER_BYTES_MAX
    _, body, is_whole = fetched("200 OK" + says_size * f"\r\ncontent-length: {size}", bytes(size))
    most = HEAD_BYTES_MAX if says_size else ANSWER_BYTES_MAX
    assert not is_whole and most < len(body) < most + (1 << 20)


def test_an_answer_that_breaks_off_is_no_answer():
    with pytest.raises(OSError, match="/api"):
        fetched("200 OK\r\ncontent-length: 9", b"half")


@pytest.mark.long
@pytest.mark.parametrize(
    ("authority", "host", "is_accepted"),
    [("own", "127.0.0.1", True), ("other", "127.0.0.1", False), ("own", "vote.example", False)],
)
def test_https_needs_a_certificate_for_the_site_that_this_machine_trusts(
    tmp_path, monkeypatch, authority, host, is_accepted
):
    for folder in ("own", "other"):
        make(tmp_path / folder, ["site"], days=1, hosts=[host])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / authority / "site.pem", tmp_path / authority / "site.key")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "own" / "ca.pem"))
    monkeypatch.setattr(site_answer, "_authorities", site_answer._authorities.__wrapped__)
    if is_accepted:
        assert fetched("200 OK\r\ncontent-length: 2", b"ok", tls) == (200, b"ok", True)
    else:
        with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
            fetched("200 OK", b"", tls)
