"""A `ready` timeout shows how to allow more time, unless a line was never printed."""

from unittest.mock import MagicMock, Mock

import pytest

from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.supervisor.probes import HealthMonitor
from otp.supervisor.spawner import ChildProcess
from tests.otp.updates.simulated_node import FakeReactor


@pytest.mark.parametrize(
    ("probe", "form"),
    [
        (WireProbe("notify"), "{notify: true, timeout: 5m}"),
        (WireProbe("exit", timeout=600), "{exit: true, timeout: 20m}"),
        (WireProbe("log", "listening"), None),
    ],
)
def test_the_advice_has_the_same_probe_with_a_longer_timeout(probe, form):
    reactor, spawner = FakeReactor(), MagicMock()
    config = HealthConfig(ready=probe)
    process = ChildProcess(1, "", "x", WireChild("x", "program", health=config), Mock())
    HealthMonitor(process, config, spawner, reactor).initialised()

    reactor.step()

    _, reason = spawner.kill_late.call_args.args
    if form:
        assert reason.text.endswith(f"`ready: {form}`")
    else:
        assert reason.text.endswith("compare the pattern in `ready` with the program's output")
