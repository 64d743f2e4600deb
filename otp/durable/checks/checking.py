"""Tries a class against the states of a child, and the calls to it. It runs no method."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from otp.core.messages import parse_via
from otp.durable.backup import live
from otp.durable.classes.nested import Differences
from otp.durable.classes.state import Loaded
from otp.durable.commands import Invoked
from otp.durable.rows import Later, State, split_map
from otp.durable.runner import NoLimits, Runner

FINDINGS_MAX = 20
"""Different problems, and different notes, in one report. The others are only counted."""


class Finding(msgspec.Struct):
    """One text that applies to `count` states or calls. `key` is an example."""

    text: str
    key: str
    count: int = 1

    def __str__(self) -> str:
        more = f" and {self.count - 1} more" if self.count > 1 else ""
        return f"key {self.key!r}{more}: {self.text}"


class Report(msgspec.Struct):
    """Of all `states` and `calls`, `errors` do not fit the class."""

    states: int = 0
    calls: int = 0
    errors: int = 0
    problems: list[Finding] = []
    notes: list[Finding] = []


class ClassCheck:
    """Collects the `report` about a class for the child at a path."""

    def __init__(self, cls: Any, child: str) -> None:
        self.report = Report()
        self._cls = cls
        self._child = child
        self._runner = Runner(cls, child, NoLimits())

    def add_state(self, row: State) -> None:
        self.report.states += 1
        try:
            loaded = Loaded(self._cls, row.fields)
            loaded.changed_state()  # the first call has to be able to save an upgrade
        except (TypeError, ValueError) as error:
            self._refuse(str(error), row.key)
            return
        found = loaded.differences()
        unknown = ", ".join(sorted(found.unknown))
        if found.misread:
            text = f"{min(found.misread)} was saved as text, but would be read as bytes"
            self._refuse(f"{text}; convert it with `version` and `upgrade`", row.key)
        elif unknown and found.new:
            advice = "move or delete the old value with `version` and `upgrade`"
            self._refuse(f"it {_rename(found)}; {advice}", row.key)
        elif unknown:
            _count(self.report.notes, f"{unknown} is kept, but no longer used", row.key)

    def add_call(self, sender: str, row: Later) -> None:
        """Takes any call of the child `sender`, and skips those to other receivers."""
        via = parse_via(row.to or f"via:{sender}:{row.key}")
        if via is None or via.group.partition("@")[0] != self._child:
            return
        self.report.calls += 1
        try:
            _check_arguments(self._runner.decode(row.body), row.body)
        except ValueError as error:
            state = "failed" if row.has_failed else "pending"
            advice = "you have retried or dropped it" if row.has_failed else "it has run"
            text = f"a {state} call from {sender}: {error}; keep the old names until {advice}"
            self._refuse(text, row.key)

    def _refuse(self, text: str, key: str) -> None:
        self.report.errors += 1
        _count(self.report.problems, text, key)


def _check_arguments(call: Invoked, body: bytes) -> None:
    """Raises ValueError if a renamed field inside an argument would silently get its default."""
    found = Differences()
    for name, raw in split_map(body).items():
        if name in call.arguments and (hint := call.method.argument_types.get(name)) is not None:
            found.note(name, call.arguments[name], msgspec.msgpack.decode(raw), hint)
    if found.unknown and found.new:
        raise ValueError(f"an argument of {call.method.name} {_rename(found)}")


def _rename(found: Differences) -> str:
    unknown, new = (", ".join(sorted(names)) for names in (found.unknown, found.new))
    return f"has {unknown}, but lacks {new}, which looks like a rename"


def _count(findings: list[Finding], text: str, key: str) -> None:
    for finding in findings:
        if finding.text == text:
            finding.count += 1
            return
    if len(findings) < FINDINGS_MAX:
        findings.append(Finding(text, key))


def check_running(cls: Any, child: str, others: Iterable[str], call: live.Call) -> Report:
    """Reads the rows of a child, and the calls of the other durable children. Raises OtpError."""
    senders = dict.fromkeys((child, *others))

    def attempt() -> Report:
        check = ClassCheck(cls, child)
        for sender in senders:
            for row in live.current_rows(call, sender, only_calls=sender != child):
                if isinstance(row, State):
                    check.add_state(row)
                elif isinstance(row, Later):
                    check.add_call(sender, row)
        return check.report

    return live.with_attempts(attempt)
