"""A reload or a deploy refuses the fields that its node would ignore."""

import msgspec
import pytest

import otp
from otp.client.control.declared_tree import require_known_fields, unknown_fields
from otp.core.requests import Declared
from otp.core.tree import ProcessLimits, WireChild, WireSupervisor

RUNNING = WireSupervisor("r", (WireChild("a", limits=ProcessLimits()),))


def sent_without(*fields):
    """Returns `RUNNING` as a node sends it that lacks these fields."""

    def without(value):
        if isinstance(value, list):
            return [*map(without, value)]
        if isinstance(value, dict):
            return {key: without(item) for key, item in value.items() if key not in fields}
        return value

    tree = msgspec.msgpack.decode(msgspec.msgpack.encode(RUNNING))
    return msgspec.Raw(msgspec.msgpack.encode(without(tree)))


def test_unknown_fields_are_those_that_the_node_has_not_sent_and_that_are_set():
    child = WireChild("a", daemon=True, recycle=True, limits=ProcessLimits(oom_score=1))
    new = WireSupervisor("r", (child,), retries=True)

    assert unknown_fields(new, sent_without()) == []
    assert unknown_fields(new, sent_without("daemon", "oom_score", "logs")) == [
        "daemon",
        "oom_score",
    ]


def test_a_reload_refuses_what_the_node_would_ignore():
    new = WireSupervisor("r", (WireChild("a", daemon=True),))

    with pytest.raises(otp.OtpError, match="the node would ignore daemon"):
        require_known_fields(Declared(RUNNING), new, sent_without("daemon"))
