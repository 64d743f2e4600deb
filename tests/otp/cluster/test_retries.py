"""How long a node waits before it starts its next lease holder. None of them is a real process."""

from unittest import mock

from otp.cluster.enforcer import now
from otp.cluster.messages import Outcome
from otp.cluster.session import RETRY_SECONDS_MAX, RETRY_SECONDS_MIN, Session
from otp.core.protocol.frames import NodeConfig
from otp.core.tree import ClusterConfig, WireSupervisor
from tests.otp.updates.simulated_node import FakeReactor


def test_the_pause_grows_while_no_holder_gets_a_lease_and_is_short_again_after_one_has():
    root = WireSupervisor("shop")
    config = NodeConfig("a", run_dir="", root=root, authkey=b"", cluster=ClusterConfig(lease=10.0))
    reactor = FakeReactor()
    session = Session(config, reactor, mock.Mock())
    pauses = []
    with mock.patch.object(session, "_spawn", side_effect=OSError("injected")):
        for _ in range(12):
            session.start(switch=None)
            assert reactor.step()
            pauses.append(session.retry_seconds)
    assert pauses[1] == 2 * pauses[0]
    assert pauses[-2:] == [RETRY_SECONDS_MAX] * 2
    session._apply(Outcome(deadline=now() + 8.0))
    session._fail("its lease holder was killed")
    assert session.retry_seconds == RETRY_SECONDS_MIN
