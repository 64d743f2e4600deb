import importlib
import sys
import zipfile

from otp.core.imports.after_import import AfterImport


def test_only_the_named_module_of_an_archive_is_reported_once_it_has_run(tmp_path, monkeypatch):
    names = ["zipped_watched", "zipped_other"]
    with zipfile.ZipFile(tmp_path / "modules.zip", "w") as archive:
        for name in names:
            archive.writestr(f"{name}.py", "has_run = True")
    seen = []
    hook = AfterImport({"zipped_watched"}, lambda name, module: seen.append((name, module.has_run)))
    monkeypatch.syspath_prepend(tmp_path / "modules.zip")
    monkeypatch.setattr(sys, "meta_path", [hook, *sys.meta_path])
    for name in names:
        importlib.import_module(name)
        del sys.modules[name]
    assert seen == [("zipped_watched", True)]
