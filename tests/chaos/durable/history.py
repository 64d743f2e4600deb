"""Checks that the answers of all callers fit the final logs of the keys: linearizability."""

from collections import Counter, defaultdict
from typing import NamedTuple


class Call(NamedTuple):
    """A read has no `name`. A transfer has the key `to`. `length` is the answer."""

    key: str
    name: str
    to: str
    began: float
    ended: float
    length: int


def violations(calls, logs):
    """Every call must have been answered, and every transfer must have arrived."""
    expected = Counter((call.key, call.name) for call in calls if call.name)
    expected += Counter((call.to, f"{call.name} received") for call in calls if call.to)
    found = Counter((key, name) for key, log in logs.items() for name in log)
    yield from (f"{name} is lost in {key}" for key, name in expected - found)
    yield from (f"{name} is too often in {key}" for key, name in found - expected)
    by_key = defaultdict(list)
    for call in calls:
        by_key[call.key].append(call)
    for key, own in by_key.items():
        yield from _wrong_answers(own, logs.get(key, []))
        yield from _overtaken_transfers(own, logs)


def _wrong_answers(calls, log):
    began = {call.name: call.began for call in calls}
    for call in calls:
        if call.length > len(log) or (call.name and log[call.length - 1] != call.name):
            yield f"{call} has an answer that does not fit the log"
        elif any(began.get(name, 0.0) > call.ended for name in log[: call.length]):
            yield f"{call} has seen a later change"
        before = (other.length for other in calls if other.ended < call.began)
        if call.length - bool(call.name) < max(before, default=0):
            yield f"{call} has missed an earlier change"


def _overtaken_transfers(calls, logs):
    for to in {call.to for call in calls} - {""}:
        in_order = sorted((call for call in calls if call.to == to), key=lambda call: call.length)
        sent = [f"{call.name} received" for call in in_order]
        if [name for name in logs.get(to, []) if name in sent] != sent:
            yield f"the transfers from {calls[0].key} to {to} are not in order"
