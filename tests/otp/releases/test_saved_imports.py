"""A process imports its release, whatever happens on disk."""

from __future__ import annotations

import hashlib
import importlib
import importlib.resources
import inspect
import linecache
import pickle
import pkgutil
import shutil
import sys
import tokenize
import traceback
from collections.abc import Iterator
from importlib.machinery import FileFinder, PathFinder, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from types import SimpleNamespace

import pytest

from otp.core.protocol.release import CodeError
from otp.releases import import_hook, save, store
from otp.testing import eventually

NEW = "VERSION = 2\n"


@pytest.fixture(autouse=True)
def _own_import_system(monkeypatch) -> Iterator[None]:
    for name in ("path", "path_hooks", "meta_path", "path_importer_cache"):
        monkeypatch.setattr(sys, name, getattr(sys, name).copy())
    monkeypatch.setattr(linecache, "updatecache", linecache.updatecache)
    monkeypatch.setattr(import_hook, "installed", None)
    monkeypatch.setattr(import_hook, "_sources", None)
    for owner, name in (
        (FileFinder, "__init__"),
        (FileFinder, "find_spec"),
        (SourceFileLoader, "get_data"),
        (SourceFileLoader, "get_code"),
        (tokenize, "_builtin_open"),
    ):
        monkeypatch.setattr(owner, name, getattr(owner, name))
    list_modules = pkgutil.iter_importer_modules.dispatch(FileFinder)
    yield
    pkgutil.iter_importer_modules.register(FileFinder, list_modules)
    for name in [name for name in sys.modules if name.startswith("kiosk")]:
        del sys.modules[name]


def install(code) -> None:
    libraries = sys.path[:]
    import_hook.install(code)
    sys.path += libraries


def version(name: str) -> int:
    return importlib.import_module(name).VERSION


@pytest.mark.parametrize(
    ("module", "saved", "later"),
    [
        ("kiosk_a", ["app/kiosk_a.py"], ["app/kiosk_a.py"]),
        ("kiosk_a", ["app/kiosk_a.py"], []),
        ("kiosk_a", ["app/kiosk_a.py"], ["app/kiosk_a/__init__.py"]),
        ("kiosk_a", ["app/kiosk_a/__init__.py"], ["app/kiosk_a.py"]),
        ("kiosk_a", ["app/src/kiosk_a.py"], ["app/kiosk_a.py"]),
        ("kiosk_a.b.c", ["app/kiosk_a/b/c.py"], []),
        ("kiosk_a.b", ["app/kiosk_a/b.py"], ["app/kiosk_a.py"]),
        ("kiosk_a.b", ["app/kiosk_a/b.py"], ["app/kiosk_a/__init__.py"]),
        ("kiosk_a.b", ["app/kiosk_a/c.py", "app/src/kiosk_a/b.py"], ["app/kiosk_a/b.py"]),
    ],
)
def test_a_lazy_import_gets_the_saved_version(disk, module, saved, later) -> None:
    disk.write(*saved)
    install(disk.save("app", "app/src"))
    shutil.rmtree(disk / "app")
    disk.write(*later, text="raise AssertionError('new code')")
    assert version(module) == 1
    assert sys.modules[module].__file__ == str(disk / saved[-1])


def test_new_modules_and_reloads_read_the_disk(disk) -> None:
    install(disk.save())
    disk.write("app/kiosk.py", "app/kiosk_plugin.py", text=NEW)
    assert (version("kiosk"), version("kiosk_plugin")) == (1, 2)
    module = sys.modules["kiosk"]
    assert inspect.getsource(module) != NEW
    assert importlib.reload(module).VERSION == 2
    assert inspect.getsource(module) == NEW


@pytest.mark.parametrize("folder", ["vendor", "not-saved"])
def test_a_folder_that_code_adds_to_the_path_stays_in_its_release(disk, folder) -> None:
    disk.write(f"app/{folder}/kiosk_a.py")
    disk.link("current", "app")
    install(disk.save(link="current"))
    disk.write(f"next/{folder}/kiosk_a.py", text=NEW)
    disk.link("current", "next")
    sys.path.insert(0, f"{disk / 'current'}/./{folder}/")
    assert version("kiosk_a") == 1


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("__editable___a_finder.py", "MAPPING: dict[str, str] = {'kiosk_a': '%s'}\n"),
        ("_editable_impl_a.py", "F.map_module('kiosk_a', '%s/__init__.py')\n"),
    ],
)
def test_editable_installs_outside_the_path_are_saved(disk, file, text) -> None:
    disk.write("app/kiosk.py", text="import kiosk_a")
    disk.write("lib/__init__.py", "lib/b.py")
    disk.write(f"site-packages/{file}", text=text % (disk / "lib"))
    install(disk.save("app", "site-packages"))
    shutil.rmtree(disk / "lib")
    assert version("kiosk_a.b") == 1


def test_tracebacks_and_inspect_show_the_code_that_runs(disk) -> None:
    function = "def fail():\n    raise KeyError('é')\n"
    (disk / "app/kiosk.py").write_bytes(f"# coding: latin-1\r\n\f\n{function}".encode("latin-1"))
    install(disk.save())
    module = importlib.import_module("kiosk")
    disk.write("app/kiosk.py", text=NEW * 9)
    linecache.clearcache()
    with pytest.raises(KeyError) as raised:
        module.fail()
    assert traceback.extract_tb(raised.tb)[-1].line == "raise KeyError('é')"
    shutil.rmtree(disk / "app")
    assert inspect.getsource(module.fail) == function
    assert pickle.loads(pickle.dumps(module.__spec__)).origin == module.__file__


def test_packages_list_their_modules_and_read_their_data(disk) -> None:
    disk.write(*(f"app/kiosk_a/{one}" for one in ("__init__.py", "b.py", "c/__init__.py", "d.txt")))
    install(disk.save())
    shutil.rmtree(disk / "app/kiosk_a")
    disk.write("app/kiosk_a/d.txt", "app/kiosk_a/plugin.py", text=NEW)
    listed = pkgutil.iter_modules(importlib.import_module("kiosk_a").__path__, "a.")
    assert [one[1:] for one in listed] == [("a.b", False), ("a.c", True), ("a.plugin", False)]
    assert importlib.resources.files("kiosk_a").joinpath("d.txt").read_text() == NEW
    assert pkgutil.get_data("kiosk_a", "d.txt") == NEW.encode()


def test_a_process_outlives_the_file_of_its_release(disk) -> None:
    code = disk.save()
    install(code)
    shutil.rmtree(disk.run_dir)
    disk.write("app/kiosk.py", text=NEW)
    assert version("kiosk") == 1
    with pytest.raises(CodeError, match=code.name):
        import_hook.install(code)


def test_new_interpreters_follow_the_disk_until_the_first_deploy(disk) -> None:
    disk.link("current", "app")
    code = save.save_first(disk.project("current"), str(disk.run_dir))
    install(code)
    given, path = import_hook.for_new_interpreter()
    assert (given, path[0]) == (None, str(disk / "current"))
    store.pin(str(disk.run_dir))
    given, path = import_hook.for_new_interpreter()
    assert (given, path[0]) == (code, str(disk / "app"))


class Negating(SourceFileLoader):
    """Rewrites code, as the loaders of type checkers do."""

    def source_to_code(self, data, path):
        return compile(data.replace(b"VERSION = ", b"VERSION = -"), path, "exec")


def add_hook(kind: str, disk, monkeypatch) -> None:
    def find_spec(name, path, target=None):
        if name != "kiosk_a.b":
            return None
        if kind == "finds the file":
            file = str(disk / "app/kiosk_a/b.py")
            return spec_from_file_location(name, file, loader=Negating(name, file))
        spec = PathFinder.find_spec(name, path, target)
        spec.loader = Negating(spec.loader.name, spec.loader.path)
        return spec

    if kind == "path hook":  # beartype puts it just before Python's own
        place = ["path_hook_for_FileFinder" in repr(hook) for hook in sys.path_hooks].index(True)
        sys.path_hooks.insert(place, FileFinder.path_hook((Negating, [".py"])))
        sys.path_importer_cache.clear()
    elif kind == "patches the class":
        monkeypatch.setattr(SourceFileLoader, "source_to_code", Negating.source_to_code)
    else:
        sys.meta_path.insert(0, SimpleNamespace(find_spec=find_spec))


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize(
    "kind", ["path hook", "swaps the loader", "finds the file", "patches the class"]
)
def test_an_import_hook_gets_the_saved_source(disk, monkeypatch, kind, is_deleted) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    disk.write("app/kiosk_a/b.py")
    install(disk.save())
    disk.write("app/kiosk_a/b.py", text=NEW)
    if is_deleted:
        shutil.rmtree(disk / "app")
    add_hook(kind, disk, monkeypatch)
    assert version("kiosk_a.b") == -1
    assert disk.stored(store.BYTECODE) == list(disk.folder.rglob("*.pyc")) == []


def test_a_file_that_is_loaded_by_its_path_comes_from_the_disk(disk) -> None:
    install(disk.save())
    disk.write("app/kiosk.py", text=NEW)
    assert version("kiosk") == 1
    spec = spec_from_file_location("kiosk", disk / "app/kiosk.py")
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    assert module.VERSION == 2


def test_tokenize_opens_the_source_that_runs(disk) -> None:
    open_source = tokenize.open
    install(disk.save())
    disk.write("app/kiosk.py", text=NEW)
    assert version("kiosk") == 1
    with open_source(disk / "app/kiosk.py") as file:
        assert file.read() == "VERSION = 1\n"


NUMBA_CACHING = """
class _SourceFileBackedLocatorMixin:
    def __init__(self, path):
        self._py_file = path

    def get_source_stamp(self):
        return "from the disk"
"""


def test_numba_validates_its_cache_against_the_saved_source(disk, monkeypatch) -> None:
    for name in ("numba", "numba.core", "numba.core.caching"):
        monkeypatch.setitem(sys.modules, name, None)  # so that the stand-in is removed afterwards
        del sys.modules[name]
    disk.write("app/numba/__init__.py", "app/numba/core/__init__.py")
    disk.write("app/numba/core/caching.py", text=NUMBA_CACHING)
    install(disk.save())
    disk.write("app/kiosk.py", text=NEW)
    assert version("kiosk") == 1

    locator = importlib.import_module("numba.core.caching")._SourceFileBackedLocatorMixin

    saved = hashlib.sha256(b"VERSION = 1\n").digest()
    assert locator(str(disk / "app/kiosk.py")).get_source_stamp() == saved
    assert locator(__file__).get_source_stamp() == "from the disk"


def test_plugins_of_a_later_release_are_not_listed(disk) -> None:
    disk.write("app/plugins/skipped/__init__.py", "app/plugins/skipped/.otp-skip")
    code = disk.save()
    install(code)
    disk.write("app/plugins/later.py", "app/plugins/package/__init__.py")
    store.mark_deploy(code)

    def generate() -> bool:  # file times advance in ticks
        disk.write("app/plugins/generated.py")
        return (disk / "app/plugins/generated.py").stat().st_ctime_ns > store.deployed_ns(code)

    eventually(generate)
    listed = pkgutil.iter_modules([str(disk / "app/plugins")])
    assert [module.name for module in listed] == ["generated", "skipped"]
    store.discard(code)
    assert disk.stored("deployed") == []


def test_entry_points_lead_to_plugins_but_not_to_commands(disk) -> None:
    disk.write("lib/kiosk_tax/rates.py", "lib/kiosk_tool.py")
    entries = "[console_scripts]\ntool = kiosk_tool:main\n\n[shop]\ntax = kiosk_tax.rates:Tax\n"
    disk.write("site-packages/tax-1.dist-info/entry_points.txt", text=entries)
    code = disk.save("app", "lib", "site-packages")
    assert disk.saved(code) == {"app/kiosk.py", "lib/kiosk_tax/rates.py"}
