"""A lane between two copies goes silent behind a proxy, while their nodes stay connected."""

from __future__ import annotations

from pathlib import Path

import pytest

import otp
from otp.testing import Start, eventually
from tests.otp.replication.copies import ack
from tests.support.ports import ports_in_a_row
from tests.support.silent_proxy import silent_proxy
from tests.system.messages.lane_ends import End, GetReceived, Send

SECONDS_MAX = 60
TREE = otp.Supervisor("root", children=[otp.ChildSpec("end", End)])


@pytest.mark.long
def test_a_copy_replaces_a_lane_that_has_gone_silent(otp_start: Start, tmp_path: Path) -> None:
    def arrives(position: int) -> bool:
        a.call("end", Send(ack(position)))
        return ack(position) in b.call("end", GetReceived())

    def silences_a_lane() -> bool:
        arrives(1)
        return bool(proxy.silence(b"GetCopy"))  # only a check sends that

    key = tmp_path / "key"
    key.write_text("a secret of the two nodes in this test")
    key.chmod(0o600)
    port = ports_in_a_row(2)
    with silent_proxy(port + 1) as proxy:
        peers = {"a": f"127.0.0.1:{port}", "b": proxy.address}
        a, b = (
            otp_start(TREE, name=name, listen=f"127.0.0.1:{at}", peers=peers, authkey_file=str(key))
            for at, name in enumerate("ab", port)
        )
        eventually(silences_a_lane, within=SECONDS_MAX)

        eventually(lambda: arrives(2), within=SECONDS_MAX)
