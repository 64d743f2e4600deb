"""Random states, replies and pending calls survive a backup, and leave no trace after an erasure.

OTP_DATA_SEEDS=100 makes it longer.
"""

import math
import os
import random
from functools import partial

import pytest
from msgspec.structs import replace

from otp.durable.backup import live
from otp.durable.rows import Later, Remembered, State, encode
from otp.testing import eventually
from tests.otp.durable.accounts import bank
from tests.otp.durable.backup.all_types import Hoard, SecondHoard
from tests.otp.durable.commands import durable, files_with, on
from tests.otp.durable.nodes import WAIT_SECONDS
from tests.otp.values.samples import SAMPLES

pytestmark = pytest.mark.long

SEEDS = range(int(os.environ.get("OTP_DATA_SEEDS", "2")))
SENDER = "sender"
"""The only key that calls others, which rules out its erasure."""
KEYS = ["ann", "é" * 256, 'a"\n\u2028:b', "$msgpack", SENDER]
SIZES = [0, 300, 2100, 3000, 4100, 9000, 70_000, 900_000]
"""Entries that share a page of LMDB, have one to themselves, or need many."""
FLOATS = [0.1, -0.0, 1e308, math.inf, math.nan]


def secret(key):
    return f"secret-{KEYS.index(key)}@example.org"


def random_load(draw, key, sizes):
    size = draw.choice(sizes)
    text = draw.randint(0, size)
    share = draw.choice((0, 0.1, 1)) if size else 0
    return (
        secret(key) * (1 + text // len(secret(key))),
        draw.randbytes(size - text),
        dict(enumerate(draw.choices(FLOATS, k=draw.randrange(3)))),
        tuple(value if draw.random() < share else None for _, value in SAMPLES.values()),
    )


def random_call(draw, node, key, sizes):
    id = draw.choice((None, draw.randbytes(draw.choice((8, 256))).hex()))
    hoard = node.ref(Hoard, "accounts", key=key, request_id=id, timeout=WAIT_SECONDS)
    load = random_load(draw, key, sizes)
    method = draw.choice(("keep", "endless", "slow"))
    retry = draw.random() < 0.5
    name = draw.choice((None, "renew", "n" * 512))
    match draw.choice(("keep", "keep", "refuse", "forget", "fail", "plan", "plan", "plan")):
        case "plan" if key == SENDER:
            hoard.plan(load, "absent", method, draw.choice((0, 1e6)), retry, None)
        case "plan":
            hoard.plan(load, "accounts", method, draw.choice((1e6, 1e300)), retry, name)
        case "fail":
            hoard.plan(load, "accounts", "refuse", 0, False, name)
        case "refuse":
            with pytest.raises(Exception, match=secret(key)):
                hoard.refuse(load)
        case direct:
            getattr(hoard, direct)(load)


def settled_rows(node, without=()):
    """Waits until the timers that are due have failed."""
    rows = []

    def is_settled():
        rows[:] = live.current_rows(partial(node.call, timeout=WAIT_SECONDS), "accounts")
        return not any(isinstance(row, Later) and row.is_undelayed and not row.to for row in rows)

    eventually(is_settled, within=WAIT_SECONDS)
    return {
        # In a file, an undelayed call is simply one that is due.
        encode(replace(row, is_undelayed=False) if isinstance(row, Later) else row)
        for row in rows
        if isinstance(row, State | Remembered | Later) and row.key not in without
    }


@pytest.mark.parametrize("seed", SEEDS)
def test_a_backup_and_an_export_give_the_same_data_back(grow, module_node, tmp_path, seed):
    draw = random.Random(seed)
    cls = SecondHoard if seed % 2 else Hoard
    node = grow(bank(tmp_path / "first", cls, shards=draw.randint(1, 2)))
    for _ in range(60):
        random_call(draw, node, draw.choice(KEYS), SIZES)
    rows = settled_rows(node)
    durable(node, "--backup", tmp_path / "restore")
    module_node.clear()
    durable(node, "--export", tmp_path / "first", "--output", tmp_path / "import")
    for *child, action in (["restore"], ["accounts", "import"]):
        node = grow(bank(tmp_path / f"after-{action}", cls, shards=draw.randint(1, 2)))
        durable(node, *child, f"--{action}", tmp_path / action)
        assert len(settled_rows(node) ^ rows) == 0
        module_node.clear()


@pytest.mark.parametrize("seed", SEEDS)
def test_an_erasure_leaves_no_value_in_any_file_and_keeps_the_rest(grow, folder, seed):
    draw = random.Random(seed)
    node = grow(bank(folder, Hoard))
    hoard = partial(node.ref, Hoard, "accounts", timeout=WAIT_SECONDS)
    hoard(key="stays").keep(("x" * 2100, b"", {}, (None,) * len(SAMPLES)))
    for count in range(1, len(SIZES) + 1):
        key = draw.choice(KEYS[:-1])
        for _ in range(2 * (count - 1)):
            random_call(draw, node, draw.choice((key, draw.choice(KEYS))), SIZES[:count])
        for _ in range(12):
            hoard(key=key).keep(random_load(draw, key, [0]))
        others = settled_rows(node, without=[key])
        assert files_with(folder, secret(key))
        done = on(node, "durable", "accounts", "--erase", key)
        assert (done.returncode, done.stderr) == (0, "")
        assert files_with(folder, secret(key)) == []
    node.kill("accounts/0")
    assert len(settled_rows(node, without=[key]) ^ others) == 0
