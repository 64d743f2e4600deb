"""Selects children by a command's PATH argument. See "Which children" in docs/otp/commands.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Literal, TypeAlias

import msgspec

from otp.core.text import did_you_mean
from otp.core.tree import WireSupervisor, walk

MatchKind: TypeAlias = Literal[
    "root", "full", "short", "name", "bare_name", "root_glob", "full_glob", "short_glob"
]
"""A way to refer to an entry. A short path omits the root, and a pid counts as a name.

A bare name is one that was typed without slashes around it.
"""
Precedence: TypeAlias = tuple[set[MatchKind], ...]
"""Groups of match kinds. The first group that matches anything decides."""

LITERAL: set[MatchKind] = {"root", "full", "short", "name"}
GLOB: set[MatchKind] = {"full_glob", "short_glob"}

# Precedence only matters for an ambiguous PATH, such as one child's id that is another's name.
# Commands were released with different orders, and a script must keep acting on the same child.
ONE_PROCESS: Precedence = (LITERAL, GLOB)
PROCESSES: Precedence = (GLOB, LITERAL)
DECLARED: Precedence = ({"short"}, {"full"}, {"name"}, {"root"}, GLOB)
SCALE: Precedence = ({"full"}, *DECLARED)
HISTORY: Precedence = ({"root", "full", "short"}, GLOB)  # then the node is asked for names
# Elsewhere no pattern matches the root, or `otp stop 's*'` could stop the whole tree `shop`.
BENCH: Precedence = (
    {"short", "short_glob", "bare_name"},
    {"root", "root_glob", "full", "full_glob"},
    {"name"},
)

MATCHES_SHOWN = 3
"""An error lists at most this many of the paths that a pattern matches."""


class Entry(msgspec.Struct, frozen=True):
    """Something that a PATH can select. The node's own processes are "internal"."""

    path: str
    short: str = ""
    names: tuple[str, ...] = ()
    kind: Literal["root", "child", "internal"] = "child"


def is_pattern(word: str) -> bool:
    """Returns whether a PATH contains a wildcard."""
    return "*" in word or "?" in word or "[" in word


def match_kinds(word: str, entry: Entry) -> set[MatchKind]:
    """Returns all the ways in which a PATH refers to an entry."""
    wanted = word.strip("/")
    is_root = entry.kind == "root"
    if not wanted:
        return {"root"} if word and is_root else set()
    found: set[MatchKind] = set()
    if wanted == entry.path:
        found.add("root" if is_root else "full")
    if wanted == entry.short:
        found.add("short")
    if word in entry.names and not is_root:
        found.add("bare_name")
    if wanted in entry.names:
        found.add("name")
    if is_pattern(wanted) and entry.kind != "internal":
        if _fits(entry.path, wanted):
            found.add("root_glob" if is_root else "full_glob")
        if entry.short and _fits(entry.short, wanted):
            found.add("short_glob")
    return found


def _fits(path: str, pattern: str) -> bool:
    """Compares part by part, so that a wildcard never crosses a slash."""
    parts = path.split("/")
    wanted = pattern.split("/")
    return len(parts) == len(wanted) and all(map(fnmatchcase, parts, wanted, strict=False))


def select(word: str, entries: Iterable[Entry], precedence: Precedence) -> list[Entry]:
    """Returns the entries that a PATH selects, in the given order."""
    matches = [(entry, found) for entry in entries if (found := match_kinds(word, entry))]
    for group in precedence:
        if selected := [entry for entry, found in matches if found & group]:
            return selected
    return []


def select_one(word: str, entries: Iterable[Entry], precedence: Precedence) -> Entry | None:
    """Returns the entry that a PATH selects. Raises LookupError if a pattern matches several."""
    found = select(word, entries, precedence)
    if len(found) > 1 and not match_kinds(word, found[0]) & LITERAL:
        names = ", ".join(entry.short for entry in found[:MATCHES_SHOWN])
        more = ", ..." if len(found) > MATCHES_SHOWN else ""
        raise LookupError(f"{word!r} matches {len(found)} children ({names}{more}); specify one")
    return found[0] if found else None


def suggestion(word: str, entries: Iterable[Entry]) -> str:
    """Returns "; did you mean ...?" for a PATH that selects nothing, or an empty string."""
    wanted = word.strip("/")
    known = [name for one in entries for name in (one.path, one.short, *one.names) if name]
    nested = min((name for name in known if name.endswith(f"/{wanted}")), key=len, default="")
    return f"; did you mean {nested!r}?" if nested else did_you_mean(wanted, known)


def no_child(word: str, entries: Sequence[Entry]) -> str:
    """Returns the error message for a PATH that a declared tree does not have."""
    return f"the tree has no child {word!r}{suggestion(word, entries)}"


def entries_of(tree: WireSupervisor) -> list[Entry]:
    """Returns the root of a tree and everything below it, in start order."""
    below = (Entry(f"{tree.id}/{path}", path, (spec.name,)) for path, spec, _ in walk(tree))
    return [Entry(tree.id, "", (tree.name,), "root"), *below]


def with_parents(path: str) -> Iterator[str]:
    """Yields a path, then the path of each supervisor above it."""
    while path:
        yield path
        path = path.rpartition("/")[0]
