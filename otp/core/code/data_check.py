"""The orders for the process that checks a release against durable data, and its answer."""

from __future__ import annotations

import msgspec

MODULE = "otp.durable.checks.gate"


class DataCheck(msgspec.Struct, frozen=True, tag=True):
    """`payload` is that of the new shards. `senders` are all durable children that are running.

    Without `reads_data`, the class is only compared with that of the running `shards`. Unless it
    `is_dry_run`, the shards learn that the class has passed, or that the user `overrides` this.
    """

    run_dir: str
    verdict_file: str
    child: str
    payload: bytes
    shards: list[str]
    senders: list[str]
    reads_data: bool
    overrides: bool
    is_dry_run: bool


class CallsCheck(msgspec.Struct, frozen=True, tag=True):
    """Checks saved calls to ordinary actors. `senders` says which children have `protect`.

    `receivers` has the addresses that take calls, each with an index into `payloads`, or with None
    if the update removes it.
    """

    run_dir: str
    verdict_file: str
    senders: dict[str, bool]
    receivers: dict[str, int | None]
    payloads: list[bytes]


class Verdict(msgspec.Struct, frozen=True):
    version_rises: bool = False
    problem: str = ""
    warnings: list[str] = []
