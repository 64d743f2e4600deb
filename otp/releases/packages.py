"""Reads what is installed in an environment, without running its interpreter."""

from __future__ import annotations

import ast
import contextlib
import os
import re
import sys
from collections.abc import Iterable

import msgspec

from otp.core.protocol.release import Code, is_within
from otp.releases.store import digest

_VERSION = f"python{sys.version_info.major}.{sys.version_info.minor}"
_STANDARD = os.path.dirname(os.__file__)
_SETUPTOOLS_MAPPING = re.compile(r"^MAPPING\b[^=\n]*= *(\{.*\})$", re.MULTILINE)
_EDITABLES_MAPPING = re.compile(r"\.map_module(\(.*\))$", re.MULTILINE)
_INSTALLER_FILE = re.compile(r"\.dist-info/(?!METADATA,|entry_points\.txt,)|\.pyc,")
_SOURCE = re.compile(r"[a-zA-Z].*\.py,")  # not scripts or editable finders, which name a folder
_IS_EDITABLE = re.compile(r'"editable"\s*:\s*true')
_VENV_VERSION = re.compile(r"^version(?:_info)? *= *([\d.]*\d)", re.MULTILINE)


class Installed(msgspec.Struct):
    """The packages of an environment.

    `versions` changes with each installation. Editable installs either add `folders` to the path,
    or have `mapped` the name of a module to its location, which has no suffix.
    """

    versions: list[str] = []
    by_name: dict[str, str] = {}
    """The version of each package, except for editable installs, whose sources are saved."""
    contents: set[str] = set()
    """Versions, and the hashes of local packages' sources. Nothing here depends on the folder, so
    two environments can be compared."""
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


def interpreter_version(python: str) -> str:
    """Returns a text that changes if the interpreter is replaced, even by a patch version."""
    parts = [os.path.realpath(python)]
    with contextlib.suppress(OSError, ValueError):
        parts.append(str(os.path.getsize(python)))
        environment = os.path.dirname(os.path.dirname(python))
        parts += _VENV_VERSION.findall(_text(f"{environment}/pyvenv.cfg"))
    return repr(parts)


def installed_for(code: Code) -> Installed:
    """Reads the packages that a process of this release would find now."""
    return read_installed([site_of(code.python)] if code.python else filter(is_library, code.path))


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
        package = os.path.splitext(name)[0].partition("-")[0].lower()
        is_first = package not in found.by_name  # it hides those later in the path
        found.by_name.setdefault(package, name)
        found.versions.append(name)
        found.contents.add(name)
        if os.path.exists(f"{path}/direct_url.json"):
            # A package from a folder or a repository often changes without a new version.
            record = _text(f"{path}/RECORD").splitlines()
            found.versions.append(_hash_of_files(record))
            found.contents.update(filter(_SOURCE.match, record))
            if is_first and _IS_EDITABLE.search(_text(f"{path}/direct_url.json")):
                del found.by_name[package]
            elif is_first:
                found.by_name[package] += found.versions[-1]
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


def _hash_of_files(lines: Iterable[str]) -> str:
    """Leaves out the installer's own files: uv writes a timestamp into one of them."""
    return digest(repr(sorted(line for line in lines if not _INSTALLER_FILE.search(line))).encode())


def _text(path: str) -> str:
    with open(path, encoding="utf-8") as file:
        return file.read()
