"""Flushes the files and log handlers that a worker inherits from the zygote's imports.

The zygote flushes them before it forks, or each worker would repeat what the imports have written.
A worker flushes them at its exit, but closes none, since other workers still use the same files.
"""

from __future__ import annotations

import gc
import io
import sys
import traceback
import weakref
from typing import Any

from otp.core.system.linux import libc

_handlers: list[weakref.ref[Any]] = []
_files: list[weakref.ref[Any]] = []


def collect() -> None:
    """Finds and flushes the buffers in the zygote, before `gc.freeze` hides them."""
    # Newest first, as in `logging.shutdown`: a handler comes before its target.
    _handlers[:] = reversed(getattr(sys.modules.get("logging"), "_handlerList", []))
    standard = [sys.__stdin__, sys.__stdout__, sys.__stderr__]
    standard += [getattr(stream, "buffer", None) for stream in standard]
    kinds = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
    _files[:] = [
        weakref.ref(value)
        for value in gc.get_objects()
        if issubclass(type(value), kinds) and value not in standard
    ]
    flush_handlers()
    flush_files()


def flush_handlers() -> None:
    """Passes on the records that handlers such as `MemoryHandler` hold."""
    for reference in _handlers:
        handler = reference()
        if handler is not None and getattr(handler, "flushOnClose", True):
            _flush(handler)


def flush_files() -> None:
    """Writes the buffers of the inherited files, and of all streams of C code."""
    for reference in _files:
        if (file := reference()) is not None:
            _flush(file)
    libc.fflush(None)


def _flush(buffer: Any) -> None:
    try:
        buffer.flush()
    except ValueError:
        return  # it is closed
    except Exception as error:  # the disk is full, or it is a class of the user
        traceback.print_exception(error)
