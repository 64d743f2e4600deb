"""`--url` names the host that a browser would visit."""

from __future__ import annotations

import pytest

from ballot.cluster.node import ClusterError
from ballot.server.options import public_address


@pytest.mark.parametrize(
    ("typed", "host"),
    [
        ("Straße.example", "xn--strae-oqa.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("example.ΒΌΛΟΣ", "example.xn--nxasmq6b"),
        ("☃.example", "xn--n3h.example"),
        ("AB--c.example", "ab--c.example"),
    ],
)
def test_a_host_is_encoded_as_browsers_do(typed, host):
    assert public_address(f"https://{typed}:8443").authority == f"{host}:8443"


@pytest.mark.parametrize("typed", ["a\u200db.example", "a..example", "a" * 64, "[::1]", ""])
def test_an_invalid_host_is_refused(typed):
    with pytest.raises(ClusterError):
        public_address(f"https://{typed}")
