"""The public names of otp: each has a docstring, and a place in the overview."""

from __future__ import annotations

import ast
import inspect
import pydoc
import re
import subprocess
import sys

import pytest

import otp
from otp.client.aio import AsyncNode


def test_the_overview_has_all_public_names_and_no_others() -> None:
    assert otp.__doc__ is not None
    words = set(re.findall(r"\w+", otp.__doc__.partition("Describe a tree\n")[2]))
    assert words >= otp._PUBLIC
    unknown = {w for w in words if re.fullmatch(r"[A-Z]\w*[a-z][A-Z]\w*", w)} - otp._PUBLIC
    assert not unknown


def test_type_checkers_see_the_same_names_as_programs() -> None:
    exported = {
        alias.asname
        for statement in ast.walk(ast.parse(inspect.getsource(otp)))
        if isinstance(statement, ast.ImportFrom)
        for alias in statement.names
        if alias.asname == alias.name
    }
    assert exported == otp._PUBLIC


def test_dir_hides_private_packages() -> None:
    listed = {name for name in dir(otp) if not name.startswith("__")}
    assert listed - {"testing", "web"} == otp._PUBLIC


@pytest.mark.parametrize("name", sorted(otp._PUBLIC))
def test_a_public_name_has_a_docstring_of_its_own(name: str) -> None:
    found = getattr(otp, name)
    text = vars(found).get("__doc__") if isinstance(found, type) else inspect.getdoc(found)
    assert text and text.strip()
    assert name in dir(otp)


@pytest.mark.parametrize(
    ("node", "names"),
    [
        (otp.Node, "ref call cast send lane whereis nodes lookup dispatch start_task processes"),
        (
            AsyncNode,
            "ref call cast send whereis nodes lookup dispatch start_task async_stream kill",
        ),
    ],
)
def test_help_lists_all_methods_of_a_node(node: type, names: str) -> None:
    text = pydoc.plain(pydoc.render_doc(node))
    assert [
        name for name in names.split() if not re.search(rf"^ \|  .*\b{name}\b.*\(", text, re.M)
    ] == []


@pytest.mark.long
@pytest.mark.parametrize("module", ["aio", "sys", "testing"])
def test_a_public_module_can_be_imported_by_its_name(module: str) -> None:
    code = f"import otp.{module}; assert otp.{module}.__name__ == 'otp.{module}'"
    subprocess.run([sys.executable, "-W", "error", "-c", code], check=True, timeout=60)


@pytest.mark.parametrize("base", [otp.Actor, otp.GenServer, otp.EventHandler])
def test_type_checkers_let_handlers_name_their_parameters(base: type) -> None:
    """Pyright reports an override with other names, unless the parameters are positional-only."""
    handlers = ("handle_call", "handle_cast", "handle_info", "handle_event")
    for name in (*handlers, "terminate", "on_message", "on_stop"):
        if (method := vars(base).get(name)) is not None:
            _, *parameters = inspect.signature(method).parameters.values()
            assert {each.kind for each in parameters} == {inspect.Parameter.POSITIONAL_ONLY}, name


def test_a_star_import_leaves_the_standard_pool_alone() -> None:
    names = {}
    exec("from concurrent.futures import ProcessPoolExecutor\nfrom otp import *", names)
    assert names["ProcessPoolExecutor"].__module__ == "concurrent.futures.process"
    assert otp._PUBLIC - names.keys() == {"ProcessPool"}  # pebble and pathos have this name too
