"""Lets workers import the modules that their program has imported from outside of `sys.path`.

`celery -A` has the project on the path only while it imports the app, and `pytest
--import-mode=importlib` never has. Adding such a folder to the path would also expose the files
next to these modules, and an optional import that fails in the program would succeed in a worker.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import spec_from_file_location
from types import ModuleType
from typing import Any

import msgspec

from otp.core.imports.python_path import absolute_entries, is_in_site_packages
from otp.core.protocol.frames import Place


def of_program() -> dict[str, Place]:
    """Returns the imported top-level modules that a search of `sys.path` would miss."""
    real = cache(os.path.realpath)
    on_path = set(map(real, absolute_entries(sys.path)))
    places = {}
    for name, place in _imported().items():
        locations = [_location(place.file)] if place.file else place.folders
        parts = map(os.path.split, locations)
        if all(last == name and real(folder) in on_path for folder, last in parts):
            continue
        if _is_sendable(name, place) and _spec(name, place) and not _is_found(name):
            places[name] = place
    return places


def _imported() -> dict[str, Place]:
    modules = {name: _variables(module) for name, module in sys.modules.copy().items()}
    places = {}
    namespaces: dict[str, list[str]] = {}
    for name, variables in modules.items():
        if not isinstance(name, str) or "." in name or name in ("__main__", "__mp_main__"):
            continue
        if file := _file(name, variables):
            places[name] = Place(file)
        elif variables and not variables.get("__file__"):
            namespaces[name] = _folders(variables)
    # A namespace package forgets a folder that has left the path, if it has another one there. And
    # pytest makes up parent packages without any folder. The submodules tell where they were.
    for name, variables in modules.items():
        top, *below = str(name).split(".")
        if top in namespaces and below and (file := _file(name, variables)):
            suffix = os.sep + os.sep.join(below)
            if (location := _location(file)).endswith(suffix):
                namespaces[top].append(location.removesuffix(suffix))
    for name, folders in namespaces.items():
        places[name] = Place(folders=tuple(dict.fromkeys(folders)))
    return places


def _variables(module: object) -> dict[str, Any]:
    """Reads a module without running its code: a lazy one would load at any access."""
    if not issubclass(type(module), ModuleType):
        return {}
    return object.__getattribute__(module, "__dict__")  # type: ignore[no-any-return]


def _file(name: str, variables: Mapping[str, Any]) -> str:
    """Returns the file that was imported under this name, or "" for an alias or a built-in."""
    spec = variables.get("__spec__")
    if isinstance(spec, ModuleSpec) and spec.name == name and spec.has_location:
        return "".join(absolute_entries([spec.origin]))
    return ""


def _location(file: str) -> str:
    """Returns the folder of a package, or the file of a module without its suffix."""
    folder, name = os.path.split(file)
    stem = name.partition(".")[0]
    return folder if stem == "__init__" else os.path.join(folder, stem)


def _is_sendable(name: str, place: Place) -> bool:
    try:
        msgspec.msgpack.encode((name, place))
    except UnicodeError:
        return False
    return True


def _is_found(name: str) -> bool:
    """Whether a worker can find this module without help, as it does an editable install.

    A package of the same name in site-packages does not count: the program runs another file.
    """
    for finder in sys.meta_path:
        origin = None if finder is _finder else _origin(finder, name)
        if origin and (finder is not PathFinder or not is_in_site_packages(origin)):
            return True
    return False


def _origin(finder: Any, name: str) -> str | None:
    try:
        spec = finder.find_spec(name, None)
    except Exception:  # the hook of some library
        return None
    return getattr(spec, "origin", None)


def _folders(variables: dict[str, Any]) -> list[str]:
    try:
        return absolute_entries([*variables.get("__path__", ())])
    except Exception:  # a module may put anything there
        return []


def _spec(name: str, place: Place) -> ModuleSpec | None:
    """Returns None if the module has been deleted."""
    if not place.file:
        folders = [folder for folder in place.folders if os.path.isdir(folder)]
        if not folders:
            return None
        other = PathFinder.find_spec(name)
        if other is not None and other.origin is None:
            folders += other.submodule_search_locations or ()
        namespace = ModuleSpec(name, None, is_package=True)
        namespace.submodule_search_locations = [*dict.fromkeys(folders)]
        return namespace
    above = os.path.dirname(_location(place.file))
    spec = PathFinder.find_spec(name, [above])  # also reads archives
    if spec is not None and spec.origin == place.file:
        return spec
    return spec_from_file_location(name, place.file) if os.path.isfile(place.file) else None


# ---------------------------------------------------------------- in the processes of the node

installed: dict[str, Place] = {}
"""The modules that this process finds outside of its path."""


class _Finder:
    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return _spec(name, installed[name]) if name in installed else None


_finder = _Finder()


def install(places: Mapping[str, Place]) -> None:
    """Makes these modules importable in this process and its forks."""
    installed.update(places)
    if installed and _finder not in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _finder)
