"""Finds the folders that the Python workers of a tree import their modules from."""

from __future__ import annotations

import importlib.util
import os
import sys
from collections.abc import Iterator

from otp.core.protocol.release import CodeError
from otp.core.system.typed_paths import absolute
from otp.core.text import format_value, is_import_path
from otp.spec.tree import ChildSpec, Supervisor, inherited, paths


def is_on_path(start: str) -> bool:
    """Whether this process can find the top package of "module:name". Imports nothing."""
    top, dot, _ = start.partition(":")[0].partition(".")
    if top in sys.modules:
        return True
    found = importlib.util.find_spec(top)
    # Python takes any folder for an empty package, also the `shop/` that contains `shop.py`.
    return found is not None and (found.loader is not None or bool(dot))


def worker_folders(tree: Supervisor, release: str = "") -> list[str]:
    """Returns the folders that a valid tree needs after `sys.path`. Raises CodeError.

    The `PYTHONPATH` and `cwd` of a worker only count for a module that is nowhere else.
    """
    folders: dict[str, None] = {}
    for path, top, folder in _own_folders(tree, release):
        folders[folder] = None
        first = next(one for one in folders if _has_module(one, top))
        if not os.path.samefile(first, folder):
            text = (
                f"{path} needs the module {format_value(top)} in {folder}, but {first} has one too"
            )
            raise CodeError(f"{text}: rename one, since all Python workers share their modules")
    return [*folders]


def _own_folders(tree: Supervisor, release: str) -> Iterator[tuple[str, str, str]]:
    for path, spec in paths(inherited(tree)):
        if not isinstance(spec, ChildSpec) or not (spec.cwd or "PYTHONPATH" in spec.env):
            continue
        if not (isinstance(spec.start, str) and is_import_path(spec.start)):
            continue
        top = spec.start.partition(":")[0].partition(".")[0]
        if is_on_path(spec.start) or (release and _has_module(release, top)):
            continue
        entries = [*filter(None, spec.env.get("PYTHONPATH", "").split(os.pathsep)), os.curdir]
        candidates = (absolute(os.path.join(spec.cwd or "", entry)) for entry in entries)
        if folder := next((one for one in candidates if _has_module(one, top)), ""):
            yield path, top, folder


def _has_module(folder: str, name: str) -> bool:
    path = os.path.join(folder, name)
    return os.path.isdir(path) or os.path.isfile(f"{path}.py")
