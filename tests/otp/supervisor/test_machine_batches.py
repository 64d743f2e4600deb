"""The shards of a durable child start together."""

from __future__ import annotations

import pytest

from otp.core.messages import Reason
from otp.core.requests import DeleteChild
from otp.core.tree import DurableConfig
from otp.supervisor import events as e
from tests.otp.supervisor.scripted import Scripted
from tests.otp.supervisor.test_machine_ready import slow

DURABLE = DurableConfig("data", shards=3, remember=60.0)


@pytest.mark.parametrize("request_", [DeleteChild("1"), e.ReplaceChild("1")])
def test_a_batch_leaves_out_a_shard_that_is_deleted_or_left_to_its_update(request_):
    shell = Scripted(slow("first"), slow("0"), slow("1"), slow("2"), durable=DURABLE)
    shell.ask(request_)
    assert shell.run(shell.ready("first")) == ["+0", "+2"]


@pytest.mark.parametrize(("text", "error"), [("disk full", "disk full"), ("", "child:0")])
def test_a_failed_start_names_the_shard_only_if_the_cause_is_unknown(text, error):
    shell = Scripted(slow("0"), durable=DURABLE)
    assert shell.fail("0", reason=Reason("crash", text)) == [f"exited {error}"]
