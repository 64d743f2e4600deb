"""Writes a folder, an export and a backup in which jobs with `name`, `attempts` and `then` wait."""

import contextlib
from pathlib import Path

from stored_market import Order

import otp
from tests.compat.stores.market import durable, running
from tests.compat.stores.nodes import CALL_SECONDS_MAX, command

ORDERS = {"id": "orders", "start": "stored_market:Order", "durable": {"dir": "orders", "shards": 1}}
PAINTERS = {"id": "painters", "start": "stored_market:Painter"}


def studio(folder: Path, *more: dict[str, str]) -> contextlib.AbstractContextManager[otp.Node]:
    return running(folder, {"m": {"children": [ORDERS, *more]}})


def order(node: otp.Node, key: str) -> Order:
    return node.ref(Order, "orders", key=key, timeout=CALL_SECONDS_MAX)


def make_named_jobs(folder: Path) -> None:
    """The jobs wait, since this node lacks their receiver."""
    with studio(folder / "saved") as node:
        order(node, "door").place("door", 2, 3, "painters")
        order(node, "wall").place("wall", 2, 2, "painters")
        order(node, "roof").place("roof", 0, 1, "roofers")
        durable("--backup", folder / "backup.zip")
    command("durable", "--export", folder / "saved/orders", "--output", folder / "orders.jsonl")
