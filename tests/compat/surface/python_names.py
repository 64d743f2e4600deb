"""Collects the stable Python names, with their members and parameters."""

import importlib
import inspect
import re
import types
import typing
from importlib.metadata import entry_points

import otp
from docs.references.client_api import EVENTS
from otp.core.record import Record
from tests.compat.surface import files
from tests.compat.surface.files import Name, Surface
from tests.otp.programs import ROOT

OTP_MODULES = ("otp", "otp.aio", "otp.sys", "otp.web.hosting")
BALLOT_MODULES = (
    "ballot.client",
    "ballot.cluster.embedded",
    "ballot.election.messages",
    "ballot.election.projections",
    "ballot.testing",
)
REFERENCE = ROOT / "docs/api/ballot-client.md"
MODULE_PREFIX = re.compile(r"\b(?:otp|ballot)(?:\.\w+)+\.(?=[A-Za-z_])")


def python_names() -> Surface:
    values = _public_values()
    public = {name for _, name in values}
    found: Surface = {}
    for name, value in values.items():
        if inspect.isclass(value):
            found |= _class(name, value, public)
        elif hasattr(value, "_fixture_function_marker"):
            returns = inspect.signature(value).return_annotation
            found[name] = {"kind": "fixture", **_hint(returns)}
        elif callable(value) and not typing.get_origin(value):
            found |= _callable(name, value, "function")
        elif inspect.ismodule(value):
            found[name] = {"kind": "module"}
        else:
            found[name] = {"kind": "value", "hint": stable_repr(value)}
    return found


def _public_values() -> dict[Name, object]:
    """Returns what docs/stability.md calls stable, by module and name."""
    names = {}
    for module in map(importlib.import_module, OTP_MODULES):
        listed = sorted(getattr(module, "_PUBLIC", ())) or getattr(module, "__all__", None)
        names[module] = listed or _own_names(module)

    # A released name counts even if it has left the docs, or is defined in another module now.
    recorded = files.read("python")

    def released(module: types.ModuleType) -> set[str]:
        return {name[1] for name in recorded if name[0] == module.__name__}

    plugin = entry_points(group="pytest11")["otp"].load()
    aliases = re.findall(r"^([A-Z]?[a-z]\w*)(?:: \w+)? = ", inspect.getsource(plugin), re.MULTILINE)
    names[plugin] = {*_own_names(plugin), *aliases, *released(plugin)}

    headings = re.findall(r"^### (\w+)", REFERENCE.read_text(encoding="utf-8"), re.MULTILINE)
    documented = {*headings, *(event.__name__ for event in EVENTS)}
    for module in map(importlib.import_module, BALLOT_MODULES):
        names[module] = (_own_names(module) & documented) | released(module)
    unknown = documented.difference(*names.values())
    assert not unknown, f"{REFERENCE.name} documents {unknown}: add the module to BALLOT_MODULES"

    return {
        (module.__name__, name): getattr(module, name)
        for module, its_names in names.items()
        for name in its_names
        if hasattr(module, name)
    }


def _own_names(module: types.ModuleType) -> set[str]:
    return {
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__
    }


def _class(name: Name, cls: type, public: set[str]) -> Surface:
    found = _callable(name, cls, "class")
    # Only a base that users can name matters to `except` and `isinstance`.
    bases = [b for b in cls.__mro__[1:-1] if b.__name__ in public or b.__module__ == "builtins"]
    if bases:
        found[name]["bases"] = sorted({base.__name__ for base in bases})
    if struct := getattr(cls, "__struct_config__", None):
        found[name] |= {"tag": stable_repr(struct.tag), "frozen": struct.frozen}
    elif issubclass(cls, Record):
        found[name] |= {"tag": "None", "frozen": True}
    for member in dir(cls):
        owner = next((base for base in cls.__mro__ if member in vars(base)), object)
        if member.startswith("_") or owner.__module__.split(".")[0] not in ("otp", "ballot"):
            continue
        path, value = (*name, member), vars(owner)[member]
        if isinstance(value, staticmethod | classmethod):
            found |= _callable(path, value.__func__, "method")
        elif isinstance(value, types.FunctionType):
            found |= _callable(path, value, "method")
        elif isinstance(value, property):
            returns = inspect.signature(value.fget).return_annotation
            found[path] = {"kind": "property", **_hint(returns)}
        elif isinstance(value, types.MemberDescriptorType):
            found[path] = {"kind": "field"}
        else:
            found[path] = {"kind": "value", "value": stable_repr(value)}
    if issubclass(cls, Record):
        found |= {(*name, field): {"kind": "field"} for field in cls.__match_args__}
    return found


def _callable(name: Name, function: typing.Callable, kind: str) -> Surface:
    found: Surface = {
        name: {"kind": f"async {kind}" if inspect.iscoroutinefunction(function) else kind}
    }
    if isinstance(function, typing.NewType):  # only some versions of Python give it a signature
        return found
    try:
        signature = inspect.signature(function)
    except TypeError, ValueError:  # such as an exception with the built-in constructor
        return found
    found[name] |= _hint(signature.return_annotation)
    parameters = [p for p in signature.parameters.values() if p.name not in ("self", "cls")]
    for position, one in enumerate(parameters):
        stars = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind)
        facts = found[*name, f"({stars or one.name})"] = _hint(one.annotation)
        if stars:
            continue
        facts["passed"] = one.kind.name.lower()
        if one.kind is not one.KEYWORD_ONLY:
            facts["position"] = position
        if one.default is one.empty:
            facts["required"] = True
        else:
            facts["default"] = stable_repr(one.default)
    return found


def _hint(annotation: object) -> files.Facts:
    if annotation is inspect.Parameter.empty:
        return {}
    is_plain_class = inspect.isclass(annotation) and not typing.get_args(annotation)
    shown = MODULE_PREFIX.sub("", annotation.__qualname__ if is_plain_class else str(annotation))
    return {"hint": re.sub(r"typing\.|collections\.abc\.|'", "", shown).replace("NoneType", "None")}


def stable_repr(value: object) -> str:
    """Describes a value without addresses, private names, or anything of this machine."""
    if isinstance(value, type | types.FunctionType):
        return value.__qualname__
    if type(value).__module__.startswith("otp.") and type(value).__name__ not in otp.__all__:
        return "<private>"
    shown = re.sub(r" at 0x[0-9a-f]+", "", repr(value))
    if shown.startswith("environ("):
        return "os.environ"
    shown = re.sub(r"(?<=')/[^']*/(?=(?:otp|ballot)/)", "", shown)  # where the package is installed
    return MODULE_PREFIX.sub("", shown)
