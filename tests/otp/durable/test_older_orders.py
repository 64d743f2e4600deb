"""After an upgrade in place, the old node starts today's checker from the disk."""

import msgspec

from otp.core.protocol.release import CallsCheck, DataCheck
from otp.durable.checks.gate import decode_order

ORDER_OF_0_3_0 = {
    "run_dir": "run",
    "verdict_file": "verdict",
    "child": "bank",
    "payload": b"class",
    "shards": ["bank/0"],
    "senders": ["bank"],
    "reads_data": True,
}


def test_an_untagged_order_is_checked_without_telling_the_shards():
    order = decode_order(msgspec.msgpack.encode(ORDER_OF_0_3_0))
    assert order == DataCheck(**ORDER_OF_0_3_0, overrides=False, is_dry_run=True)


def test_tagged_orders_arrive_unchanged():
    for order in (
        DataCheck(**ORDER_OF_0_3_0, overrides=True, is_dry_run=False),
        CallsCheck("run", "verdict", {"bank": True}, {"mail": 0, "gone": None}, [b"class"]),
    ):
        assert decode_order(msgspec.msgpack.encode(order)) == order
