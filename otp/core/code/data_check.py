"""The order for the process that checks a release's durable class, and its answer."""

from __future__ import annotations

import msgspec

MODULE = "otp.durable.checks.gate"


class DataCheck(msgspec.Struct, frozen=True):
    """`payload` is that of the new shards. `senders` are all durable children that are running.

    Without `reads_data`, the class is only compared with that of the running `shards`.
    """

    run_dir: str
    verdict_file: str
    child: str
    payload: bytes
    shards: list[str]
    senders: list[str]
    reads_data: bool


class Verdict(msgspec.Struct, frozen=True):
    version_rises: bool
    problem: str = ""
