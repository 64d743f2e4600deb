"""Resolves the names of children in `otp run --only` and `otp exec`."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from otp.cli.command import UsageError
from otp.core.text import did_you_mean
from otp.spec.tree import Supervisor, paths


def only_paths(tree: Supervisor, words: Iterable[str]) -> tuple[str, ...]:
    """Returns the paths for the values of --only, which may be lists. Raises UsageError."""
    specs = dict(paths(tree))
    known = {spec.name: path for path, spec in specs.items() if spec.name}
    known |= {f"{tree.id}/{path}": path for path in specs} | {path: path for path in specs}
    names = (name for word in words for name in ([word] if word in known else word.split(",")))
    return tuple(known[child_name(name, known)] for name in names)


def child_name(path: str, known: Collection[str]) -> str:
    """Returns the one of the `known` names that a person has typed. Raises UsageError."""
    wanted = path.strip("/")
    if wanted in known:
        return wanted
    nested = min((name for name in known if name.endswith(f"/{wanted}")), key=len, default="")
    guess = f"; did you mean {nested!r}?" if nested else did_you_mean(wanted, known)
    raise UsageError(f"the tree has no child {path!r}{guess}")
