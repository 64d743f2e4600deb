"""Names that other versions know.

See "Move or rename code" in docs/contributing/changing-code.md.
"""

import dataclasses
import importlib
import inspect
import pkgutil
from collections import Counter
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import get_args

import msgspec

import ballot
import otp
import otp.aio
import otp.sys
from otp.core.record import Record

LISTS = Path(__file__).parent


def entries(name):
    lines = (LISTS / name).read_text().splitlines()
    return [entry for line in lines if (entry := line.partition("#")[0].strip())]


@cache
def all_classes():
    modules = [
        importlib.import_module(module.name)
        for package in (otp, ballot)
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
        if not module.name.endswith(".__main__")
    ]
    return {
        value
        for module in modules
        for value in vars(module).values()
        if isinstance(value, type) and value.__module__ == module.__name__
    }


def all_structs():
    return {cls for cls in all_classes() if issubclass(cls, msgspec.Struct | Record)} - {Record}


def tag_of(cls):
    return None if issubclass(cls, Record) else cls.__struct_config__.tag


def field_types(cls):
    fields = dataclasses.fields if issubclass(cls, Record) else msgspec.structs.fields
    return [field.type for field in fields(cls)]


def shape(cls):
    """Describes the encoding, which depends on neither the module nor the name of the class."""
    if issubclass(cls, Record):
        return f"{{{' '.join(sorted(cls.__match_args__))}}}"
    config = cls.__struct_config__
    tag = "" if config.tag is None else f"{config.tag_field}={config.tag} "
    if config.array_like:
        return f"{tag}[{' '.join(cls.__struct_encode_fields__)}]"
    return f"{tag}{{{' '.join(sorted(cls.__struct_encode_fields__))}}}"


def with_nested(structs):
    known = all_structs()
    found = set()
    hints = list(structs)
    while hints:
        hint = hints.pop()
        hints.extend(get_args(hint))
        if isinstance(hint, type) and hint in known and hint not in found:
            found.add(hint)
            hints.extend(field_types(hint))
    return found


def path_of(value):
    """Returns what pickle writes: the defining module, and a struct's fields by position."""
    if isinstance(value, ModuleType):
        return value.__name__
    is_record = isinstance(value, type) and issubclass(value, Record)
    fields = value.__match_args__ if is_record else getattr(value, "__struct_fields__", ())
    return " ".join([f"{value.__module__}:{value.__qualname__}", *fields])


def test_pinned_paths_are_unchanged():
    changed = []
    for entry in entries("paths.txt"):
        try:
            found = path_of(pkgutil.resolve_name(entry.split()[0]))
        except (ImportError, AttributeError) as error:
            found = error
        if found != entry:
            changed.append(f"{entry}\n    now: {found}")
    assert not changed, "Other versions need these paths:\n" + "\n".join(changed)


def assert_pinned(values):
    missing = sorted({*map(path_of, values)} - {*entries("paths.txt")})
    assert not missing, "Add to tests/pinned/paths.txt:\n" + "\n".join(missing)


def test_public_classes_and_functions_are_pinned():
    """A script that imports one of them sends it by the path of its private module."""
    public = [
        getattr(module, name) for module in (otp, otp.aio, otp.sys) for name in module.__all__
    ]
    assert_pinned(value for value in public if inspect.isclass(value) or inspect.isfunction(value))


def test_pinned_structs_keep_their_tags_and_fields():
    # Counting keeps one struct from standing in for another with the same fields.
    lost = Counter(entries("structs.txt")) - Counter(map(shape, all_structs()))
    assert not lost, "Other versions need these tags and fields:\n" + "\n".join(lost)


def test_tagged_and_nested_structs_are_pinned():
    pinned = Counter(entries("structs.txt"))
    structs = with_nested(
        cls for cls in all_structs() if tag_of(cls) is not None or shape(cls) in pinned
    )
    missing = Counter(map(shape, structs)) - pinned
    lines = sorted(f"{shape(cls)}  # {cls.__name__}" for cls in structs if shape(cls) in missing)
    assert not lines, "Add to tests/pinned/structs.txt:\n" + "\n".join(lines)


def test_pinned_keys_are_still_in_the_source():
    files = Path(otp.__file__).parent.rglob("*.py")
    source = "".join(file.read_text(encoding="utf-8") for file in files)
    assert [key for key in entries("keys.txt") if f'"{key}"' not in source] == []
