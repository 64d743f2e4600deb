"""What talking to a running 0.9.0 needs, and nothing else does. Delete it in 0.11.0.

Nodes and commands work with the previous release only. To find the code for it, delete each module
named `previous_release`, and follow the imports that fail. The others are in `otp.client` and
`otp.durable`, whose code this layer cannot import. Readers of stored data do not belong here,
since they stay for ever.

LATE IMPORTS. After an installation in place, a restarted mailroom of 0.9.0 loads the files in
`LOADED_LATE` beside its own modules. So they stay where they are, import only names that 0.9.0 has,
and do not import this module. That also keeps `otp.core.codec` out of `otp.core.encoding`.
"""

from __future__ import annotations

import importlib
import signal
from functools import partial
from typing import Any, Final

import msgspec

VERSION: Final = "0.9.0"

LOADED_LATE: Final = (
    "otp.mailroom.renewal",
    "otp.mailroom.singletons",
    "otp.core.network.node_tls",
    "otp.core.system.key_files",
    "otp.core.system.typed_paths",
)

# ---------------------------------------------------------------- what it reads in messages

UNSTATED_VERSION: Final = VERSION
"""Stands for the version in a HELLO that has none, although earlier releases send none either.
Once 0.9.0 is refused, write "0.9.0 or earlier" in its place."""
NO_VERSION: Final = ""
"""What a node leaves in its marker for the next version, since 0.9.0 would not correct it."""
SUPPORTED: Final = True
"""The value of each field that only tells 0.9.0 that a feature exists. Delete those fields."""
ANY_FILES: Final = 1
"""The `ref` of a mailroom's HELLO to a local client. Without it, 0.9.0 copies shared values."""
NO_MEMBER: Final = ""
"""The `member` of a call to another node. For None, 0.9.0 would give it the rights of a front."""
PROMOTED: Final = ("frequent_restarts",)
"""The kinds of conditions that are only notes for its commands, unless the node lists them."""
EMPTY_DATA_ID: Final = ValueError
"""How its node answers a `SeeData` that only asks. A worker in a new interpreter meets such a node
after an installation in place."""


def kept_status(status: int | None, restart: str, cause: object) -> int | None:
    """Returns a program's wait status for the handover, whose `killed_for` 0.9.0 ignores.

    A transient program that has obeyed a stop for its limit must not seem to have finished.
    """
    is_killed = cause is not None and status is not None
    return int(signal.SIGKILL) if is_killed and restart == "transient" else status


# ---------------------------------------------------------------- the texts of `fixed_options`
# A command compares these texts with those of the node. 0.10.0 writes the same ones, so a release
# that changes a text must put it under a new key.


def cluster_text(cluster: object) -> str:
    """Returns the option `cluster` as JSON, without the unset fields that 0.9.0 leaves out."""
    fields = msgspec.to_builtins(cluster)
    for name in ("discover", "kubernetes"):
        if isinstance(fields, dict) and not fields.get(name):
            fields.pop(name, None)
    return msgspec.json.encode(fields).decode()


def logs_text(logs: object) -> str:
    """Returns the option `logs` without the default of `on_stall`."""
    return repr(logs).replace(", on_stall='wait'", "")


def alerts_text(alerts: dict[str, Any]) -> bytes:
    """Returns the option `alerts` as JSON, in which only a true `frequent_restarts` counts."""
    fields = {name: value for name, value in alerts.items() if value or name != "frequent_restarts"}
    return msgspec.json.encode(fields)


# ---------------------------------------------------------------- pickles

KEEP_COPIES: Final = id
"""Its workers lack `script.keep_copies`, and call this instead, which has no effect."""
BIND_SETTINGS: Final = getattr
"""Its workers lack `bind_settings`, and call this instead, which returns the task's function."""


def call_newer(call: partial[Any]) -> Any:
    """Calls a function that a pickle of 0.9.0 names in an attribute of `call`."""
    module, name, arguments = vars(call)["newer"]
    return getattr(importlib.import_module(module), name)(*arguments)


def reduce_without_new_fields(child: Any) -> tuple[Any, ...]:
    """Pickles a child without its last fields, `inherit_env` and `check`, unless they are set."""
    reduced: Any = msgspec.Struct.__reduce__(child)
    create, arguments = reduced
    names = [*child.__struct_fields__]  # a subclass may add fields after them
    while names[-1] in ("inherit_env", "check"):
        if getattr(child, names[-1]) not in (None, msgspec.UNSET):
            break
        names.pop()
    if create is type(child):
        return create, arguments[: len(names)]

    kind, fields = arguments  # it has keyword-only fields
    return create, (kind, {name: fields[name] for name in names})


def reduce_by_name(supervisor: msgspec.Struct) -> tuple[Any, ...]:
    """Pickles a supervisor for `convert`, which ignores `retries` where that field is unknown."""
    fields = msgspec.structs.asdict(supervisor)
    stated = {name: value for name, value in fields.items() if value is not msgspec.UNSET}
    return msgspec.convert, (stated, type(supervisor))
