"""Lists, retries and drops deferred calls."""

from __future__ import annotations

import argparse
import time

from otp.cli.command import (
    UsageError,
    print_answer,
    prose,
)
from otp.cli.durable.child import (
    Child,
    chosen_child,
    table,
)
from otp.client.control import view
from otp.core.errors import OtpError
from otp.core.text import shell_word
from otp.durable.requests import (
    DropCall,
    ListFailed,
    ListOverdue,
    ListTimers,
    OverdueCall,
    PendingTimer,
    SettleFailed,
)
from otp.durable.rows import shard_of
from otp.durable.state.failed_calls import FAILED_MAX
from otp.worker.handles import key_problem

ARGUMENTS_SHOWN = 60
"""The width of that column. `--json` has more."""
SETTLED_AT_ONCE = 100


def timers(arguments: argparse.Namespace) -> None:
    key = arguments.timers
    try:
        problem = key_problem("key", key)
    except UnicodeError:
        problem = "the key is not valid UTF-8"
    if problem:
        raise UsageError(f"--timers: {problem}")
    with chosen_child(arguments) as child:
        found = child.ask(ListTimers(shard_of(key, len(child.shards())), key))
    rows = [(t.id, t.name or "-", t.method, _arguments(t), _time(t.due)) for t in found]
    headings = ("ID", "NAME", "METHOD", "ARGUMENTS", "DUE")
    lines = (
        table(headings, rows, left=len(headings)) if found else prose(f"key {key!r} has no timers")
    )
    print_answer(arguments, {"count": len(found), "timers": found}, *lines)


def overdue(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments) as child:
        replies = [child.ask(ListOverdue(shard)) for shard in child.shards()]
    count = sum(count for count, _ in replies)
    calls = sorted((call for _, calls in replies for call in calls), key=lambda call: call.due)
    rows = [(c.id, c.key, _receiver(c), c.method, _time(c.due), c.error or "-") for c in calls]
    headings = ("ID", "KEY", "RECEIVER", "METHOD", "DUE", "LAST ERROR")
    lines = table(headings, rows, left=len(headings)) if calls else ["no calls are overdue"]
    if count > len(calls):
        lines.append(f"and {count - len(calls)} more")
    print_answer(arguments, {"count": count, "calls": calls}, *lines)


def failed(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments) as child:
        replies = [_failed_calls(child, shard) for shard in child.shards()]
    discarded = sum(count for count, _ in replies)
    calls = sorted((call for _, calls in replies for call in calls), key=lambda call: call.due)
    rows = [
        (c.id, c.key, _receiver(c), c.method, _arguments(c), _time(c.due), c.error) for c in calls
    ]
    headings = ("ID", "KEY", "RECEIVER", "METHOD", "ARGUMENTS", "FAILED", "ERROR")
    lines = table(headings, rows, left=len(headings)) if calls else ["no calls have failed"]
    if discarded:
        lines += prose(f"older calls that were discarded at the limit: {discarded}")
    print_answer(arguments, {"count": len(calls), "discarded": discarded, "calls": calls}, *lines)


def _failed_calls(child: Child, shard: int) -> tuple[int, list[OverdueCall]]:
    """Returns the number of discarded calls, and the failed ones."""
    calls: list[OverdueCall] = []
    while True:
        after = (calls[-1].due, calls[-1].id) if calls else None
        discarded, page = child.ask(ListFailed(shard, after))
        calls += page
        if not page or len(calls) >= FAILED_MAX:  # or new failures could keep it going
            return discarded, calls


def _receiver(call: OverdueCall) -> str:
    return call.to or "(timer)"


def _arguments(call: OverdueCall | PendingTimer) -> str:
    return view.one_line(call.arguments, ARGUMENTS_SHOWN)


def _time(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(max(at, 0.0)))


def retry(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments) as child:
        count = _settle(child, arguments.retry, retry=True)
    if not count:
        text = f"no failed call has the id or method {arguments.retry!r}"
        raise OtpError(f"{text}; see `otp durable {shell_word(arguments.path)} --failed`")
    print_answer(arguments, {"count": count}, f"retrying {_calls(count)}")


def drop(arguments: argparse.Namespace) -> None:
    with chosen_child(arguments) as child:
        for shard in child.shards():
            if (call := child.ask(DropCall(shard, arguments.drop))) is not None:
                line = f"dropped the call {call.method} of key {call.key!r} to {_receiver(call)}"
                return print_answer(arguments, call, *prose(view.one_line(line, None)))
        if count := _settle(child, arguments.drop, retry=False):
            return print_answer(arguments, {"count": count}, f"dropped {_calls(count)}")
    text = f"there is no overdue call with the id {arguments.drop!r}, and no such failed call"
    raise OtpError(
        f"{text}; see `otp durable {shell_word(arguments.path)} --overdue` or `--failed`"
    )


def _settle(child: Child, which: str, *, retry: bool) -> int:
    """Retries or drops the failed calls with this id or method, oldest first."""
    total = 0
    for shard in child.shards():
        calls = _failed_calls(child, shard)[1]
        names = [(call.key, call.id) for call in calls if which and which in (call.id, call.method)]
        for start in range(0, len(names), SETTLED_AT_ONCE):
            request = SettleFailed(shard, names[start : start + SETTLED_AT_ONCE], retry)
            while count := child.ask(request):
                total += count
    return total


def _calls(count: int) -> str:
    return f"{count} failed call{'s' * (count != 1)}"
