"""Makes this process import its code from a saved release.

The finders are loaded on demand, so a node without releases does not pay for them.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Collection
from contextlib import closing
from types import ModuleType
from typing import TYPE_CHECKING

from otp.core.protocol.release import Code, CodeError, moved

if TYPE_CHECKING:
    from otp.releases.import_finders import SavedSources

installed: Code | None = None
"""The release that this process runs."""
_sources: SavedSources | None = None


def install(code: Code) -> None:
    """Sets the path of a release, and serves its sources to all later imports. Raises CodeError."""
    global installed, _sources  # noqa: PLW0603 - like its imports, they belong to the process
    if code.file:
        from otp.releases.import_finders import SavedSources

        try:
            _sources = SavedSources(code)
        except OSError as error:
            raise CodeError(
                f"cannot read the sources of release {code.name} from {code.file}: "
                f"{error.strerror}; restart the node"
            ) from None
        _sources.serve()
    own = map(code.placed, sys.path) if code.python else ()
    sys.path[:] = dict.fromkeys((*code.path, *own))
    installed = code


def for_new_interpreter(*, may_reread: bool = True) -> tuple[Code | None, list[str]]:
    """Returns the release and the path for an interpreter that replaces this process."""
    if installed is None or not installed.file:
        return None, sys.path
    from otp.releases.store import is_pinned

    if not may_reread or is_pinned(installed):
        return installed, sys.path
    path = sys.path
    for link, folder in installed.links.items():
        path = [moved(entry, folder, link) for entry in path]
    return None, path


def restrict(uid: int, groups: Collection[int]) -> None:
    """Keeps only the sources that this user may read. Call it before changing to that user."""
    if _sources is not None and uid != 0:
        _sources.restrict(uid, groups)


def has_unsaved_code(code: Code) -> bool:
    """Whether this process, which reads the disk, has imported a source that `code` has in
    another version. Unless a file or a link has changed, this reads no source."""
    folders = (*code.roots, *code.links)
    # Asking a lazy module for its file would import it.
    modules = [module for module in list(sys.modules.values()) if type(module) is ModuleType]
    paths = [str(vars(module).get("__file__")) for module in modules]
    try:
        saved_ns = os.stat(code.file).st_ctime_ns
        has_moved = any(os.path.realpath(link) != real for link, real in code.links.items())
        changed = [
            path
            for path in paths
            if path.startswith(folders)
            and "/site-packages/" not in path
            and (has_moved or os.stat(path).st_ctime_ns >= saved_ns)
        ]
        if not changed:
            return False
        from otp.releases.scan import read_file
        from otp.releases.store import Archive

        with closing(Archive(code.file)) as archive:
            saved = [path for path in changed if code.placed(path) in archive.index.files]
            return any(archive.read(code.placed(path)) != read_file(path) for path in saved)
    except OSError:
        return False  # `otp status` reports deleted files
