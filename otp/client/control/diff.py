"""Describes the differences between two trees, child by child."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from typing import Any, Literal

import msgspec

from otp.client.control.view import one_line
from otp.core.tree import (
    EnvFile,
    HealthConfig,
    LogFile,
    ProcessLimits,
    UpdateConfig,
    WireChild,
    WireProbe,
    WireSupervisor,
    walk,
)
from otp.spec.diff import (
    Add,
    Adjust,
    AnyChange,
    Path,
    Remove,
    Reorder,
    Replace,
    SupervisorFields,
    Template,
    differing,
    only_replicas_differ,
    spec_at,
)
from otp.spec.groups import as_declared, followers
from otp.spec.replicas import COUNT, expanded

Kind = Literal[
    "add", "remove", "restart", "later", "adjust", "flags", "template", "reorder", "unchanged"
]
_INNER: dict[str, type[ProcessLimits | HealthConfig]] = {
    "limits": ProcessLimits,
    "health": HealthConfig,
}
"""Structs of the wire format whose fields are written directly in a child's YAML."""
VALUE_CHARS_MAX = 40
"""Longer values are cut."""
SAME_CHARS_MAX = 16
"""How much of a long value is shown before the first difference."""
_HIDDEN = ("payload", "modules", "children", "id")
"""Fields that are not written in YAML, or shown elsewhere."""


class DiffLine(msgspec.Struct, frozen=True):
    """The change of one child; `fields` maps each changed field to "old -> new".

    Values of `env` and `args` are never included: they may be secret.
    """

    path: str
    change: Kind
    fields: dict[str, str] = {}


def lines(
    old: WireSupervisor,
    new: WireSupervisor,
    changes: Sequence[AnyChange],
    restarts: Callable[[Replace], bool] = lambda change: True,
    is_running: Callable[[str], bool] = lambda path: True,
) -> list[DiffLine]:
    """The changes in the order in which the node applies them, then the unchanged children."""
    changed = [_line(old, change, restarts) for change in changes]
    changed += _followers(new, changed, is_running)
    seen = {line.path for line in changed}
    whole = tuple(f"{line.path}/" for line in changed if line.change in ("add", "restart", "later"))
    paths = [new.id, *(path for path, _, above in walk(new, f"{new.id}/") if not above.per_key)]
    rest = [path for path in paths if path not in seen and not path.startswith(whole)]
    return changed + [DiffLine(path, "unchanged") for path in rest]


def _followers(
    new: WireSupervisor, changed: Sequence[DiffLine], is_running: Callable[[str], bool]
) -> Iterator[DiffLine]:
    """The children that only restart along with their group."""
    restarting = {line.path.partition("/")[2] for line in changed if line.change == "restart"}
    tree = expanded(new)
    found = followers(as_declared(tree), restarting)
    for address, _, above in walk(tree):
        if address not in found:
            continue
        path = joined(new, address)
        if above.strategy == "simple_one_for_one":  # the user has declared one child, not two
            path = path.rpartition("/")[0]
        if is_running(path):
            yield DiffLine(
                path, "restart", {"update.group": f"follows {joined(new, found[address])}"}
            )


def _line(old: WireSupervisor, change: AnyChange, restarts: Callable[[Replace], bool]) -> DiffLine:
    path = change.supervisor
    match change:
        case Remove(_, id):
            return DiffLine(joined(old, *path, id), "remove")
        case Add(_, _, spec):
            return DiffLine(joined(old, *path, spec.id), "add")
        case Replace(_, spec):
            kind: Kind = "restart" if restarts(change) else "later"
            return _compared(old, (*path, spec.id), kind, spec)
        case Adjust(_, spec):
            return _compared(old, (*path, spec.id), "adjust", spec)
        case SupervisorFields(_, spec):
            return _compared(old, path, "flags", spec)
        case Template(_, spec):
            line = _compared(old, (*path, spec.id), "template", spec)
            if spec_at(old, path).per_key:  # the user has declared one child, not two
                return msgspec.structs.replace(line, path=joined(old, *path))
            return line
        case Reorder(_, ids):
            return DiffLine(joined(old, *path), "reorder", {"order": ", ".join(ids)})


def joined(tree: WireSupervisor, *ids: str) -> str:
    return "/".join((tree.id, *ids))


def _compared(old: WireSupervisor, path: Path, kind: Kind, new: Any) -> DiffLine:
    try:
        before = spec_at(old, path)
    except KeyError:  # a template of another id
        return DiffLine(joined(old, *path), kind)
    names = [name for name in differing(before, new) if name not in _HIDDEN]
    fields: dict[str, str] = {}
    for name in names:
        fields |= _field(name, getattr(before, name), getattr(new, name))
    if "payload" in differing(before, new):
        fields["start or args"] = "changed"
    return DiffLine(joined(old, *path), kind, fields)


def _field(name: str, before: Any, after: Any) -> dict[str, str]:
    """One changed field by its YAML name; a struct in _INNER gives several."""
    if name in _INNER:
        kind = _INNER[name]
        old, new = before or kind(), after or kind()
        return {one: _values(getattr(old, one), getattr(new, one)) for one in differing(old, new)}
    if name == "member":
        return {"replicas": "no longer 0"}
    if name == "env_file":
        old_file, new_file = before or EnvFile("", {}), after or EnvFile("", {})
        if old_file.files != new_file.files:
            paths = (" ".join(one.path for one in each.files) for each in (old_file, new_file))
            return {name: _difference(*paths)}
        return {name: _values(old_file.values, new_file.values)}
    if name == "env" and only_replicas_differ(before, after):
        return {"replicas": f"{before[COUNT]} -> {after[COUNT]}"}
    return {name: _values(before, after)}


def _values(before: Any, after: Any) -> str:
    kind = type(after if before is None else before)
    if kind in (LogFile, UpdateConfig):
        before, after = before or kind(), after or kind()
    if isinstance(before, msgspec.Struct) and type(before) is type(after):
        differences = (
            f"{field} {_difference(getattr(before, field), getattr(after, field))}"
            for field in differing(before, after)
        )
        return ", ".join(differences)
    if isinstance(before, dict) or isinstance(after, dict):
        keys = {key for key in {*before, *after} if before.get(key) != after.get(key)}
        return f"changed: {', '.join(sorted(map(str, keys)))}"
    return _difference(before, after)


def _difference(before: Any, after: Any) -> str:
    """Both values. Long ones are cut so that the first difference is visible."""
    old, new = _text(before), _text(after)
    if old == new:
        return "changed: spaces or control characters"
    same = sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(old, new, strict=False)))
    cut = same - SAME_CHARS_MAX if max(len(old), len(new)) > VALUE_CHARS_MAX else 0
    start = "..." if cut > 0 else ""
    excerpts = (one_line(start + text[max(cut, 0) :], VALUE_CHARS_MAX) for text in (old, new))
    return " -> ".join(excerpts)


def _text(value: Any) -> str:
    if isinstance(value, WireProbe):
        value = f"{value.how} {value.target or shlex.join(value.command)}".strip()
    text = shlex.join(value) if isinstance(value, tuple) else str(value)
    return one_line(text, None) if value not in (None, "", msgspec.UNSET) else "none"


def finished_jobs(
    old: WireSupervisor, changes: Sequence[AnyChange], restarts: Callable[[Replace], bool]
) -> Iterator[str]:
    """A note for each changed job that the reload would run only with `ready: exit`."""
    awaited = HealthConfig(ready=WireProbe("exit"))
    for change in changes:
        if not isinstance(change, Replace) or restarts(change):
            continue
        spec = change.spec
        if not isinstance(spec, WireChild) or spec.kind == "server":  # it cannot have this probe
            continue
        if restarts(Replace(change.supervisor, msgspec.structs.replace(spec, health=awaited))):
            yield (
                f"{joined(old, *change.supervisor, spec.id)} has finished, so a reload does not "
                "run it again; add `ready: exit` to run it whenever it changes"
            )
