"""Finds supervisors that give up sooner than the tree's author probably expects."""

from __future__ import annotations

from collections.abc import Iterator

from otp.core.errors import Problem
from otp.spec import production
from otp.spec.restart_limit import RestartLimit, keeps_retrying, stated_fields
from otp.spec.tree import ProductionRoot, Spec, Supervisor, give_up_seconds, supervisors


def forgotten_limits(tree: Supervisor) -> Iterator[Problem]:
    """Yields each supervisor that prepares for crash loops, but gives up at the second crash."""
    has_line = isinstance(tree, ProductionRoot)
    for path, spec in supervisors(tree):
        if not _allows_one_restart(spec):
            continue
        wait = give_up_seconds(spec.give_up) or 0.0
        seconds = RestartLimit.of(spec).max_seconds
        if wait > seconds:  # a shorter one is as good as a backoff
            effect = f"keeps a child down for {wait:g} s"
        elif spec.backoff is not None and not wait:
            effect = "stops all its children, despite `backoff`"
        elif has_line and not wait:
            effect = "stops all its children"
        else:
            continue
        cause = f"`max_restarts` is 1, so a second crash within {seconds:g} s"
        yield Problem(f"{cause} {effect}: {_remedy(spec, has_line=has_line)}", path=path)


def _allows_one_restart(spec: Supervisor) -> bool:
    """Whether `give_up` implies OTP's limit. Only a permanent supervisor is meant to stay up."""
    return (
        stated_fields(spec) == ["give_up"]
        and spec.restart == "permanent"
        and any(map(_can_use_up_limit, spec.children))
    )


def _can_use_up_limit(child: Spec) -> bool:
    if child.restart not in ("permanent", "transient"):
        return False
    if isinstance(child, Supervisor):
        return not (keeps_retrying(child) or give_up_seconds(child.give_up))
    if child.schedule:
        return child.restart == "transient"
    return not (child.pool or child.per_key or child.durable)


def unprotected_supervisors(tree: Supervisor) -> Iterator[Problem]:
    """Yields each limited `one_for_one` supervisor with neither field, below one that has any."""
    # With `production: true`, such a supervisor has opted out.
    if not isinstance(tree, ProductionRoot):
        yield from _below(tree, tree.id, "", [])


def _below(parent: Supervisor, path: str, source: str, fields: list[str]) -> Iterator[Problem]:
    """`source` is the nearest supervisor above `parent` that sets any `fields`."""
    if own := _fields_of(parent):
        source = path
        fields = own

    for child in parent.children:
        if not isinstance(child, Supervisor):
            continue
        if child.restart != "permanent":  # a crash loop below it is meant to end for good
            continue
        child_path = f"{path}/{child.id}"
        if fields and _needs(child, fields):
            yield Problem(f"{_effect(source, fields)}: {_remedy(child)}", path=child_path)
        yield from _below(child, child_path, source, fields)


def _fields_of(supervisor: Supervisor) -> list[str]:
    fields = []
    if supervisor.backoff is not None:
        fields.append("backoff")
    if give_up_seconds(supervisor.give_up):
        fields.append("give_up")
    return fields


def _needs(supervisor: Supervisor, fields: list[str]) -> bool:
    if not stated_fields(supervisor):
        return False
    # With another strategy, the children are meant to fail together.
    if supervisor.strategy != "one_for_one" or _fields_of(supervisor):
        return False
    if "give_up" in fields:
        return True
    return any(child.backoff is None for child in supervisor.children)


def _effect(source: str, fields: list[str]) -> str:
    names = " and ".join(f"`{field}`" for field in fields)
    effect = "restarts without a pause"
    if "give_up" in fields:
        effect = "makes it give up and stop its healthy children too"
    return (
        f"this supervisor does not inherit {names} from {source}, so a child that keeps crashing "
        f"{effect}"
    )


def _remedy(spec: Supervisor, *, has_line: bool = False) -> str:
    """Names all fields that the supervisor lacks, with the values of `production: true`."""
    fields = {
        name: value for name, value in production.LIMITS.items() if getattr(spec, name) is None
    }
    if spec.backoff is None:
        fields["backoff"] = production.backoff_text(production.BACKOFF)
    if not (give_up_seconds(spec.give_up) or has_line or production.must_exit(spec)):
        fields["give_up"] = production.GIVE_UP
    listed = ", ".join(f"`{name}: {value}`" for name, value in fields.items())
    if has_line:
        return f"set {listed} here, or remove `give_up`, which turns off the production defaults"
    stated = " and ".join(f"`{name}`" for name in stated_fields(spec))
    return f"set {listed} here, or remove {stated}, so that a failing child is retried with pauses"
