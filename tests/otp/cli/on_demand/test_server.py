"""The relay's requests, when the node changes its version between two of them."""

import os
from types import SimpleNamespace

import pytest

from otp.cli.on_demand.server import Server
from otp.core.errors import Disconnected, OtpError

REFUSED = OtpError("an upgrade is under way")
LOST = Disconnected(what="GetConditions", to="node")
UPGRADING = SimpleNamespace(found=[SimpleNamespace(kind="upgrading")])


@pytest.fixture
def wake(tmp_path):
    """Wakes a child, with these answers of its node."""
    server = Server(str(tmp_path), "shop/site")

    def wake(*answers):
        left = iter(answers)

        def ask(*_):
            if isinstance(answer := next(left), Exception):
                raise answer
            return answer

        server._ask = ask
        return server.wake()

    yield wake
    os.close(server._lock)


def test_a_client_waits_if_the_old_version_leaves_after_its_refusal(wake):
    assert wake(REFUSED, LOST, UPGRADING) == frozenset()


def test_a_client_does_not_wait_for_a_node_that_never_answers(wake):
    with pytest.raises(OtpError, match="under way"):
        wake(REFUSED, LOST, LOST)
