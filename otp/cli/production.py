"""Shows in `otp check` what `production: true` stands for in a tree."""

from __future__ import annotations

import os
from collections.abc import Iterator

import msgspec

from otp.client.projects.production_logs import default_folder, writes_files
from otp.core.tree import Backoff
from otp.spec.production import backoff_text
from otp.spec.restart_limit import RestartLimit
from otp.spec.tree import LogOptions, NodeOptions, ProductionRoot, supervisors

_MEGABYTE = 1024 * 1024


class Restarts(msgspec.Struct, frozen=True):
    """The fields of a supervisor that the line can change. Times are in seconds."""

    max_restarts: int
    max_seconds: float
    backoff: Backoff | None
    give_up: str

    def __str__(self) -> str:
        backoff = backoff_text(self.backoff) if self.backoff else "null"
        return (
            f"max_restarts: {self.max_restarts}, max_seconds: {self.max_seconds:g}s, "
            f"backoff: {backoff}, give_up: {self.give_up}"
        )


class Logs(msgspec.Struct, frozen=True):
    """The fields of `logs` that the line can change. `dir` is None if no files are written."""

    max_bytes: int | str
    on_stall: str
    dir: str | None

    def __str__(self) -> str:
        size = self.max_bytes
        if isinstance(size, int) and size % _MEGABYTE == 0:
            size = f"{size // _MEGABYTE}M"
        where = f"dir: {self.dir}" if self.dir else "no log files"
        return f"max_bytes: {size}, on_stall: {self.on_stall}, {where}"


class Settings(msgspec.Struct, frozen=True):
    """The values in effect, including written ones. `supervisors` has full paths as its keys."""

    supervisors: dict[str, Restarts]
    logs: Logs

    @classmethod
    def of(cls, tree: ProductionRoot, file: str) -> Settings:
        """Collects the values of a checked tree. `file` is its YAML file, or empty."""
        found = {}
        for path, spec in supervisors(tree):
            backoff = spec.backoff if isinstance(spec.backoff, Backoff) else None
            limit = RestartLimit.of(spec)
            found[path] = Restarts(limit.max_restarts, limit.max_seconds, backoff, limit.give_up)
        options = tree.node or NodeOptions()
        logs = options.logs or LogOptions()
        folder = logs.dir or default_folder(tree.id, options, file, os.environ)
        shown = os.path.abspath(folder) if writes_files(logs) else None
        return cls(found, Logs(logs.max_bytes, logs.on_stall, shown))

    def lines(self) -> Iterator[str]:
        """Yields a heading, a line for each supervisor, and one for the logs."""
        rows = [*self.supervisors.items(), ("node.logs", self.logs)]
        width = max(len(name) for name, _ in rows)
        yield "with `production: true`, these settings apply:"
        for name, values in rows:
            yield f"  {name:{width}}  {values}"
