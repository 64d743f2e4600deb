"""The options of a node that only its restart can change."""

from __future__ import annotations

import os
from collections.abc import Callable

import msgspec

from otp.core.requests import Declared
from otp.spec.tree import LogOptions, NodeOptions

_FIXED = (
    "heartbeat",
    "insecure",
    "isolation",
    "merge_memory",
    "message_max",
    "metrics",
    "network_timeout",
    "on_give_up",
    "python",
    "release",
    "setup",
    "tls",
    "web",
)
_FIXED_PATHS = {"tls": ("cert", "key", "ca"), "logs": ("dir",), "metrics": ("textfile",)}


def with_paths(options: NodeOptions, convert: Callable[[str], str]) -> NodeOptions:
    """Returns the options with converted paths. As loaded, they depend on the current folder."""
    changed = {
        one: convert(path) for one in ("python", "release") if (path := getattr(options, one))
    }
    for name, fields in _FIXED_PATHS.items():
        if (option := getattr(options, name)) is not None:
            new = {field: convert(path) for field in fields if (path := getattr(option, field))}
            changed[name] = msgspec.structs.replace(option, **new)
    return msgspec.structs.replace(options, **changed)


def fixed_options(options: NodeOptions) -> dict[str, str]:
    """Returns the options that a reload cannot change, as text, to compare them."""
    fixed = {name: repr(getattr(options, name)) for name in _FIXED}
    return {**fixed, "logs": repr(options.logs or LogOptions())}


def option_notes(declared: Declared, written: NodeOptions | None) -> list[str]:
    """Changes in `node:` of the file; a reload cannot apply them."""
    options = written or NodeOptions()
    runs = {"listen": declared.listen, "peers": declared.peers, "preload": declared.preload}
    wanted = {"listen": options.listen, "peers": options.peers, "preload": tuple(options.preload)}
    changed = [field for field, value in wanted.items() if value and value != runs[field]]
    # Nodes store absolute paths, but older ones store them as given.
    forms = [options, with_paths(options, os.path.abspath), with_paths(options, os.path.realpath)]
    fixed = [fixed_options(form) for form in forms]
    known = [field for field in fixed[0] if field in declared.fixed]  # an older node lacks some
    changed += [name for name in known if all(one[name] != declared.fixed[name] for one in fixed)]
    return [f"node.{field} has changed; restart the node to apply it" for field in changed]
