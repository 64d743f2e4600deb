"""Chooses the PYTHONPATH with which a new interpreter finds otp and its libraries as this one does.

Python searches PYTHONPATH before the standard library. So a folder of libraries may only follow the
standard library's folders there, or an old backport such as `enum34` would replace its modules.
"""

from __future__ import annotations

import os
import site
import sys
from collections.abc import Sequence

_OTP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
_HOME = os.path.dirname(_OTP)
LIBRARIES = frozenset(
    [
        "cloudpickle",
        "cronsim",
        "lmdb",
        "msgspec",
        "psutil",
        "pyee",
        "threadpoolctl",
        "typing_extensions",
        "tzdata",
        "yaml",
    ]
)
"""Identifies a folder of libraries from which a packer has removed the metadata."""


def for_node(given: Sequence[str]) -> list[str]:
    """Returns the entries of PYTHONPATH for a process of a node. `given` are those of the user.

    The folders of the project are left out: workers get them later, from their release.
    """
    path = absolute_entries(sys.path)
    standard = [entry for entry in path if _is_standard(entry)]
    libraries = [entry for entry in path if entry not in standard and _has_libraries(entry)]
    first = []
    if not (_has_libraries(_HOME) or _modules_in(_HOME) & sys.stdlib_module_names):
        first = [_HOME]  # a checkout, which hides nothing
    elif _has_another_otp(given):
        first = [*standard, _HOME]
    elif _HOME not in libraries:
        libraries.append(_HOME)
    # The user's site-packages do not count, since the node may get another HOME.
    found_anyway = {*site.getsitepackages(), *given}
    last = [] if found_anyway.issuperset(libraries) else [*standard, *libraries]
    return [*dict.fromkeys((*first, *given, *last))]


def absolute_entries(path: Sequence[object]) -> list[str]:
    """Returns the entries of a search path that imports use, as absolute paths."""
    entries = []
    for entry in path:
        try:
            entries += [os.path.abspath(entry)] if isinstance(entry, str) else []
        except FileNotFoundError:  # the current folder was deleted
            continue
    return entries


def is_in_site_packages(path: str) -> bool:
    """Whether a path is, or lies below, a folder in which an environment has its packages."""
    return not {"site-packages", "dist-packages"}.isdisjoint(path.split(os.sep))


def _is_standard(entry: str) -> bool:
    archive = f"python{sys.version_info.major}{sys.version_info.minor}.zip"
    is_main = entry == os.path.dirname(getattr(os, "__file__", ""))
    return is_main or os.path.basename(entry) in ("lib-dynload", archive)


def _has_libraries(entry: str) -> bool:
    if is_in_site_packages(entry):
        return True
    try:
        names = os.listdir(entry)
    except OSError as error:
        return isinstance(error, NotADirectoryError)  # an archive, such as an egg or a zipapp
    has_metadata = any(name.endswith(".dist-info") for name in names)
    return has_metadata or any(_module_at(entry, name) for name in LIBRARIES)


def _modules_in(folder: str) -> set[str]:
    try:
        return {name.partition(".")[0] for name in os.listdir(folder)}
    except OSError:
        return set()


def _module_at(folder: str, name: str) -> bool:
    path = os.path.join(folder, name)
    return os.path.isfile(f"{path}/__init__.py") or os.path.isfile(f"{path}.py")


def _has_another_otp(given: Sequence[str]) -> bool:
    """Whether these entries of PYTHONPATH lead to another copy of otp than this one.

    That copy must not win: a node has to run the otp of its program, as their protocol is private.
    """
    folder = next((entry for entry in given if _module_at(entry, "otp")), None)
    return folder is not None and os.path.realpath(f"{folder}/otp") != os.path.realpath(_OTP)
