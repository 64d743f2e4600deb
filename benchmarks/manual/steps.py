"""The benchmarks that the manual shows, and access to their saved results."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Any, Final, Literal

import msgspec

from benchmarks.report import Row

STEPS: Final[dict[str, Literal["full", "quick", "either"]]] = {
    "restart:workers": "full",
    "restart:programs": "either",
    "spawn_many": "full",
    "call:calls": "full",
    "cost": "either",
    "tasks:pools": "either",
    "tasks:variables": "either",
    "forks": "either",
    "pools": "either",
    "all_workers": "either",
    "peers:calls": "full",
    "peers:arrays": "full",
    "peers:starts": "full",
    "peers:application": "full",
    "peers:many": "full",
    "peers:durable": "full",
    "peers:jobs": "full",
    "durable:etcd": "either",
    "deploys:web": "either",
    "upgrades": "either",
    "on_demand": "full",
    "recovery:kills": "full",
    "recovery:cuts": "either",
    "recovery:sizes": "either",
    "recovery:rolling": "either",
    "recovery:singletons": "either",
    "sizes:plot": "either",
    "elections:nats": "full",
    "elections:disk": "full",
    "web": "either",
    "votes:page": "either",
    "hall": "either",
    "server": "either",
    "cluster:running": "quick",  # its full size needs tens of gigabytes
    "count:large": "either",
    "count:pyrcv": "either",
    "age": "full",
}
"""Each benchmark or `benchmark:part`, and its mode. "either" follows the option `--quick`."""
SEPARATE: Final = (
    "cost",
    "peers:application",
    "peers:jobs",
    "tasks:variables",
    "forks",
    "pools",
    "all_workers",
    "sizes:plot",
    "age",
    "upgrades",
    "elections:disk",
)
"""The tables of these steps name their own machine and load, so they can be renewed alone."""


class Run:
    """The latest JSON line of each step. Whatever is missing raises ValueError."""

    def __init__(self, lines: Iterable[bytes], steps: Collection[str] = STEPS) -> None:
        latest = {output.get("step"): output for output in map(msgspec.json.decode, lines)}
        if missing := [step for step in steps if step not in latest or latest[step]["missing"]]:
            raise ValueError(f"steps are missing; measure them with `--only {' '.join(missing)}`")
        self.outputs: dict[str, dict[str, Any]] = {step: latest[step] for step in steps}

    @property
    def common(self) -> list[dict[str, Any]]:
        """The outputs that must come from one machine."""
        return [output for step, output in self.outputs.items() if step not in SEPARATE]

    def figures(self, *benchmarks: str) -> dict[str, Any]:
        """All figures of these benchmarks, by name."""
        outputs = [output for output in self.common if output["benchmark"] in benchmarks]
        return {name: value for output in outputs for name, value in output.items()}

    def figure(self, step: str, name: str) -> Any:
        """One figure of a step."""
        if name not in self.outputs[step]:
            raise ValueError(f"`{name}` is missing; measure it with `--only {step}`")
        return self.outputs[step][name]

    def rows(self, step: str) -> list[Row]:
        """All rows of a step."""
        return msgspec.convert(self.outputs[step]["rows"], list[Row])

    def row(self, step: str, pattern: str, title: str) -> Row:
        """The row that matches a pattern, with a new title. Each `{}` in it takes a group."""
        for row in self.rows(step):
            if match := re.search(pattern, row.question):
                return msgspec.structs.replace(row, question=title.format(*match.groups()))
        raise ValueError(f"the row `{pattern}` is missing; measure it with `--only {step}`")
