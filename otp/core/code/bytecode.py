"""Compiles saved sources, with a cache that all releases of a node share.

Its key is the hash of the source. `__pycache__` goes by the size and the second of the last change,
which two versions of a file can have in common.
"""

from __future__ import annotations

import _imp
import contextlib
import marshal
import os
import struct
import sys
from importlib.util import MAGIC_NUMBER, cache_from_source
from types import CodeType

from otp.core.code import store

_UNUSABLE = (OSError, EOFError, ValueError, TypeError)


def load(source: bytes, path: str, folder: str, *, use_pycache: bool = False) -> CodeType:
    """Returns the code of a source, through the cache in `folder`. Raises SyntaxError."""
    name = f"{store.digest(source)}.{MAGIC_NUMBER.hex()}-{sys.flags.optimize}{store.BYTECODE}"
    file = os.path.join(folder, name)
    with contextlib.suppress(*_UNUSABLE), store.open_stored(file) as cached:
        return _unmarshal(cached.read(), path)
    if use_pycache:
        with contextlib.suppress(*_UNUSABLE):
            return _unmarshal(_from_pycache(source, path), path)
    code = compile(source, path, "exec", dont_inherit=True)
    with contextlib.suppress(OSError):  # the disk is full, or this worker has another user
        store.write(file, [marshal.dumps(code)])
    return code


def _unmarshal(data: bytes, path: str) -> CodeType:
    code: CodeType = marshal.loads(data)
    # The same source may have been compiled in another folder.
    _imp._fix_co_filename(code, path)  # type: ignore[attr-defined]
    return code


def _from_pycache(source: bytes, path: str) -> bytes:
    """Returns Python's own bytecode, if that was written after the file got this source."""
    with open(cache_from_source(path), "rb") as cached, open(path, "rb") as file:
        is_same = file.read() == source
        status = os.fstat(file.fileno())
        is_newer = os.fstat(cached.fileno()).st_mtime_ns > status.st_ctime_ns
        header = MAGIC_NUMBER + struct.pack("<III", 0, int(status.st_mtime) % 2**32, len(source))
        if not (is_same and is_newer and cached.read(len(header)) == header):
            raise ValueError(f"the bytecode of {path} may be stale")
        return cached.read()
