"""Checks that a class can read the saved states and calls of a child. It runs no method."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any

import msgspec

from otp.core import codec
from otp.core.imports.importer import is_actor
from otp.core.messages import parse_via
from otp.core.protocol.frames import CALL, MSGPACK
from otp.durable.checks.fingerprint import field_names_of
from otp.durable.classes.nested import Differences
from otp.durable.classes.state import Loaded
from otp.durable.fit_record import RENAME_ADVICE, Baseline, Rename, Scan, describe_rename
from otp.durable.rows import Later, Row, State
from otp.durable.runner import NoLimits, Runner, differences_in
from otp.durable.state.commands import Invoked
from otp.worker.methods import Method, load_call, methods_of

FINDINGS_MAX = 20
"""Different problems, and different notes, in one report. The others are only counted."""

Compare = Callable[[bytes, bool], tuple[set[str], set[str]]]
"""See `Runner.compare`."""


class Finding(msgspec.Struct):
    """An error or warning that applies to `count` states or calls. `key` is an example."""

    text: str
    key: str
    count: int = 1

    def __str__(self) -> str:
        more = f" and {self.count - 1} more" if self.count > 1 else ""
        return f"key {self.key!r}{more}: {self.text}"


class Report(msgspec.Struct):
    """The result of a data check: of all `states` and `calls`, `errors` do not fit the class."""

    states: int = 0
    calls: int = 0
    errors: int = 0
    problems: list[Finding] = []
    notes: list[Finding] = []


class ClassCheck:
    """Collects the `report` about a class for the child at a path.

    `replaced` asks the class that runs now. Idle keys lack every field that was added since their
    last change, and keep every removed one. Only the differences that are new suggest a rename.
    """

    def __init__(self, cls: Any, child: str, replaced: Compare | None = None) -> None:
        self.report = Report()
        self._cls = cls
        self._child = child
        self._runner = Runner(cls, child, NoLimits())
        self._replaced = replaced
        self._earlier: dict[object, tuple[set[str], set[str]]] = {}  # one request for similar rows
        self._unknown: set[str] = set()
        self._missing: set[str] = set()
        self._renamed: tuple[set[str], set[str]] = (set(), set())
        self._errors: list[Finding] = []  # the problems other than renames

    def scan(self) -> Scan:
        """Returns the result in the form that a shard records."""
        fields = field_names_of(self._cls)
        found = Baseline(fields, frozenset(self._unknown), frozenset(self._missing))
        old, new = self._renamed
        rename = Rename(frozenset(old), frozenset(new)) if old else None
        return Scan(found, str(self._errors[0]) if self._errors else "", rename)

    def add(self, child: str, row: Row) -> None:
        """Takes any row of any durable child, and skips those that the class never reads."""
        if isinstance(row, Later):
            self.add_call(child, row)
        elif isinstance(row, State) and child == self._child:
            self.add_state(row)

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
        elif rename := self._rename(found.unknown, found.new, row.fields, is_call=False):
            self._refuse(f"it {rename}; {RENAME_ADVICE}", row.key, is_rename=True)
        elif unknown:
            _count(self.report.notes, f"{unknown} is kept, but no longer used", row.key)

    def add_call(self, sender: str, row: Later) -> None:
        """Takes any call of the child `sender`, and skips those to other receivers."""
        if row.then and sender == self._child and row.then not in methods_of(self._cls):
            problem = f"{self._cls.__name__} has no method {row.then!r} for its `then`"
            self._refuse(_about_call(sender, row, problem), row.key)
        via = parse_via(row.to or f"via:{sender}:{row.key}")
        if via is None or via.group.partition("@")[0] != self._child:
            return
        self.report.calls += 1
        try:
            unknown, missing = self._runner.compare(row.body, is_call=True)
            if rename := self._rename(unknown, missing, row.body, is_call=True):
                method = self._runner.decode(row.body).method
                text = _about_call(sender, row, f"an argument of {method.name} {rename}")
                self._refuse(text, row.key, is_rename=True)
        except ValueError as error:
            self._refuse(_about_call(sender, row, str(error)), row.key)

    def _rename(self, unknown: set[str], missing: set[str], data: bytes, *, is_call: bool) -> str:
        """Describes a renamed field, which would silently get its default, or returns ""."""
        self._unknown |= unknown
        self._missing |= missing
        if unknown and missing and self._replaced is not None:
            kind = (frozenset(unknown), frozenset(missing), is_call)
            if kind not in self._earlier:
                self._earlier[kind] = self._replaced(data, is_call)
            was_unknown, was_missing = self._earlier[kind]
            unknown = unknown - was_unknown
            missing = missing - was_missing
        if not (unknown and missing):
            return ""
        self._renamed[0].update(unknown)
        self._renamed[1].update(missing)
        return describe_rename(unknown, missing)

    def _refuse(self, text: str, key: str, *, is_rename: bool = False) -> None:
        self.report.errors += 1
        _count(self.report.problems, text, key)
        if not is_rename:
            _count(self._errors, text, key)


class ReceiverCheck:
    """Collects the `problems` of saved calls to an ordinary actor or server at a path.

    `cls` is None if no child will take calls there. `types` are the annotations in its payload.
    """

    def __init__(self, cls: Any, path: str, types: dict[str, Any] | None = None) -> None:
        self.problems: list[Finding] = []
        self._cls = cls
        self._path = path
        self._types = types
        self._methods = methods_of(cls, types) if cls is not None and is_actor(cls) else None

    def add_call(self, sender: str, row: Later) -> None:
        try:
            problem = self._problem_of(row.body)
        except Exception as error:  # the classes of the arguments can raise anything
            problem = f"{self._cls.__name__} does not accept it ({error})"
        if problem:
            _count(self.problems, _about_call(f"{sender} to {self._path}", row, problem), row.key)

    @cached_property
    def _decode_request(self) -> codec.Decoder:
        return codec.decoders(self._types or codec.handler_types(self._cls))[CALL]

    def _problem_of(self, body: bytes) -> str:
        if self._cls is None:
            return "no child would receive it"
        if self._methods is None:
            request = self._decode_request(MSGPACK, body)
            subject = "the request"
            found = Differences()
            found.note(subject, request, msgspec.msgpack.decode(body), type(request))
        else:
            method, arguments = load_call(self._methods, MSGPACK, body)
            if not isinstance(method, Method) or method.streams:
                return "its method is a generator, and nothing would read the items"
            subject = f"an argument of {method.name}"
            found = differences_in(Invoked(method, arguments), body)
        if found.unknown and found.new:
            return f"{subject} {describe_rename(found.unknown, found.new)}"
        return ""


def receiver_of(row: Later) -> str:
    """Returns the address of a call without its key and node, or "" for a timer."""
    via = parse_via(row.to)
    return (via.group if via else row.to).partition("@")[0]


def _about_call(route: str, row: Later, problem: str) -> str:
    state = "failed" if row.has_failed else "pending"
    advice = "you have retried or dropped it" if row.has_failed else "it has run"
    return f"a {state} call from {route}: {problem}; keep the old names until {advice}"


def _count(findings: list[Finding], text: str, key: str) -> None:
    for finding in findings:
        if finding.text == text:
            finding.count += 1
            return
    if len(findings) < FINDINGS_MAX:
        findings.append(Finding(text, key))
