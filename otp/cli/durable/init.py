"""`--init`: accepts the folder of a child as it is, and creates it if necessary."""

from __future__ import annotations

import argparse
import time
from functools import partial

from otp.cli.command import print_answer, prose
from otp.cli.durable.child import POLL_SECONDS, Child, chosen_child, warn
from otp.core.errors import OtpError
from otp.core.text import shell_word
from otp.durable.missing.messages import AcceptData, CreateData, GetDataStatus
from otp.telemetry.durable_health import ON_OVERLAY, Health

GROUP_SECONDS = 10.0
"""How long the command waits for other nodes, which may not have been started yet."""


def init(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments, needs_data=False) as child:
        path = child.path
        before = child.ask(GetDataStatus())
        deadline = time.monotonic() + child.seconds
        while problem := _create_and_accept(child):
            if time.monotonic() >= deadline:
                raise OtpError(f"{path} was not initialised: {problem}")
            time.sleep(POLL_SECONDS)
        health = child.await_health(_is_settled, timeout=partial(_seconds_to_settle, child))
        if health.copies > 1:
            child.ask(AcceptData())  # for the nodes that have joined meanwhile
    problem = health.note or "; ".join(health.problems())
    if health.data != "present" or (health.copies == 1 and not _has_writers(health)):
        raise OtpError(f"{path} does not serve calls: {problem}; see `otp logs {shell_word(path)}`")
    if not _has_writers(health):
        warn(f"{path} does not serve calls yet: {problem}")
    if before.hold == "overlay":
        warn(f"{path}: {ON_OVERLAY}; you have accepted that, unless you mount a volume there")
    keys = sum(shard.keys for shard in health.shards)
    has_changed = before.state != "present"
    line = f"initialised {path}" if has_changed else f"{path} is already initialised"
    print_answer(arguments, {"changed": has_changed, "keys": keys}, *prose(f"{line}; keys: {keys}"))


def _create_and_accept(child: Child) -> str:
    """Both are repeated: a node cannot know whether its group has data while etcd is down."""
    child.ask(CreateData())
    problem: str = child.ask(AcceptData())
    return problem


def _has_writers(health: Health) -> bool:
    return all(shard.writer for shard in health.shards)


def _is_settled(health: Health) -> bool:
    is_starting = any(len(shard.complete) < health.copies for shard in health.shards)
    return health.data == "present" and _has_writers(health) and not is_starting


def _seconds_to_settle(child: Child, health: Health) -> float:
    lacks_others = health.copies > 1 and (health.note or _has_writers(health))
    return min(child.seconds, GROUP_SECONDS) if lacks_others else child.seconds
