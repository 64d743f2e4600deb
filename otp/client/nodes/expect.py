"""Waits for reports of a node, without missing early ones and without `sleep`.

    with node.expect(otp.ChildStarted, "counter") as started:
        node.kill("counter")
    print(started.report.pid)

Reports count from the start of the block. Its end waits for the missing ones, up to a timeout.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Self, TypeAlias

from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import Disconnected, Unexpected
from otp.core.reports import Report
from otp.core.requests import Subscribe

Wanted: TypeAlias = "type[Report] | tuple[type[Report], str | None]"
"""A type of report, or a pair of a type and the path of one child."""

EXPECT_SECONDS = 15.0
"""Default timeout of `expect`."""


class Expected[T: Report]:
    """Waits for reports, at the end of its `with` block. See `Node.expect`.

    Afterwards, `reports` has the expected reports in the order in which they were named, and
    `report` the first. A TimeoutError lists all reports that arrived instead.
    """

    def __init__(
        self,
        control: ControlConnection,
        wanted: Sequence[Wanted],
        *,
        never: Sequence[Wanted] = (),
        timeout: float = EXPECT_SECONDS,
    ) -> None:
        self._control, self._timeout = control, timeout
        self._wanted, self._never = [_pair(w) for w in wanted], [_pair(n) for n in never]
        self._matched: dict[int, Report] = {}
        self._seen: list[Report] = []

    @property
    def report(self) -> T:
        """The first expected report."""
        return self.reports[0]

    @property
    def reports(self) -> list[T]:
        """All expected reports."""
        return [self._matched[index] for index in sorted(self._matched)]  # type: ignore[misc]

    def __enter__(self) -> Self:
        self.begin()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None:
                self.wait()
        finally:
            self.close()

    def begin(self) -> None:
        """Starts receiving reports."""
        self._control.ask_first(Subscribe())

    def wait(self) -> None:
        """Waits for the missing reports. Raises TimeoutError, Unexpected."""
        if not self.wait_until(time.monotonic() + self._timeout):
            raise self.timed_out()

    def wait_until(self, deadline: float) -> bool:
        """Waits until the deadline (monotonic). Returns True if all reports arrived."""
        while len(self._matched) < len(self._wanted):
            if not self._receive(deadline):
                return False
        return True

    def _receive(self, deadline: float) -> bool:
        """Compares the next report with the expected ones. Returns False at the deadline.

        Raises Unexpected for a report in `never`.
        """
        try:
            report = self._control.report(deadline)
        except EOFError as error:
            what = f"waiting for {self._missing() or 'reports'} (seen: {self._seen})"
            raise Disconnected(what=what, to="node") from error
        if report is None:
            return False
        self._seen.append(report)
        for kind, path in self._never:
            if _matches(report, kind, path):
                raise Unexpected(what=_description(kind, path), seen=report)
        for index, (kind, path) in enumerate(self._wanted):
            if index not in self._matched and _matches(report, kind, path):
                self._matched[index] = report
                break
        return True

    def _missing(self) -> str:
        missing = [_description(*w) for i, w in enumerate(self._wanted) if i not in self._matched]
        return ", ".join(missing)

    def timed_out(self) -> TimeoutError:
        """Returns the error for missing reports."""
        text = f"no {self._missing()} within {self._timeout:g} s"
        return TimeoutError(f"{text}; seen: {self._seen}")

    def close(self) -> None:
        """Closes the connection."""
        self._control.close()


class ExpectedNone(Expected[Report]):
    """Raises Unexpected if certain reports arrive during its `with` block.

    See `Node.expect_none`.
    """

    def __init__(
        self, control: ControlConnection, never: Sequence[Wanted], *, within: float = 0.0
    ) -> None:
        super().__init__(control, (), never=never, timeout=within)

    def wait(self) -> None:
        """Checks the reports so far, and those of the next `within` seconds."""
        deadline = time.monotonic() + self._timeout
        while self._receive(deadline):
            pass
        self._control.ask(Subscribe())  # its reply comes after all earlier reports
        while self._receive(time.monotonic()):
            pass


def _pair(wanted: Wanted) -> tuple[type[Report], str | None]:
    return wanted if isinstance(wanted, tuple) else (wanted, None)


def _matches(report: Report, kind: type[Report], path: str | None) -> bool:
    """A child is named as in `kill` and `ref`, or with the root's id, as in its reports."""
    return isinstance(report, kind) and path in (None, report.path, report.path.partition("/")[2])


def _description(kind: type[Report], path: str | None) -> str:
    return f"{kind.__name__} of {path}" if path else kind.__name__
