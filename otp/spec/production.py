"""`production: true`: the defaults that this line of a file's root stands for.

Only a file shows whether a field was written or left out, so `Supervisor` has no such field. The
values are released, like any default. The log folder is chosen later, since it needs the node's
name.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import asdict, replace

from otp.core.tree import Backoff
from otp.spec.tree import LogOptions, NodeOptions, ProductionRoot, Spec, Supervisor, paths

KEY = "production"

LIMITS = {"max_restarts": 5, "max_seconds": "1m"}
"""With `BACKOFF`, five restarts take 15 seconds, so a quick crash loop reaches this limit."""
BACKOFF = Backoff(initial="1s", max="10s")
GIVE_UP = "wait 10s"
LOGS = {"max_bytes": "10M", "on_stall": "drop"}


def with_defaults(tree: Supervisor, written: dict[str, Any]) -> ProductionRoot:
    """Fills in a checked tree. `written` is its YAML as plain data, with the included files."""
    options = tree.node or NodeOptions()
    written_logs = (written.get("node") or {}).get("logs") or {}
    logs = LogOptions(**asdict(options.logs or LogOptions()) | _unwritten(LOGS, written_logs))
    root = replace(_supervisor(tree, written), node=replace(options, logs=logs))
    return ProductionRoot(**asdict(root))


def must_exit(supervisor: Supervisor) -> bool:
    """Whether it, or a child at any depth, is meant to end the node or a supervisor."""
    below = (spec.essential or spec.significant for _, spec in paths(supervisor))
    return supervisor.essential or any(below)


def backoff_text(backoff: Backoff) -> str:
    """Returns the two fields of a checked `backoff` that the line sets, as YAML."""
    return f"{{initial: {backoff.initial:g}s, max: {backoff.max:g}s}}"


def _supervisor(spec: Supervisor, written: dict[str, Any]) -> Supervisor:
    gets_defaults = spec.restart == "permanent" and spec.give_up is None
    fields = asdict(spec)
    fields["children"] = [
        _child(child, its_yaml, gets_defaults=gets_defaults)
        for child, its_yaml in zip(spec.children, written.get("children") or (), strict=True)
    ]
    if gets_defaults:
        fields |= {name: value for name, value in LIMITS.items() if fields[name] is None}
        fields |= _unwritten({"backoff": BACKOFF}, written)
        if isinstance(spec.backoff, Backoff):
            fields["backoff"] = _completed(spec.backoff, written["backoff"])
        fields["give_up"] = "exit" if must_exit(spec) else GIVE_UP
    return Supervisor(**fields)


def _child(spec: Spec, written: dict[str, Any], *, gets_defaults: bool) -> Spec:
    if isinstance(spec, Supervisor):
        return _supervisor(spec, written)
    if gets_defaults and isinstance(spec.backoff, Backoff):
        return replace(spec, backoff=_completed(spec.backoff, written["backoff"]))
    return spec


def _completed(backoff: Backoff, written: dict[str, Any]) -> Backoff:
    """Fills in a partly written `backoff`, so that `initial` does not exceed `max`."""
    if "initial" not in written:
        backoff = replace(backoff, initial=min(BACKOFF.initial, backoff.max))
    if "max" not in written:
        backoff = replace(backoff, max=max(BACKOFF.max, backoff.initial))
    return backoff


def _unwritten(defaults: dict[str, Any], written: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in defaults.items() if name not in written}
