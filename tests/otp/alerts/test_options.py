"""The option `alerts`, and its secret."""

import pytest

import otp
from otp.client.starting.fixed_options import fixed_options, option_notes
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor
from otp.spec.encode import alert_config
from tests.otp.alerts.monitor import SECRET

URL = f"https://example.org/{SECRET}"


@pytest.mark.parametrize(
    "alerts",
    [
        URL,
        f"[{URL}]",
        f"{{ping: [{URL}]}}",
        f"{{ping: '{URL} x'}}",
        f"{{ping: 'example.org/{SECRET}'}}",
        f"{{ping: 'https://me:{SECRET}@example.org/'}}",
        f"{{pong: {URL}}}",
        f"{{ping_file: {URL}}}",
        f"{{ping: {URL}, ping_file: url}}",
        f"{{ping: {URL}, every: 0}}",
        f"{{command: curl {URL}}}",
        f"{{ping: '{URL}",
        "{every: 1m}",
    ],
)
def test_a_mistake_is_refused_without_showing_the_url(alerts):
    with pytest.raises(otp.SpecError) as caught:
        otp.loads(f"id: shop\nchildren: []\nnode:\n  alerts: {alerts}\n")
    assert SECRET not in str(caught.value)


def test_a_change_needs_a_restart_and_nothing_shows_the_url():
    options = otp.NodeOptions(alerts={"ping": URL})
    fixed = fixed_options(options)
    assert SECRET not in repr([options, fixed, alert_config(options.alerts)])
    note = "node.alerts has changed; restart the node to apply it"
    running = Declared(WireSupervisor("shop"), "", {}, (), fixed)
    assert option_notes(running, options) == []
    assert option_notes(running, otp.NodeOptions(alerts={"ping": f"{URL}2"})) == [note]
    older = Declared(WireSupervisor("shop"), "", {}, (), {})
    assert option_notes(older, options) == [note]
    assert option_notes(older, otp.NodeOptions()) == []
