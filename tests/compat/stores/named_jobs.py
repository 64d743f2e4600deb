"""Writes a folder, an export and a backup in which jobs with `name`, `attempts` and `then` wait."""

import contextlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import stored_studio
from stored_studio import Order

import otp
from tests.compat.stores.nodes import CALL_SECONDS_MAX, answer, command

ORDERS = {"id": "orders", "start": "stored_studio:Order", "durable": {"dir": "orders", "shards": 1}}
PAINTERS = {"id": "painters", "start": "stored_studio:Painter"}


@contextlib.contextmanager
def studio(folder: Path, *children: dict[str, object]) -> Iterator[otp.Node]:
    folder.mkdir(parents=True, exist_ok=True)
    module = Path(shutil.copy(stored_studio.__file__, folder))
    tree = {"id": "studio", "node": {"name": "s"}, "children": [ORDERS, *children]}
    (folder / "supervisors.yaml").write_text(json.dumps(tree))
    with contextlib.chdir(folder):
        try:
            command("run", "-d")
            with otp.connect(name="s") as node:
                yield node
        finally:
            answer("stop", "--name", "s")
            module.unlink()
            shutil.rmtree(folder / "__pycache__", ignore_errors=True)


def durable(*words: object) -> None:
    command("durable", "--name", "s", "--timeout", CALL_SECONDS_MAX, *words)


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
