"""The options of a node that only `otp upgrade` or a restart can change."""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable, Collection

import msgspec

from otp.client.projects.origin import Origin
from otp.core import previous_release
from otp.core.requests import Declared
from otp.core.system.typed_paths import absolute
from otp.spec.next_release import redirected
from otp.spec.tree import ClusterOptions, LogOptions, NodeOptions

_FIXED = (
    "heartbeat",
    "insecure",
    "isolation",
    "merge_memory",
    "message_max",
    "metrics",
    "network_timeout",
    "on_give_up",
    "setup",
    "tls",
    "web",
)
_FIXED_PATHS = {
    "tls": ("cert", "key", "ca"),
    "logs": ("dir",),
    "alerts": ("ping_file",),
    "metrics": ("textfile",),
    "cluster": ("records_file",),
    "etcd": ("cert", "key", "ca"),
}
_NO_CLUSTER = "null"
_NO_ALERTS = "None"


def with_paths[S: msgspec.Struct](options: S, convert: Callable[[str], str]) -> S:
    """Returns the options with converted paths. As loaded, they depend on the current folder."""
    changed = {}
    for name, fields in _FIXED_PATHS.items():
        if (option := getattr(options, name, None)) is not None:
            new = {field: convert(path) for field in fields if (path := getattr(option, field))}
            changed[name] = msgspec.structs.replace(with_paths(option, convert), **new)
    return msgspec.structs.replace(options, **changed)


def fixed_options(options: NodeOptions) -> dict[str, str]:
    """Returns the options that a reload cannot change, as text, to compare them."""
    fixed = {name: repr(getattr(options, name)) for name in _FIXED}
    fixed["cluster"] = previous_release.cluster_text(options.cluster)
    fixed["logs"] = previous_release.logs_text(options.logs or LogOptions())
    fixed["alerts"] = _NO_ALERTS
    if options.alerts is not None:  # only a checksum, since it has secrets
        alerts = msgspec.json.decode(msgspec.json.encode(options.alerts))
        fixed["alerts.frequent_restarts"] = str(alerts.get("frequent_restarts") is not False)
        fixed["alerts"] = str(zlib.crc32(previous_release.alerts_text(alerts)))
    return fixed


def cluster_of(declared: Declared) -> ClusterOptions | None:
    """Returns the `cluster` that a node was started with."""
    fields = msgspec.json.decode(declared.fixed.get("cluster", _NO_CLUSTER))
    return None if fields is None else ClusterOptions(**fields)


def option_notes(
    declared: Declared, written: NodeOptions | None, *, applied: Collection[str] = ()
) -> list[str]:
    """Returns a note for each option under `node:` that differs between the file and the node.

    The caller names in `applied` the options that it has changed itself, which need no note.
    """
    options = written or NodeOptions()
    changed = [field for field in changed_options(declared, options) if field not in applied]
    if not changed:
        return []
    from otp.client.starting.upgradable import way_to_apply  # only here: `otp.start` never needs it

    how = way_to_apply(declared, options, changed)
    return [f"node.{field} has changed; {how} to apply it" for field in changed]


def changed_options(declared: Declared, options: NodeOptions) -> list[str]:
    """Returns the fields of `node:` in which these options differ from the running node."""
    runs = {"listen": declared.listen, "peers": declared.peers, "preload": declared.preload}
    wanted = {"listen": options.listen, "peers": options.peers, "preload": tuple(options.preload)}
    changed = [field for field, value in wanted.items() if value and value != runs[field]]
    # A path may lead to the same place through a link.
    variants = [
        with_paths(options, os.path.abspath),
        with_paths(options, os.path.realpath),
    ]
    fixed = [fixed_options(variant) for variant in variants]
    running = {"cluster": _NO_CLUSTER, "alerts": _NO_ALERTS, **declared.fixed}
    known = [field for field in fixed[0] if field in running]  # it depends on the options
    changed += [name for name in known if all(one[name] != running[name] for one in fixed)]
    return changed + _changed_places(Origin.of(declared.fixed), options)


def _changed_places(origin: Origin | None, options: NodeOptions) -> list[str]:
    """Returns which of `release` and `python` lead to another place than those of the node."""

    def real(path: str | None) -> str:
        return os.path.realpath(redirected(absolute(path))) if path else ""

    release, python = (origin.release, origin.python) if origin else ("", "")
    # The interpreters of all virtual environments are links to the same file, so only their folders
    # tell them apart.
    pairs = {
        "release": (release, options.release),
        "python": (os.path.dirname(python), os.path.dirname(options.python or "")),
    }
    # A program may have passed these options to `otp.start`, and not in the tree. So a missing
    # option is a change only for a node of `otp run`, which has a `source`.
    is_complete = bool(origin and origin.source)
    return [
        name
        for name, (old, new) in pairs.items()
        if (new or is_complete) and real(old) != real(new)
    ]
