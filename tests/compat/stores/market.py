"""Nodes of `otp run`: writes protected folders, state files, receipts and a cluster's record."""

import contextlib
import json
import os
import shutil
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import stored_market
from stored_market import SIGN, Crier, Short, Stall, Till

import otp
from tests.compat.stores.nodes import (
    CALL_SECONDS_MAX,
    REMEMBER,
    answer,
    command,
    network,
    wait_for,
    wait_until,
)

CALLS = 300
"""More than a receiver keeps as single rows."""
STATE_FILES = ("alerts-*.json", "data-*.json", "jobs-*.json", "runs-*.json")


@contextlib.contextmanager
def running(folder: Path, trees: dict[str, dict[str, Any]]) -> Iterator[otp.Node]:
    """Runs a node for each name, with the state files in `folder`, and yields the first."""
    runs = Path(os.environ["OTP_RUNS_DIR"])
    runs.mkdir(mode=0o700, exist_ok=True)
    folder.mkdir(parents=True, exist_ok=True)
    module = Path(shutil.copy(stored_market.__file__, folder))
    move_state(folder, runs)
    with contextlib.ExitStack() as stack, contextlib.chdir(folder):
        stack.callback(shutil.rmtree, folder / "__pycache__", ignore_errors=True)
        stack.callback(module.unlink)
        stack.callback(move_state, runs, folder)
        for name, tree in trees.items():
            node = {"name": name, "setup": "stored_market:setup", **tree.get("node", {})}
            Path(f"{name}.yaml").write_text(json.dumps({"id": "market", **tree, "node": node}))
            stack.callback(answer, "stop", "--name", name)
            command("run", "-d", f"{name}.yaml")
        yield stack.enter_context(otp.connect(name=next(iter(trees))))


def move_state(source: Path, target: Path) -> None:
    for file in [file for pattern in STATE_FILES for file in source.glob(pattern)]:
        shutil.move(file, target / file.name)


def durable(*words: object) -> str:
    return command("durable", "--name", "m", "--timeout", CALL_SECONDS_MAX, *words)


def till(node: otp.Node, child: str = "tills") -> Till:
    return node.ref(Till, child, key="main", timeout=CALL_SECONDS_MAX)


def stall(node: otp.Node, request_id: str | None = None) -> Stall:
    return node.ref(Stall, "stalls", key="plums", request_id=request_id, timeout=CALL_SECONDS_MAX)


# ---------------------------------------------------------------- one node


def single(folder: Path, tills: str = "Till") -> contextlib.AbstractContextManager[otp.Node]:
    children = [
        {
            "id": "tills",
            "start": f"stored_market:{tills}",
            "durable": {"dir": "tills", "shards": 1, "remember": 1, "protect": True},
        },
        {
            "id": "stalls",
            "start": "stored_market:Stall",
            "durable": {"dir": "stalls", "shards": 1, "remember": REMEMBER},
        },
    ]
    return running(folder, {"m": {"children": children}})


def make_single(data: Path) -> None:
    """The sender's folder is older than the receiver's, so it sends all its calls again."""
    folder = data / "single"
    with single(folder) as node:
        with pytest.raises(Short):
            stall(node, "buy-1").buy_sign()
        stall(node).hang(SIGN)
        stall(node).pay(1, CALLS)  # they wait for `--init`
    shutil.copytree(folder / "stalls", data / "older")
    with single(folder) as node:
        durable("tills", "--init")
        wait_for(lambda: till(node).add(0), CALLS)
        wait_until(time.time() + 5)  # beyond `remember`
        durable("--backup", data / "backup.zip")
    shutil.rmtree(folder / "stalls")
    (data / "older").rename(folder / "stalls")
    for child in ("tills", "stalls"):
        command("durable", "--export", folder / child, "--output", data / f"{child}.jsonl")
    assert "otp.receipt" in (data / "tills.jsonl").read_text()


# ---------------------------------------------------------------- a cluster


def cluster(folder: Path, due: dict[str, int]) -> contextlib.AbstractContextManager[otp.Node]:
    """Three nodes. `due` has the time of each job, which returns once a year."""
    jobs = [
        {
            "id": id,
            "command": ["sh", "-c", f"echo {id} >> jobs.txt"],
            "singleton": True,
            "missed": "run",
            "schedule": time.strftime("%-M %-H %-d %-m *", time.gmtime(at)),
            "timezone": "UTC",
        }
        for id, at in due.items()
    ]
    tills = {"shards": 1, "copies": 3, "records_file": "tills.sqlite", "protect": True}
    crier = {"start": "stored_market:Crier", "singleton": True}
    options = {"authkey_file": "authkey", "cluster": {"records_file": "cluster.sqlite"}}
    trees = {}
    for name, addresses in network(folder, "mno").items():
        storage = {"dir": f"{name}-tills", **tills}
        children = [
            {"id": "crier", **crier},
            {"id": "criers", **crier, "per_key": {"idle": 600}},
            *jobs,
            {"id": "tills", "start": "stored_market:Till", "durable": storage},
        ]
        trees[name] = {"node": addresses | options, "children": children}
    return running(folder, trees)


def fences(node: otp.Node) -> list[int]:
    return [
        node.ref(Crier, "crier", timeout=CALL_SECONDS_MAX).fence(),
        node.ref(Crier, "criers", key="north", timeout=CALL_SECONDS_MAX).fence(),
    ]


def runs(folder: Path) -> list[str]:
    return (folder / "jobs.txt").read_text().split()


def make_cluster(folder: Path) -> dict[str, Any]:
    """The record is copied while the nodes hold their leases, as a power cut would leave it."""
    first = (int(time.time()) // 60 + 2) * 60
    due = {"done": first, "missed": first + 240}
    with cluster(folder, due) as node:
        durable("tills", "--init")
        till(node).add(7)
        wait_for(lambda: runs(folder), ["done"])
    # After a restart, the fence is far above that of a new record.
    with cluster(folder, due) as node:
        fence = max(fences(node))
        with (
            contextlib.closing(sqlite3.connect(folder / "cluster.sqlite")) as record,
            contextlib.closing(sqlite3.connect(folder / "held")) as held,
        ):
            record.backup(held)
    for file in folder.glob("cluster.sqlite*"):
        file.unlink()
    (folder / "held").rename(folder / "cluster.sqlite")
    assert runs(folder) == ["done"], "the second job fell due: try again on a quieter machine"
    return {"due": due, "fence": fence}


def make_market(data: Path) -> float:
    """Returns the time from which the second job counts as missed."""
    saved = make_cluster(data / "cluster")
    make_single(data)
    (data / "market.json").write_text(json.dumps(saved))
    return saved["due"]["missed"]
