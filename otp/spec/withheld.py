"""Finds the children that lack the node's variables only because they have another `user`.

An app that misses a variable often falls back to a default without a word. So each way to start
such a child says so, until the tree states `inherit_env`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from otp.core.errors import Problem
from otp.core.system.safe_paths import ROOT, effective_user
from otp.spec import environment
from otp.spec.tree import ChildSpec, Supervisor, paths


def undecided_children(tree: Supervisor) -> Iterator[str]:
    """Yields the paths of these children, without the id of the root."""
    for path, spec in paths(tree):
        if not isinstance(spec, ChildSpec) or not spec.user:
            continue
        if spec.inherit_env is not None:
            continue
        # Only a node of root can change the user, so `user: root` is never another one.
        with suppress(LookupError):  # the checks report an unknown user
            if environment.find(spec.user).uid not in (ROOT, effective_user()):
                yield path


def withheld_warning(tree: Supervisor, path: str) -> Problem:
    """Returns the warning for one of the `undecided_children`."""
    return Problem(
        "the node's environment variables are withheld, since it has another `user`; put those "
        "that it needs in `env` and set `inherit_env: false`, or pass all with `inherit_env: true`",
        path=f"{tree.id}/{path}",
    )


def withheld_warnings(tree: Supervisor) -> list[Problem]:
    """Returns a warning for each of the `undecided_children`."""
    return [withheld_warning(tree, path) for path in undecided_children(tree)]
