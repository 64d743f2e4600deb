"""Lets `import` load the saved sources of a release under their real paths, and caches bytecode.

It patches `FileFinder` and `SourceFileLoader` themselves. The import hooks of libraries create
instances and subclasses of these, and would bypass a separate finder or be hidden by it.

Three private names of CPython are used: `FileFinder._loaders`, `tokenize._builtin_open` and
`_imp._fix_co_filename`. The tests in `tests/otp/releases` fail if one of them stops working.
"""

from __future__ import annotations

import _imp
import contextlib
import io
import linecache
import marshal
import os
import pkgutil
import struct
import sys
import tokenize
from collections.abc import Callable, Collection, Iterator, Sequence
from importlib.machinery import FileFinder, ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, decode_source, spec_from_file_location
from types import CodeType, ModuleType
from typing import Any

from otp.core.imports.after_import import AfterImport
from otp.core.protocol.release import Code, is_within
from otp.releases import scan, store
from otp.releases.store import Archive

_NUMBA = "numba.core.caching"
_SERVED = "_otp_is_served"
"""The attribute that marks the loader of a saved module."""
# The inherited method, since a library may have patched `SourceFileLoader` already.
_plain_compile = super(SourceFileLoader, SourceFileLoader).source_to_code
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
        self._found: set[tuple[str, str]] = set()  # names and paths, until they are loaded
        self._reloaded: set[str] = set()
        self._deployed_ns = 0
        self._lines_on_disk = linecache.updatecache

    def serve(self) -> None:
        """Makes all later imports of this process and its forks use these sources."""
        _patch_finders(self)
        _patch_loaders(self)
        _patch_pkgutil(self)
        _patch_tokenize(self)
        sys.meta_path.insert(0, AfterImport({_NUMBA}, lambda _, cache: _patch_numba(self, cache)))
        sys.path_hooks.append(self._finder_for_deleted)
        sys.path_importer_cache.clear()
        if self.index.mapped:
            sys.meta_path.insert(sys.meta_path.index(PathFinder) + 1, EditableFinder(self))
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
        self._deployed_ns = store.deployed_ns(self.code)  # that user cannot read the store

    def forget(self, path: str) -> None:
        """Lets loaders, tracebacks and `inspect` read the file on disk again."""
        self.imported.discard(path)
        self._reloaded.add(path)
        linecache.cache.pop(path, None)

    def file_at(self, location: str) -> str:
        """Returns the saved package or module at a location, which has no suffix, or ""."""
        for file in (f"{location}/__init__.py", f"{location}.py"):
            if file in self.files:
                return file
        return ""

    def spec(self, name: str, location: str, create_loader: Any) -> ModuleSpec | None:
        """Returns the spec of the saved package or module at a location."""
        file = self.file_at(location)
        if not file:
            return None
        self._found.add((name, file))
        self._reloaded.discard(file)
        loader = create_loader(name, file)
        if isinstance(loader, SourceFileLoader):
            setattr(loader, _SERVED, True)
        package = None if file == f"{location}.py" else [location]
        return spec_from_file_location(
            name, file, loader=loader, submodule_search_locations=package
        )

    def serves(self, loader: SourceFileLoader) -> bool:
        """Whether a loader imports a saved module. An app that loads a file by its path, such as
        its settings, gets the disk."""
        path = os.fspath(getattr(loader, "path", ""))  # a subclass may skip `__init__`
        if path not in self.files or path in self._reloaded:
            return False
        name = getattr(loader, "name", "")
        if hasattr(loader, _SERVED) or (name, path) in self._found:
            return True
        # A hook may find the file without Python's finder.
        module = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        return type(loader) is not SourceFileLoader and module.endswith(f".{name}")

    def record_import(self, loader: SourceFileLoader) -> None:
        """Makes tracebacks and `inspect` show the saved source of this loader."""
        path = os.fspath(loader.path)
        setattr(loader, _SERVED, True)
        self._found.discard((loader.name, path))
        self.imported.add(path)
        linecache.cache.pop(path, None)

    def existed(self, file: str) -> bool:
        return file in self.index.files or file in self.index.skipped

    def is_new(self, file: str) -> bool:
        """Whether this source was added to a folder after the release was saved."""
        was_scanned = any(is_within(file, root) for root in self.code.roots)
        return file.endswith(".py") and was_scanned and not self.existed(file)

    def is_from_later_release(self, file: str) -> bool:
        """Whether a new source existed at the last deploy, unlike one that the app generates."""
        if not self.is_new(file):
            return False
        try:
            changed_ns = os.stat(file).st_ctime_ns
        except OSError:
            return False
        if changed_ns > (self._deployed_ns or store.deployed_ns(self.code)):
            return False
        return any(scan.reaches(root, file) for root in self.code.roots)

    def would_shadow(self, name: str) -> bool:
        """Whether the release has this module in another folder of the path."""
        parent, _, last = name.rpartition(".")
        path = getattr(sys.modules.get(parent), "__path__", ()) if parent else sys.path
        return any(self.file_at(f"{folder}/{last}") for folder in path)

    def has_folder(self, folder: str) -> bool:
        return folder in self.folders or folder in self.code.roots

    def folder_for(self, entry: str) -> str:
        """Returns this release's folder for an entry of the path, or "" if it has none."""
        with contextlib.suppress(FileNotFoundError):  # the current folder was deleted
            given = os.path.abspath(entry)
            placed = self.code.placed(given)
            for folder in (placed, os.path.realpath(placed)):
                if self.has_folder(folder):
                    return folder
            if placed != given and os.path.isdir(placed):  # the link may lead to another release
                return placed
        return ""

    def _finder_for_deleted(self, entry: str) -> FileFinder:
        """Other path hooks refuse a missing folder. It gets the loaders of its parent folder."""
        folder = self.folder_for(entry)
        if folder in ("", "/"):
            raise ImportError("the release has no sources in this folder", path=entry)
        parent = pkgutil.get_importer(os.path.dirname(folder))
        loaders = getattr(parent, "_loaders", [(".py", SourceFileLoader)])
        return FileFinder(folder, *((loader, [suffix]) for suffix, loader in loaders))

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


def _patch_loaders(sources: SavedSources) -> None:
    """Makes loaders read saved modules. The data files next to those come from the disk."""
    patched: Any = SourceFileLoader
    data_on_disk = SourceFileLoader.get_data
    code_on_disk = SourceFileLoader.get_code
    cache = os.path.dirname(sources.code.file)

    def get_data(self: SourceFileLoader, path: str) -> bytes:
        file = str(path)
        if file not in sources.files or not sources.serves(self):
            return data_on_disk(self, path)
        if file == str(self.path):  # not in `get_code`, which a hook may replace
            sources.record_import(self)
        return sources.read(file)

    def get_code(self: SourceFileLoader, fullname: str) -> CodeType | None:
        if not sources.serves(self):
            return code_on_disk(self, fullname)
        path = os.fspath(self.path)
        source = self.get_data(path)
        if getattr(self.source_to_code, "__func__", None) is not _plain_compile:
            # A hook's bytecode must stay out of both caches. Ours would give it to processes
            # without the hook, and `__pycache__` would take it for that of the file on disk.
            return self.source_to_code(source, path)
        # The cache of a new node is empty. A tree that never deploys must not start slower for it.
        return load(source, path, cache, use_pycache=sources.code.rereads)

    patched.get_data = get_data
    patched.get_code = get_code


def _patch_finders(sources: SavedSources) -> None:
    """Makes finders offer the saved modules of a folder, and then those that only the disk has."""
    patched: Any = FileFinder
    plain_init = FileFinder.__init__
    find_on_disk = FileFinder.find_spec

    def init(self: FileFinder, path: str, *loader_details: Any) -> None:
        plain_init(self, sources.folder_for(path) or path, *loader_details)

    def find_spec(self: Any, fullname: str, target: ModuleType | None = None) -> ModuleSpec | None:
        if not sources.has_folder(self.path):
            return find_on_disk(self, fullname, target)
        loader = next((loader for suffix, loader in self._loaders if suffix == ".py"), None)
        if loader is None:  # a hook for another kind of file
            return find_on_disk(self, fullname, target)
        if target is not None:  # `importlib.reload`
            found = find_on_disk(self, fullname, target)
            if found is not None and found.origin:
                sources.forget(found.origin)
            return found
        location = os.path.join(self.path, fullname.rpartition(".")[2])
        if saved := sources.spec(fullname, location, loader):
            return saved
        found = find_on_disk(self, fullname)
        is_module = found is not None and found.loader is not None
        if found is not None and is_module and not sources.is_new(found.origin or ""):
            return found
        if location in sources.folders and not sources.existed(f"{location}/__init__.py"):
            # It stays a namespace package, whatever it has become on disk.
            portion = ModuleSpec(fullname, None)
            portion.submodule_search_locations = [location]
            return portion
        return None if is_module and sources.would_shadow(fullname) else found

    patched.__init__ = init
    patched.find_spec = find_spec


def _patch_pkgutil(sources: SavedSources) -> None:
    """Makes a search for plug-ins list the saved modules, and none that a later release added."""
    list_on_disk = _iter_modules.dispatch(FileFinder)

    def iter_modules(finder: FileFinder, prefix: str = "") -> Iterator[tuple[str, bool]]:
        folder = os.path.join(finder.path, "")
        modules: dict[str, bool] = {}
        for name, is_package in list_on_disk(finder):
            ending = "/__init__.py" if is_package else ".py"
            if not sources.is_from_later_release(folder + name + ending):
                modules[name] = is_package
        if sources.has_folder(finder.path):
            for file in sources.files:
                if file.startswith(folder):
                    name, _, rest = file[len(folder) :].removesuffix(".py").partition("/")
                    if rest in ("", "__init__") and name != "__init__":
                        modules[name] = f"{folder}{name}/__init__.py" in sources.files
        return ((prefix + name, is_package) for name, is_package in sorted(modules.items()))

    _iter_modules.register(FileFinder, iter_modules)


def _patch_tokenize(sources: SavedSources) -> None:
    """Makes `tokenize.open` read the source that runs. joblib validates its cache with that.

    Replacing the function itself would miss libraries that have already imported it by name.
    """
    patched: Any = tokenize
    open_on_disk = getattr(tokenize, "_builtin_open", open)

    def open_source(file: Any, mode: str) -> Any:
        path = str(file)
        if path not in sources.imported:
            return open_on_disk(file, mode)
        saved = io.BytesIO(sources.read(path))
        saved.name = path
        return saved

    patched._builtin_open = open_source


def _patch_numba(sources: SavedSources, caching: Any) -> None:
    """Makes numba validate its cache against the source that runs.

    By the file on disk, an old release would load the new one's functions, or save its own for it.
    """
    import hashlib  # it loads OpenSSL, which most workers do not need

    locator = getattr(caching, "_SourceFileBackedLocatorMixin", None)
    if locator is None:  # another version of numba
        return
    stamp_on_disk = locator.get_source_stamp

    def get_source_stamp(self: Any) -> Any:
        if self._py_file not in sources.imported:
            return stamp_on_disk(self)
        return hashlib.sha256(sources.read(self._py_file)).digest()

    locator.get_source_stamp = get_source_stamp


class EditableFinder:
    """Finds the saved modules of editable installs, whose own finders would read the disk."""

    def __init__(self, sources: SavedSources) -> None:
        self._sources = sources

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        location = self._sources.index.mapped.get(fullname)
        saved = self._sources.spec(fullname, location, SourceFileLoader) if location else None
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
