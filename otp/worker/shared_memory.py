"""Keeps Python's resource tracker from freeing a `SharedMemory` that other processes still use.

The tracker frees every block that its process has opened, even one that it has only attached to
(https://github.com/python/cpython/issues/82300). Workers are replaced while their callers and
siblings keep running, so a block is freed only if its creator had no chance to clean up.
"""

from __future__ import annotations

import contextlib
import os
import sys
from typing import Any

from otp.core.imports import importer
from otp.core.imports.after_import import AfterImport

_TRACKER = "multiprocessing.resource_tracker"
_KIND = "shared_memory"
_RANDOM_NAME_PREFIX = "/psm_"

_creators: dict[str, int] = {}
"""The pid that has created each tracked block. A fork inherits the entries of its parent."""
_finder = AfterImport({_TRACKER}, lambda name, module: _patch(module))


def install() -> None:
    """Patches the tracker's module once it is imported, since most workers never need it."""
    if _TRACKER in sys.modules:
        _patch(sys.modules[_TRACKER])
    elif _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)


def keep_blocks() -> None:
    """At an orderly exit, stops tracking the blocks that this worker has not unlinked."""
    for name, pid in list(_creators.items()):
        if pid == os.getpid():
            with contextlib.suppress(OSError):  # the tracker is gone
                sys.modules[_TRACKER].unregister(name, _KIND)


def _patch(module: Any) -> None:
    tracker = module._resource_tracker

    def register(name: str, rtype: str) -> None:
        if rtype == _KIND:
            # The caller is `SharedMemory.__init__`, which does not pass this argument on.
            if not sys._getframe(1).f_locals.get("create", True):
                return
            # Other imports of the same module, such as the next release's, find it by its name.
            if importer.imports_children and not name.startswith(_RANDOM_NAME_PREFIX):
                return
            _creators[name] = os.getpid()
        tracker.register(name, rtype)

    def unregister(name: str, rtype: str) -> None:
        if rtype == _KIND:
            _creators.pop(name, None)
            tracker.register(name, rtype)  # an unknown name would print a traceback
        tracker.unregister(name, rtype)

    module.register = register
    module.unregister = unregister
