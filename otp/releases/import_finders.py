"""Lets `import` load the saved sources of a release under their real paths, and caches bytecode.

The finders replace Python's own for single folders. So the order of `sys.path`, namespace packages
and the import hooks of libraries work as usual.
"""

from __future__ import annotations

import _imp
import contextlib
import linecache
import marshal
import os
import pkgutil
import struct
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from importlib import machinery
from importlib.machinery import FileFinder, ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, decode_source, spec_from_file_location
from types import CodeType, ModuleType
from typing import Any

from otp.core.release import Code, is_within
from otp.releases import store
from otp.releases.store import Archive

_LOADERS = (
    (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
    (SourceFileLoader, machinery.SOURCE_SUFFIXES),
    (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
)
_iter_modules: Any = pkgutil.iter_importer_modules  # type: ignore[attr-defined]


class SavedSources:
    """Reads the saved sources of the release that this process runs. Raises OSError."""

    def __init__(self, code: Code) -> None:
        self.code = code
        self._archive = Archive(code.file)
        self.index = self._archive.index
        self.read: Callable[[str], bytes] = self._archive.read
        self.files: Collection[str] = self.index.files
        self.folders = _folders_of(self.files)
        self.imported: set[str] = set()
        self._lines_on_disk = linecache.updatecache

    def serve(self) -> None:
        """Makes all later imports of this process and its forks use these sources."""
        sys.path_hooks.insert(0, self._finder_for)
        sys.path_importer_cache.clear()
        if self.index.mapped:
            sys.meta_path.insert(sys.meta_path.index(PathFinder) + 1, EditableFinder(self))
        _iter_modules.register(FolderFinder, FolderFinder.iter_modules)
        # linecache asks a loader only if the file is missing. Filling its cache in advance would
        # keep every source in memory, and last only until somebody clears it.
        linecache.updatecache = self._lines

    def restrict(self, uid: int, groups: Collection[int]) -> None:
        """Drops every source that this user could not read when the release was saved."""
        readable = {
            path: self.read(path)
            for path, entry in self.index.files.items()
            if all(barrier.admits(uid, groups) for barrier in entry.barriers)
        }
        self.files = readable
        self.folders = _folders_of(readable)
        self.read = readable.__getitem__
        for path in self.imported.difference(readable):
            self.forget(path)
        self._archive.close()

    def forget(self, path: str) -> None:
        """Lets tracebacks and `inspect` show the file on disk again."""
        self.imported.discard(path)
        linecache.cache.pop(path, None)

    def spec(self, name: str, location: str) -> ModuleSpec | None:
        """Returns the spec of the saved package or module at a location, which has no suffix."""
        for file, package in ((f"{location}/__init__.py", [location]), (f"{location}.py", None)):
            if file in self.files:
                loader = SavedLoader(name, file, self)
                return spec_from_file_location(
                    name, file, loader=loader, submodule_search_locations=package
                )
        return None

    def existed(self, file: str) -> bool:
        return file in self.index.files or file in self.index.skipped

    def _finder_for(self, entry: str) -> FolderFinder:
        with contextlib.suppress(FileNotFoundError):  # the current folder was deleted
            given = os.path.abspath(entry)
            placed = self.code.placed(given)
            for folder in (placed, os.path.realpath(placed)):
                if folder in self.folders or folder in self.code.roots:
                    return FolderFinder(folder, self)
            if placed != given and os.path.isdir(placed):  # the link may lead to another release
                return FolderFinder(placed, self)
        raise ImportError("the release has no sources in this folder", path=entry)

    def _lines(self, filename: str, module_globals: dict[str, Any] | None = None) -> list[str]:
        if filename not in self.imported:
            return self._lines_on_disk(filename, module_globals)
        source = self.read(filename)
        # `splitlines` would also split at form feeds.
        lines = [f"{line}\n" for line in decode_source(source).removesuffix("\n").split("\n")]
        linecache.cache[filename] = (len(source), None, lines, filename)
        return lines


def _folders_of(files: Collection[str]) -> set[str]:
    folders: set[str] = set()
    for path in files:
        while (path := os.path.dirname(path)) not in folders:
            folders.add(path)
    return folders


class SavedLoader(SourceFileLoader):
    """Loads a saved module. The data files next to it come from the disk."""

    def __init__(self, fullname: str, path: str, sources: SavedSources) -> None:
        super().__init__(fullname, path)
        self._sources = sources

    def __reduce__(self) -> tuple[Any, ...]:
        """Libraries that pickle a module's globals also pickle its loader."""
        return SourceFileLoader, (self.name, self.path)

    def get_data(self, path: str) -> bytes:
        return self._sources.read(path) if path in self._sources.files else super().get_data(path)

    def get_code(self, fullname: str) -> CodeType:
        sources = self._sources
        folder = os.path.dirname(sources.code.file)
        # The cache of a new node is empty. A tree that never deploys must not start slower for it.
        use_pycache = sources.code.rereads
        code = load(self.get_data(self.path), self.path, folder, use_pycache=use_pycache)
        if self.path in sources.files:
            linecache.cache.pop(self.path, None)
            sources.imported.add(self.path)
        return code


class FolderFinder(FileFinder):
    """Finds the modules of a folder: the saved ones, and then those that only the disk has."""

    def __init__(self, folder: str, sources: SavedSources) -> None:
        super().__init__(folder, *_LOADERS)
        self._sources = sources

    def find_spec(self, fullname: str, target: ModuleType | None = None) -> ModuleSpec | None:
        sources = self._sources
        if target is not None:  # `importlib.reload`
            found = super().find_spec(fullname, target)
            if found is not None and found.origin:
                sources.forget(found.origin)
            return found
        location = os.path.join(self.path, fullname.rpartition(".")[2])
        if saved := sources.spec(fullname, location):
            return saved
        found = super().find_spec(fullname)
        is_module = found is not None and found.loader is not None
        if found is not None and is_module and not self._is_new(found.origin or ""):
            return found
        if location in sources.folders and not sources.existed(f"{location}/__init__.py"):
            # It stays a namespace package, whatever it has become on disk.
            portion = ModuleSpec(fullname, None)
            portion.submodule_search_locations = [location]
            return portion
        return None if is_module and self._would_shadow(fullname) else found

    def _is_new(self, file: str) -> bool:
        """Whether this source was added to a folder after the release was saved."""
        was_scanned = any(is_within(file, root) for root in self._sources.code.roots)
        return file.endswith(".py") and was_scanned and not self._sources.existed(file)

    def _would_shadow(self, name: str) -> bool:
        """Whether the release has this module in another folder of the path."""
        parent, _, last = name.rpartition(".")
        path = getattr(sys.modules.get(parent), "__path__", ()) if parent else sys.path
        return any(self._sources.spec(name, f"{folder}/{last}") for folder in path)

    def iter_modules(self, prefix: str = "") -> Iterator[tuple[str, bool]]:
        """Yields each module that can be imported, and whether it is a package, for `pkgutil`."""
        modules: dict[str, bool] = dict(_iter_modules.dispatch(FileFinder)(self))
        folder = os.path.join(self.path, "")
        for file in self._sources.files:
            if file.startswith(folder):
                name, _, rest = file[len(folder) :].removesuffix(".py").partition("/")
                if rest in ("", "__init__") and name != "__init__":
                    modules[name] = f"{folder}{name}/__init__.py" in self._sources.files
        return ((prefix + name, is_package) for name, is_package in sorted(modules.items()))


class EditableFinder:
    """Finds the saved modules of editable installs, whose own finders would read the disk."""

    def __init__(self, sources: SavedSources) -> None:
        self._sources = sources

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        location = self._sources.index.mapped.get(fullname)
        saved = self._sources.spec(fullname, location) if location else None
        if saved is not None and target is not None:  # `importlib.reload`
            self._sources.forget(saved.origin or "")
            return None
        return saved


# ---------------------------------------------------------------- bytecode
# Compiles saved sources, with a cache that all releases of a node share.
#
# Its key is the hash of the source. `__pycache__` goes by the size and the second of the last
# change, which two versions of a file can have in common.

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
