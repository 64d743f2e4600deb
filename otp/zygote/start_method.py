"""Decides whether a worker stays a fork, and explains a start that is slower than that."""

from __future__ import annotations

import sys

from otp.core import pickling
from otp.core.protocol.frames import SlowStart
from otp.core.reports import NOT_PRELOADED
from otp.core.system.linux import is_confined
from otp.core.tree import WireChild
from otp.zygote import variables, worker_setup


def slow_start(child: WireChild) -> SlowStart | None:
    """Returns how and why this fork starts its worker slowly. None if it has all the modules."""
    if reason := _why_new_interpreter(child):
        return SlowStart("interpreter", f"it runs in a new interpreter, because {reason}")
    setup = worker_setup.current
    for name in (*child.modules, *setup.preload, setup.function_module):
        if name and name not in sys.modules and not name.startswith(("otp.", pickling.CLOUD)):
            reason = setup.reasons.get(name, NOT_PRELOADED)
            return SlowStart("import", f"it imports the module {name} itself: {reason}")
    return None


def _why_new_interpreter(child: WireChild) -> str:
    if child.fork is False:
        return "it has `fork: false`"
    if child.limits is not None and is_confined(child):
        return "it has a different `user`"
    if child.inherit_env is False:  # shared modules may have read the node's variables
        return "it has `inherit_env: false`"
    setup = worker_setup.current
    for name in (*child.modules, *setup.preload, setup.function_module):
        if name in setup.patching:  # a fork may have libraries that use the unpatched `ssl`
            return f"{name} applies gevent's patches, which must precede other imports"
    if child.env:
        return variables.why_no_fork(child)
    return ""
