"""The help that an editor shows: it stands on its own, and its examples run.

`test_examples.py` runs the examples that are whole programs.
"""

from __future__ import annotations

import ast
import asyncio
import inspect
import os
import re
import textwrap
import threading

import pytest

import otp
import otp.aio
from otp.actor import signatures
from otp.client.aio_tasks import AsyncTask
from tests.otp import docstring_names as names

pytestmark = pytest.mark.long

POINTER = re.compile(r"(?:\bSee|^Like|[Tt]he same as(?: for)?|Raises as)\s+`[\w.]+`")
INDENTED = re.compile(r"::\n\n((?: {4}.*\n|\n)+)")
WITH_EXAMPLES = {
    "otp.Node": (
        "call ref cast send lane keys states kill expect start_child start_task deploy reload"
    ),
    "otp.aio.AsyncNode": "call ref cast send lane keys states expect start_task",
    "otp.GenServer": "call ref cast send send_after monitor link register",
    "otp": "Supervisor ChildSpec Pool start method AsyncRef Request Message From Down OtpError",
    "otp.aio": "start connect",
}


def public_docstrings():
    """Returns the docstrings of all public names, and those of the methods among them."""
    found, methods = {}, {}
    values = {f"{m.__name__}.{n}": getattr(m, n) for m in (otp, otp.aio) for n in m.__all__}
    for name, value in {**values, "AsyncTask": AsyncTask}.items():
        found[name] = inspect.getdoc(value) or ""
        if inspect.isclass(value):
            for member, function in inspect.getmembers(value, inspect.isfunction):
                if not member.startswith("_") and function.__module__.startswith("otp."):
                    methods[f"{name}.{member}"] = inspect.getdoc(function) or ""
    # An alias has no `__doc__` of its own: editors read the string that follows it.
    alias = re.search(r'^AsyncRef: .*\n"""(?s:(.*?))"""', inspect.getsource(signatures), re.M)
    return {**methods, **found, "otp.AsyncRef": alias[1]}, methods


DOCSTRINGS, METHODS = public_docstrings()


def examples():
    """Returns the short examples of the everyday names and their methods, each only once."""
    everyday = {
        f"{module}.{n}" for module in ("otp", "otp.aio") for n in WITH_EXAMPLES[module].split()
    }
    found = {}
    for owner in WITH_EXAMPLES:
        for name, text in DOCSTRINGS.items():
            if name.rpartition(".")[0] == owner and (name in METHODS or name in everyday):
                for block in INDENTED.findall(text + "\n"):
                    found.setdefault(textwrap.dedent(block).strip(), name)
    return [pytest.param(code, id=name) for code, name in found.items()]


def test_no_method_sends_its_reader_elsewhere():
    assert len(METHODS) > 200
    assert [name for name, text in METHODS.items() if not text or POINTER.search(text)] == []


def test_each_example_is_indented():
    """The formatter removes the indent unless text follows. The example is then shown as prose."""
    assert [name for name, text in DOCSTRINGS.items() if re.search(r"::\n\n\S", text)] == []


def test_the_everyday_names_have_examples():
    wanted = [f"{owner}.{n}" for owner, some in WITH_EXAMPLES.items() for n in some.split()]
    assert [name for name in wanted if not INDENTED.search(DOCSTRINGS[name] + "\n")] == []


def test_help_explains_the_settings_of_an_actor():
    settings = otp.Actor.__annotations__.keys() - {"otp"}
    assert set(re.findall(r"- `(\w+)`:", otp.Actor.__doc__)) == settings


def test_every_option_of_a_node_is_a_keyword_of_start(monkeypatch):
    options = {name: object() for name in otp.NodeOptions.__struct_fields__}
    monkeypatch.setitem(otp.start.__globals__, "launch", lambda kind, tree, **passed: passed)

    assert options.keys() <= inspect.signature(otp.start).parameters.keys()
    assert otp.start(None, **options) == {"log": None, "environ": None, **options}
    assert otp.start(None) == {"log": None, "environ": None}


def children_for(code, folder):
    """Returns only the children that an example uses, since each one costs a process."""
    template = otp.ChildSpec("room", names.Room)
    durable = {"dir": str(folder), "shards": 1}
    children = {
        "self.": otp.ChildSpec("runner", names.Runner, restart="temporary"),
        '"cache"': otp.ChildSpec("cache", names.Cache),
        '"calculator"': otp.ChildSpec("calculator", names.Calculator),
        '"accounts"': otp.ChildSpec("accounts", names.Account, durable=durable),
        '"thumbs"': otp.Pool("thumbs", names.Thumbnailer, size=1),
        '"rooms"': otp.Supervisor("rooms", strategy="simple_one_for_one", children=[template]),
        "start_task|async_stream": otp.task_supervisor("tasks"),
    }
    return [child for pattern, child in children.items() if re.search(pattern, code)]


@pytest.mark.parametrize("code", examples())
def test_an_example_runs(code, request, tmp_path, monkeypatch):
    scope = {**vars(names), "__name__": "example", "os": os, "threading": threading}
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    compiled = compile(code, "<example>", "exec", flags, dont_inherit=True)
    awaits = compiled.co_flags & inspect.CO_COROUTINE

    if "release=" in code:
        monkeypatch.chdir(tmp_path)
        for number in (1, 2):
            os.makedirs(f"releases/{number}")
        os.symlink("releases/1", "current")
    if ".start(tree" in code:
        request.getfixturevalue("home")
        scope["tree"] = otp.Supervisor("root", children=[otp.ChildSpec("counter", names.Counter)])
        asyncio.run(eval(compiled, scope)) if awaits else exec(compiled, scope)
        return
    # The children of the shared node are not declared in its tree, so they cannot be scaled.
    grow = request.getfixturevalue("otp_start" if ".scale(" in code else "on_shared_node")
    if code.startswith("tree = "):
        exec(compiled, scope)
        node = grow(otp.Supervisor("root", children=[scope["tree"]]))
        assert all(child.process for child in node.which_children("root"))
        return

    node = grow(otp.Supervisor("root", children=children_for(code, tmp_path / "data")))
    if '"accounts"' in code:
        node.ref(names.Account, "accounts", key="ann", timeout=60).deposit(1)

    async def run_with_asyncio():
        async with otp.aio.connect(run_dir=node.run_dir) as async_node:
            await eval(compiled, {**scope, "node": async_node})

    if awaits:
        asyncio.run(run_with_asyncio())
    elif "self." in code and "node." not in code:
        node.call("runner", code, timeout=60)
    else:
        exec(compiled, {**scope, "node": node})
