"""The import contracts see only statements, so a module's name in a string needs a reason."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
NAME_IN_STRING = re.compile(r"""["']((?:otp|ballot)(?:\.\w+)+)(?:["':]|\.\{)""")
IMPORT_BY_STRING = re.compile(
    r"""(?: (?:import_module|__import__|resolve_name|imported) \( | sys\.modules (?:\[|\.get\() )
        \s* (?:name=)? f?" (?: otp | ballot | \.+\w+ | \{__\w+__\} ) (?:[.:]\w+)* "
        (?! \]\.__version__ )  # this only reads the number of the running version
    """,
    re.VERBOSE,
)


def modules_in(folder: Path) -> dict[str, Path]:
    files = [*folder.glob("otp/**/*.py"), *folder.glob("ballot/**/*.py")]
    return {
        ".".join(file.relative_to(folder).with_suffix("").parts).removesuffix(".__init__"): file
        for file in files
    }


@pytest.fixture(scope="module")
def sources() -> dict[str, str]:
    return {module: file.read_text("utf-8") for module, file in modules_in(ROOT).items()}


@pytest.mark.parametrize(
    "code",
    [
        'importlib.import_module("otp.client.handles.sent_handles").arrive()',
        'import_module(\n    "otp"\n)',
        'import_module("..client", __package__)',
        'import_module(f"{__package__}.client")',
        '__import__("ballot.web")',
        'pkgutil.resolve_name("otp.client.client:Client")',
        'sys.modules["otp"].Client',
    ],
)
def test_an_import_by_a_string_is_recognised(code: str) -> None:
    assert IMPORT_BY_STRING.search(code)


def test_none_of_our_modules_is_imported_by_a_fixed_string(sources: dict[str, str]) -> None:
    found = [module for module, source in sources.items() if IMPORT_BY_STRING.search(source)]
    assert found == [], "use an import statement, or let an upper layer supply the function"


def test_each_name_of_a_module_in_a_string_is_listed(sources: dict[str, str]) -> None:
    """Such a name could reach an import through a constant, a table or `partial`."""
    found = {
        (module, name)
        for module, source in sources.items()
        for name in NAME_IN_STRING.findall(source)
        if name in sources and name != module
    }
    lines = Path(__file__).with_name("named_modules.txt").read_text("utf-8").splitlines()
    rows = [line.split() for line in lines if line and not line.startswith("#")]
    listed = {(module, name) for module, *names in rows for name in names}

    advice = "use an import statement, or list it in tests/repository/named_modules.txt"
    assert sorted(found - listed) == [], advice
    assert sorted(listed - found) == [], "remove it from tests/repository/named_modules.txt"
