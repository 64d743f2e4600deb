"""Resolves PATHs for logs and reports, which also cover past and future processes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from otp.client.control.selection import find
from otp.core.errors import OtpError
from otp.core.messages import parse_via
from otp.core.requests import ProcessInfo
from otp.spec.paths import HISTORY, Entry, MatchKind, match_kinds, suggestion, with_parents
from otp.telemetry.log_format import short_path


class PathFilter:
    """Accepts the paths at or below those that PATHs select, or all paths if there is no PATH."""

    def __init__(
        self,
        words: Sequence[str],
        known: Iterable[str],
        rows: Callable[[], Sequence[ProcessInfo]],
        missing: str,
        short: Callable[[str], str] = short_path,
    ) -> None:
        """Raises OtpError, starting with `missing`, for a PATH that selects nothing `known`.

        `rows` is only called to look up a name, so that paths work while the node hangs.
        """
        self._short = short
        self._rules: list[tuple[str, set[MatchKind]]] = []
        entries = [entry for path in dict.fromkeys(known) for entry in self._entries(path)]
        for word in words:
            if via := parse_via(word):  # the path of its process has served other keys before
                raise OtpError(f"logs and events are not kept by key; use {via.group!r}")
            if not (rule := _by_path(word, entries) or _by_name(word, entries, rows())):
                guess = suggestion(word, entries)
                raise OtpError(f"{missing} {word!r}{guess} (`otp ps` lists all processes)")
            self._rules.append(rule)

    def __call__(self, path: str) -> bool:
        return not self._rules or any(
            match_kinds(word, entry) & group
            for entry in self._entries(path)
            for word, group in self._rules
        )

    def _entries(self, path: str) -> list[Entry]:
        is_internal = "/" in path and short_path(path) == path
        return [
            Entry(ancestor, self._short(ancestor), (), "internal" if is_internal else "child")
            if "/" in ancestor
            else Entry(ancestor, "", (), "internal" if is_internal else "root")
            for ancestor in with_parents(path)
        ]


def _by_path(word: str, entries: Sequence[Entry]) -> tuple[str, set[MatchKind]] | None:
    found = {form for entry in entries for form in match_kinds(word, entry)}
    return next(((word, group) for group in HISTORY if group & found), None)


def _by_name(
    word: str, entries: Sequence[Entry], rows: Sequence[ProcessInfo]
) -> tuple[str, set[MatchKind]] | None:
    if word and rows:
        with suppress(OtpError):
            path = find(rows, word).row.path
            if any(entry.path == path for entry in entries):
                return path, {"root", "full"}
    return None
