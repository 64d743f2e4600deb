"""Which files a release has, when it is another one, and what remains of it."""

from __future__ import annotations

import errno
import os
import py_compile
from importlib.machinery import EXTENSION_SUFFIXES
from unittest.mock import Mock

import pytest

from otp.core.node_files import run_marker
from otp.core.protocol.release import CodeError
from otp.releases import import_finders, packages, save, scan, store
from otp.releases.permissions import READ, Barrier


def test_only_sources_that_an_import_can_reach_are_saved(disk) -> None:
    wanted = {"app/kiosk.py", "app/space/migrations/0001_first.py"}
    disk.write(*wanted, "app/notes.txt", "app/.git/a.py", "app/node_modules/a.py")
    disk.write("app/env/pyvenv.cfg", "app/env/a.py", "app/big/.otp-skip", "app/big/a.py")
    disk.write("app/fast.py", f"app/fast{EXTENSION_SUFFIXES[0]}", os.fsdecode(b"app/\xff.py"))
    os.mkfifo(disk / "app/pipe.py")
    assert disk.saved(disk.save()) == wanted


def test_links_are_followed_to_code_but_not_to_data_or_in_circles(disk) -> None:
    disk.write("shared/lib/__init__.py", "shared/one.py", "shared/uploads/a.py", "shared/ns/a.py")
    for name in ("lib", "one.py", "uploads", "ns", "dangling.py"):
        disk.link(f"app/{name}", f"shared/{name}")
    disk.link("shared/lib/again", "shared/lib")
    disk.link("app/loop", "app/loop")
    disk.write("app/kiosk.py", text="from ns import a\nFOLDER = 'uploads'")
    wanted = {"app/kiosk.py", "app/lib/__init__.py", "app/one.py", "app/ns/a.py"}
    assert disk.saved(disk.save()) == wanted


def test_other_folders_of_the_path_are_saved_as_far_as_they_are_used(disk) -> None:
    disk.write("app/kiosk.py", text="def f():\n    import sys, first\n# far from unused")
    disk.write("home/first.py", text="APPS = ['second.apps']")
    disk.write("home/second/__init__.py", "home/unused.py", "home/sys/a.py")
    wanted = {"app/kiosk.py", "home/first.py", "home/second/__init__.py"}
    assert disk.saved(disk.save("app", "home")) == wanted


def test_a_tree_without_python_workers_scans_nothing(disk, monkeypatch) -> None:
    monkeypatch.delattr(os, "scandir")
    code = save.save(save.project_of([str(disk / "app")], []), str(disk.run_dir))
    assert disk.saved(code) == set()


def test_the_contents_decide_whether_files_differ(disk) -> None:
    code = disk.save()
    times = (disk / "app/kiosk.py").stat()
    os.utime(disk / "app/kiosk.py", (1, 1))
    assert not save.differs(code)
    disk.write("app/kiosk.py", text="VERSION = 2\n")
    os.utime(disk / "app/kiosk.py", ns=(times.st_atime_ns, times.st_mtime_ns))
    assert save.name_on_disk(code) == disk.save().name != code.name


@pytest.mark.parametrize(
    "added",
    ["app/more.py", "site-packages/b-2.dist-info/RECORD", "site-packages/a.dist-info/RECORD"],
)
def test_no_source_is_read_until_a_file_or_package_changes(disk, monkeypatch, added) -> None:
    monkeypatch.setattr(scan.time, "time_ns", lambda: 2**63)
    disk.write("site-packages/a.dist-info/direct_url.json")
    code = disk.save("app", "site-packages")
    with monkeypatch.context() as patch:
        patch.delattr(scan.Scan, "add_imported")
        assert not save.differs(code)
    disk.write(added)
    assert save.differs(code)


def test_a_node_that_starts_inside_a_release_follows_the_link(disk) -> None:
    disk.write("41/src/kiosk.py", "42/src/kiosk.py")
    disk.link("current", "41")
    old = disk.save("41/src", link="current")
    new = save.save(old.project, str(disk.run_dir), str(disk / "42"))
    assert new.name.startswith("42@")
    assert new.path == (str(disk / "42"), str(disk / "42/src"))
    disk.link("current", "42")
    assert (save.differs(old), save.differs(new)) == (True, False)


def test_a_release_with_its_own_python_has_its_own_editable_installs(disk) -> None:
    disk.write("env/bin/python", "lib/src/kiosk.py")
    (disk / "env/bin/python").chmod(0o755)
    site = packages.site_of("env/bin/python")
    disk.write(f"{site}/kiosk.pth", text=f"import os\n{disk / 'lib/src'}\n")
    code = disk.save("node/site-packages", python="env/bin/python")
    assert (code.path, disk.saved(code)) == ((), {"lib/src/kiosk.py"})


@pytest.mark.parametrize("option", ["link", "python"])
def test_a_missing_folder_or_interpreter_is_named(disk, option) -> None:
    with pytest.raises(CodeError, match=r"there is no .*/absent"):
        save.save_first(disk.project(**{option: "absent"}), str(disk.run_dir))


def test_files_that_change_during_the_scan_are_read_again(disk, monkeypatch) -> None:
    read = scan.Scan.add_imported
    arriving = ["app/late.py"]

    def read_during_a_pull(*arguments) -> None:
        read(*arguments)
        if arriving:
            disk.write(arriving.pop())

    monkeypatch.setattr(scan.Scan, "add_imported", read_during_a_pull)
    assert "app/late.py" in disk.saved(disk.save())
    arriving += [f"app/late{number}.py" for number in range(save.SCANS_MAX)]
    with pytest.raises(CodeError, match="keep changing"):
        disk.save()


def fail(monkeypatch, function: str, ending: str, number: int) -> None:
    real = getattr(os, function)

    def failing(path, *arguments, **options):
        if str(path).endswith(ending):
            raise OSError(number, os.strerror(number), path)
        return real(path, *arguments, **options)

    monkeypatch.setattr(os, function, failing)


def test_forbidden_files_are_left_out_but_other_errors_leave_no_gap(disk, monkeypatch) -> None:
    disk.write("app/private/a.py", "app/secret.py")
    fail(monkeypatch, "scandir", "private", errno.EACCES)
    fail(monkeypatch, "open", "secret.py", errno.EACCES)
    assert disk.saved(disk.save()) == {"app/kiosk.py"}
    fail(monkeypatch, "open", "kiosk.py", errno.EMFILE)
    with pytest.raises(CodeError, match=r"kiosk\.py"):
        disk.save()


@pytest.mark.parametrize("limit", ["SOURCES_MAX", "SOURCE_BYTES_MAX", "ENTRIES_MAX", "disk"])
def test_a_project_that_cannot_be_saved_runs_from_the_disk(disk, monkeypatch, limit) -> None:
    if limit == "disk":
        fail(monkeypatch, "replace", "", errno.ENOSPC)
    else:
        monkeypatch.setattr(scan, limit, 0)
    disk.link("current", "app")
    code = save.save_first(disk.project("current"), str(disk.run_dir))
    assert (code.file, code.path, disk.stored()) == ("", (str(disk / "current"),), [])
    assert ("free some space" if limit == "disk" else scan.SKIP_MARK) in code.problem
    assert not save.differs(code)


def test_bytecode_is_shared_by_releases_and_removed_with_the_last_one(disk, monkeypatch) -> None:
    new = disk.save()
    disk.write("app/gone.py", text="pass")
    old = disk.save()
    folder = os.path.dirname(old.file)
    for source in (b"pass", b"VERSION = 1\n"):
        import_finders.load(source, "old.py", folder)
    store.discard(old)
    assert len(disk.stored(store.BYTECODE)) == 1
    monkeypatch.setattr(import_finders, "compile", None, raising=False)
    assert import_finders.load(b"VERSION = 1\n", "new.py", folder).co_filename == "new.py"
    store.discard(new)
    assert disk.stored() == []


def test_a_failed_removal_does_not_count_as_a_good_write(disk, monkeypatch) -> None:
    code = disk.save()
    with monkeypatch.context() as read_only:
        read_only.setattr(os, "unlink", Mock(side_effect=OSError(errno.EROFS, "Read-only")))
        with pytest.raises(OSError, match="Read-only"):
            store.discard(code)

    store.discard(code)
    store.discard(code)  # a cleaner may have been there first
    assert disk.stored() == []


def test_a_damaged_or_missing_cache_only_costs_time(disk) -> None:
    folder = os.path.dirname(disk.save().file)
    code = import_finders.load(b"a = 1", "a.py", folder)
    os.truncate(disk.stored(store.BYTECODE)[0], 9)
    assert import_finders.load(b"a = 1", "a.py", folder) == code
    assert import_finders.load(b"a = 1", "a.py", f"{folder}/absent") == code


def test_pycache_is_used_only_for_the_source_that_it_was_made_from(disk, monkeypatch) -> None:
    path = str(disk / "app/kiosk.py")
    mode = py_compile.PycInvalidationMode.TIMESTAMP
    cached = py_compile.compile(path, invalidation_mode=mode)
    monkeypatch.setattr(import_finders, "compile", lambda *_, **__: "compiled", raising=False)

    def is_used(source: bytes, written_at: int) -> bool:
        os.utime(cached, (written_at, written_at))
        return (
            import_finders.load(source, path, str(disk / "absent"), use_pycache=True) != "compiled"
        )

    assert is_used(b"VERSION = 1\n", 2**31 - 1)
    assert not is_used(b"VERSION = 2\n", 2**31 - 1)
    assert not is_used(b"VERSION = 1\n", 1)


@pytest.mark.parametrize(
    "end", [run_marker.remove, lambda path: run_marker.record_exit(path, "no", ())]
)
def test_sources_are_private_and_end_with_their_node(disk, end) -> None:
    run_marker.write(str(disk.run_dir), run_marker.Marker("shop"))
    assert os.stat(disk.save().file).st_mode & 0o077 == 0
    end(str(disk.run_dir))
    assert not (disk.run_dir / run_marker.CODE).exists()


@pytest.mark.parametrize(
    ("mode", "acl", "uid", "groups", "admitted"),
    [
        (0o600, (), 1, [], True),
        (0o640, (), 2, [1], True),
        (0o640, (), 2, [2], False),
        (0o604, (), 2, [1], False),
        (0o640, ((2, 4, 2), (4, 0, 0)), 2, [], True),
        (0o640, ((2, 4, 2), (4, 0, 0)), 3, [1], False),
        (0o600, ((2, 4, 2),), 2, [], False),
        (0o644, ((8, 0, 7),), 2, [7], False),
    ],
)
def test_modes_and_acls_decide_who_gets_a_source(mode, acl, uid, groups, admitted) -> None:
    assert Barrier(READ, 1, 1, mode, acl).admits(uid, groups) is admitted
