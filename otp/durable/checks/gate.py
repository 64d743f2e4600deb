"""The process that checks new code against durable data before an update.

It has the interpreter, the sources and the variables that the new processes would get.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from otp.client.client import Client
from otp.client.nodes.run_dir import socket_in
from otp.core import pickling
from otp.core.errors import OtpError
from otp.core.imports import importer
from otp.core.protocol.release import CallsCheck, DataCheck, Verdict
from otp.core.text import shell_word
from otp.core.tree import FRONT
from otp.durable.backup.live import Call
from otp.durable.checks.checking import ReceiverCheck
from otp.durable.checks.fingerprint import fingerprint_of
from otp.durable.checks.running import check_running, local_stats, stranded_calls
from otp.durable.missing.messages import GetDataStatus
from otp.durable.requests import AcceptClass, GetVersion

ANSWER_SECONDS_MAX = 30.0
"""The time for one reply of a shard."""
OPTIONAL_SECONDS_MAX = 5.0
"""The same, where the update goes on without the reply: it may be the repair of that shard."""


def run(order: bytes) -> None:
    check = msgspec.msgpack.decode(order, type=DataCheck | CallsCheck)
    with Client(socket_in(check.run_dir, "mailroom.sock")) as client:
        if isinstance(check, CallsCheck):
            verdict = _judge_calls(check, partial(client.call, timeout=OPTIONAL_SECONDS_MAX))
        else:
            verdict = _judge(check, partial(client.call, timeout=ANSWER_SECONDS_MAX))
    Path(check.verdict_file).write_bytes(msgspec.msgpack.encode(verdict))


def _unpacked(payload: bytes) -> tuple[Any, dict[str, Any], dict[str, Any] | None]:
    start, args, types = pickling.loads(payload)
    return importer.find(start) if isinstance(start, str) else start, args, types


def _judge(check: DataCheck, call: Call) -> Verdict:
    cls, _, _ = _unpacked(check.payload)
    if not importer.is_durable(cls):
        raise TypeError(f"{cls!r} is not an otp.Durable")
    for problem in cls._otp_durable_problems():
        raise TypeError(problem)
    versions = []
    for shard in check.shards:
        with suppress(OtpError):
            versions.append(call(shard, GetVersion()))
    rises = cls._otp_version > min(versions, default=1)
    if _waits_for_data(check.child, call):
        return Verdict(rises)
    if check.overrides and not _notify_shards(check, cls, call):
        text = "a shard has missed the override; if it refuses calls, use"
        return Verdict(
            rises, warnings=[f"{text} `otp durable {shell_word(check.child)} --accept-class`"]
        )
    if not check.reads_data:
        return Verdict(rises)
    senders = [one for one in check.senders if not _waits_for_data(one, call)]
    try:
        done = check_running(cls, check.child, senders, call, replaces=True)
    except OtpError as error:
        return Verdict(rises, f"its data could not be checked: {error}")
    if done.report.errors:
        return Verdict(rises, f"{cls.__name__} does not fit its data: {done.report.problems[0]}")
    # The comparison with the running class misses a rename that this one has, too.
    found = done.scan().found
    for fit in local_stats(call, check.shards):
        if fit.is_incompatible and fit.rename and found and fit.rename.stands(found):
            return Verdict(rises, f"{cls.__name__} still does not fit its data: {fit.rename}")
    _notify_shards(check, cls, call)
    return Verdict(rises)


def _waits_for_data(child: str, call: Call) -> bool:
    """Such a child has nothing to check yet. Its shards check the data when that arrives."""
    with suppress(OtpError):
        status = call(f"{child}/{FRONT}", GetDataStatus(), timeout=OPTIONAL_SECONDS_MAX)
        return status.state in ("missing", "held") or bool(status.hold)
    return False


def _notify_shards(check: DataCheck, cls: Any, call: Call) -> bool:
    """Returns False if a shard has not answered. That one relies on its own check."""
    if check.is_dry_run:
        return True
    fingerprint = fingerprint_of(cls)

    def notify(number: int) -> bool:
        request = AcceptClass(number, fingerprint, check.overrides)
        try:
            call(f"{check.child}/{FRONT}", request, timeout=OPTIONAL_SECONDS_MAX)
        except OtpError:
            return False
        return True

    with ThreadPoolExecutor(len(check.shards)) as threads:
        return all(list(threads.map(notify, range(len(check.shards)))))


def _judge_calls(check: CallsCheck, call: Call) -> Verdict:
    problems: list[str] = []
    warnings: list[str] = []

    def check_for(address: str) -> ReceiverCheck | None:
        if address not in check.receivers:
            return None
        if (index := check.receivers[address]) is None:
            return ReceiverCheck(None, address)
        try:
            cls, _, types = _unpacked(check.payloads[index])
        except Exception as error:  # its module may need the variables of its own child
            warnings.append(f"the saved calls to {address} were not checked: {error}")
            return None
        return ReceiverCheck(cls, address, types)

    for sender in check.senders:
        if _waits_for_data(sender, call):
            continue
        try:
            findings = stranded_calls(sender, check_for, call)
        except OtpError as error:
            warnings.append(f"the saved calls of {sender} were not checked: {error}")
        else:
            problems += [f"the new code strands saved calls: {one}" for one in findings]
    return Verdict(problem=problems[0] if problems else "", warnings=warnings)
