"""Reads what is installed in an environment, without running its interpreter."""

from __future__ import annotations

import ast
import contextlib
import os
import re
import sys
from collections.abc import Iterable

import msgspec

from otp.core.release import is_within

_VERSION = f"python{sys.version_info.major}.{sys.version_info.minor}"
_STANDARD = os.path.dirname(os.__file__)
_SETUPTOOLS_MAPPING = re.compile(r"^MAPPING\b[^=\n]*= *(\{.*\})$", re.MULTILINE)
_EDITABLES_MAPPING = re.compile(r"\.map_module(\(.*\))$", re.MULTILINE)


class Installed(msgspec.Struct):
    """The packages of an environment.

    `versions` changes with each installation. Editable installs either add `folders` to the path,
    or have `mapped` the name of a module to its location, which has no suffix.
    """

    versions: list[str] = []
    folders: list[str] = []
    mapped: dict[str, str] = {}


def is_library(entry: str) -> bool:
    """Whether an entry of the path has the standard library or installed packages."""
    return (
        is_within(entry, _STANDARD)
        or os.path.basename(entry) in ("lib-dynload", f"{_VERSION.replace('.', '')}.zip")
        or not {"site-packages", "dist-packages"}.isdisjoint(entry.split(os.sep))
    )


def site_of(python: str) -> str:
    """Returns the folder with the packages of a virtual or conda environment."""
    return os.path.join(os.path.dirname(os.path.dirname(python)), "lib", _VERSION, "site-packages")


def read_installed(sites: Iterable[str]) -> Installed:
    """Reads folders of packages. Whatever is missing or unreadable counts as not installed."""
    found = Installed()
    for site in sites:
        with contextlib.suppress(OSError):
            for name in sorted(os.listdir(site)):
                with contextlib.suppress(OSError, ValueError, SyntaxError):
                    _add(found, site, name)
    return found


def _add(found: Installed, site: str, name: str) -> None:
    path = os.path.join(site, name)
    if name.endswith((".dist-info", ".egg-info")):
        found.versions.append(name)
        if os.path.exists(f"{path}/direct_url.json"):
            # A package from a folder or a repository often changes without a new version.
            found.versions.append(_text(f"{path}/RECORD"))
    elif name.endswith(".pth"):
        for line in _text(path).splitlines():
            if line.strip() and not line.startswith(("#", "import ", "import\t")):
                found.folders.append(os.path.normpath(os.path.join(site, line.rstrip())))
    elif name.startswith(("__editable__", "_editable_impl_")) and name.endswith(".py"):
        text = _text(path)
        for mapping in _SETUPTOOLS_MAPPING.findall(text):
            found.mapped.update(ast.literal_eval(mapping))
        for module, file in map(ast.literal_eval, _EDITABLES_MAPPING.findall(text)):
            found.mapped[module] = file.removesuffix(".py").removesuffix("/__init__")


def _text(path: str) -> str:
    with open(path, encoding="utf-8") as file:
        return file.read()
