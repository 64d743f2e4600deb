"""The random trees and the broken releases that the judge tries."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

DEFECTS = ("import", "start", "crash", "crash", "crash", "exit 0", "migration")
"""A crash is the most likely, since its loop makes supervisors give up."""
ONSETS = ("at once", "after its trial", "after its trial", "at the next boot")
LIFETIMES = (0.05, 0.3, 0.8, 2.5)
STRATEGIES = ("one_for_one", "one_for_one", "one_for_all", "rest_for_one")
MIGRATION = "migrate"
Fields = dict[str, Any]


@dataclass(frozen=True)
class Release:
    """The code in `releases/NUMBER`. Its migration brings the database to `revision`.

    The `defect` shows from its `onset` on, in the child `victim`. After a start, that child lives
    for `lifetime` seconds. A release that cannot be imported breaks all of its children.
    """

    number: int
    revision: int
    defect: str = ""
    onset: str = ""
    victim: str = ""
    lifetime: float = 0.0


@dataclass(frozen=True)
class Tree:
    """The content of `supervisors.yaml`, and the address of each process that should be running.

    A migration that `is_strict` fails on a revision that it does not know, as Alembic does. Any
    other makes the database match its own revision, and so drops the newer tables.
    """

    fields: Fields
    addresses: dict[str, list[str]]
    has_migration: bool
    is_strict: bool


def draw_tree(choices: random.Random, *, slowness: float) -> Tree:
    """`slowness` scales the trials and pauses: real processes cannot afford those of the guide."""
    numbers = itertools.count(1)

    def leaf() -> Fields:
        kind = choices.choice(("actor", "program", "program"))
        id = f"{kind}{next(numbers)}"
        fields: Fields = {"id": id}
        if kind == "actor":
            fields |= {"start": "shop:Worker", "args": {"id": id}}
        else:
            fields["command"] = ["sh", "run.sh", id]
            if choices.random() < 0.5:
                fields["ready"] = {"log": "listening"}
        if choices.random() < 0.3:
            fields["replicas"] = choices.choice((2, 3))
        fields["update"] = {"stable_for": choices.choice((0, 1, 5)) * slowness}
        if choices.random() < 0.2:
            fields["update"]["order"] = "start_first"
        return fields

    def supervisor(id: str, depth: int) -> Fields:
        fields: Fields = {"id": id, "strategy": choices.choice(STRATEGIES)}
        fields["max_restarts"] = choices.choice((1, 3, 10))
        if choices.random() < 0.5:
            fields["backoff"] = {"initial": slowness, "max": 30 * slowness}
        if choices.random() < (0.4 if depth else 0.7):
            fields["give_up"] = f"wait {60 * slowness:g}s"

        fields["children"] = []
        for _ in range(choices.choice((1, 2, 2, 3))):
            if depth < 2 and choices.random() < 0.3:
                fields["children"].append(supervisor(f"group{next(numbers)}", depth + 1))
            else:
                fields["children"].append(leaf())
        return fields

    root = supervisor("shop", depth=0)
    root |= {"cwd": "current", "node": {"name": "shop", "release": "current"}}
    addresses = dict(_addresses(root, ""))

    has_migration = choices.random() < 0.6
    if has_migration:
        first = root["children"][0]
        parent = first if "children" in first and choices.random() < 0.5 else root
        migration = {"id": MIGRATION, "command": ["sh", "migrate.sh"], "ready": "exit"}
        parent["children"].insert(0, migration)
    return Tree(root, addresses, has_migration, is_strict=has_migration and choices.random() < 0.5)


def use_production(tree: Tree) -> None:
    """Replaces all limits of restarts by `production: true`."""
    tree.fields["production"] = True
    specs = [tree.fields]
    while specs:
        spec = specs.pop()
        specs += spec.get("children", ())
        for name in ("max_restarts", "backoff", "give_up"):
            spec.pop(name, None)


def _addresses(supervisor: Fields, prefix: str) -> Iterator[tuple[str, list[str]]]:
    for child in supervisor["children"]:
        address = prefix + child["id"]
        if "children" in child:
            yield from _addresses(child, f"{address}/")
        elif "replicas" in child:
            yield child["id"], [f"{address}/{index}" for index in range(child["replicas"])]
        else:
            yield child["id"], [address]


def draw_release(choices: random.Random, tree: Tree, last: Release, *, is_broken: bool) -> Release:
    """Returns the release after `last`, whose migrations it includes."""
    number = last.number + 1
    revision = last.revision + (choices.random() < 0.4)
    if not is_broken:
        return Release(number, revision)

    defect = choices.choice([one for one in DEFECTS if tree.has_migration or one != "migration"])
    victim = MIGRATION if defect == "migration" else choices.choice(list(tree.addresses))
    onset = choices.choice(ONSETS)
    return Release(number, revision, defect, onset, victim, choices.choice(LIFETIMES))
