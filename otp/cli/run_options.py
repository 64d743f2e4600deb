"""Resolves the PATHs of `otp run --only`."""

from __future__ import annotations

from collections.abc import Iterable

from otp.cli.command import UsageError
from otp.spec import encode
from otp.spec.paths import (
    DECLARED,
    LITERAL,
    Entry,
    entries_of,
    match_kinds,
    no_child,
    select,
    with_parents,
)
from otp.spec.replicas import expanded
from otp.spec.tree import Supervisor, paths


def only_paths(tree: Supervisor, words: Iterable[str]) -> tuple[str, ...]:
    """Returns the paths for the values of --only, which may be lists. Raises UsageError."""
    entries = [Entry(tree.id, "", (tree.name or "",), "root")]
    entries += (Entry(f"{tree.id}/{path}", path, (spec.name or "",)) for path, spec in paths(tree))
    only: list[str] = []
    for word in words:
        for path in [word] if select(word, entries, DECLARED) else word.split(","):
            found = select(path, entries, DECLARED)
            if not found:
                only += _whole_groups(tree, path)
            elif found[0].kind == "root":
                only += (child.id for child in tree.children if child.autostart)
            else:
                only += (entry.short for entry in found)
                if not match_kinds(path, found[0]) & LITERAL:
                    only += _whole_groups(tree, path)
    return tuple(only)


def _whole_groups(tree: Supervisor, word: str) -> list[str]:
    """Returns the children whose replicas or shards a PATH selects. These only start together."""
    declared = dict(paths(tree))
    entries = entries_of(expanded(encode.tree(tree)))
    selected = {entry.short for entry in select(word, entries, DECLARED)}
    if not selected:
        raise UsageError(no_child(word, entries))
    groups = {
        next(parent for parent in with_parents(path) if parent in declared)
        for path in selected - declared.keys()
    }
    for entry in entries:
        group = entry.short.rpartition("/")[0]
        if group in groups and entry.short not in selected:
            raise UsageError(f"{word!r} is only a part of {group}; use --only {group}")
    return sorted(groups)
