"""The notice about setup at a script's top level: when it appears, and that it never fails."""

import io
import os
import subprocess
import sys
import types
import warnings
from importlib.machinery import SourceFileLoader

import pytest

from otp.tasks import lost_setup

LIBRARY = """
RATE = 0
TABLE = {}
class Rules: pass
def gross(net): return net
"""
GUARD = 'if __name__ == "__main__":'
RATE = "taxes.RATE = 19"


@pytest.fixture(autouse=True)
def library(monkeypatch):
    """Provides some modules that are not in the standard library."""
    for name in ("taxes", "plugin", "shop", "shop.taxes", "shop.plugin"):
        module = types.ModuleType(name)
        exec(LIBRARY, vars(module))
        module.__path__ = []
        monkeypatch.setitem(sys.modules, name, module)
        if "." in name:
            setattr(sys.modules["shop"], name.removeprefix("shop."), module)
    monkeypatch.setattr(sys, "argv", ["job.py"])
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(lost_setup, "_checked", {})


def check(source):
    """Runs a script. Exactly the lines that end in "# lost" must be found."""
    variables = {"__name__": "__main__", "__package__": "shop"}
    exec(source, variables)
    marked = [n for n, line in enumerate(source.split("\n"), 1) if line.endswith("# lost")]
    assert sorted(lost_setup.lost_lines(source, variables, sys.modules)) == marked


@pytest.mark.parametrize(
    "source",
    [
        "import taxes as t\nt.RATE = 19  # lost",
        "import shop.taxes\nshop.taxes.RATE = 19  # lost",
        "import shop.taxes as t\nt.RATE: int = 19  # lost",
        "from shop import taxes\ntaxes.RATE += 1  # lost",
        "from . import taxes\ntaxes.TABLE['a'] = 1  # lost",
        "import taxes; taxes.Rules.strict = True  # lost",
        "import taxes\nx, (y, *taxes.RATE) = 1, (2, 3)  # lost",
        "import taxes\nx = taxes.RATE = 1  # lost",
        "import taxes\ntaxes.TABLE[str(object=1)] = dict(a=int(), b=dict(c=1), d=2)  # lost",
        "import taxes\nfor taxes.RATE in [1]: pass  # lost",
        "import taxes\nsetattr(taxes, 'RATE', 1)  # lost\ndel taxes.RATE  # lost",
        "import taxes\nfor name in 'ab':\n    setattr(taxes.Rules, name, 1)  # lost",
        "import taxes\nif not taxes.RATE:\n\n# a comment\n    taxes.RATE = 1  # lost",
        "import taxes\ntry:\n    1 / 0\nexcept Exception:\n    taxes.RATE = 1  # lost",
        "import io, taxes\nwith io.StringIO():\n\ttaxes.RATE = 1  # lost",
        "import taxes\nother = taxes\nother.RATE = 1  # lost",
        "taxes = __import__('taxes')\ntaxes.RATE = 1  # lost",
        "import taxes\ntaxes.RATE = 1  # lost\ndel taxes",
        "import sys\nsys.modules['taxes'].RATE = 1  # lost",
        "import taxes\n'''\ndef f(\n'''\ntaxes.TABLE = {  # lost\n'#': ')',\n}\nx = \\\n1",
        "from taxes import Rules\nRules.strict = True  # lost\ndef f(): return Rules",
        "from taxes import TABLE\nTABLE['a'] = 1  # lost",
        "from taxes import TABLE\nTABLE['a'] = 1\ndef f(): return TABLE",
        "from taxes import TABLE\nTABLE['a'] = 1\nif TABLE:\n    def f(): return TABLE",
        "import taxes\ntaxes = taxes.Rules()\ntaxes.rate = 1",
        "import taxes\nrules = taxes.Rules()\nrules.rate = taxes.RATE",
        "import taxes\ntable = {}\ntable[taxes.RATE] = 1",
        "import taxes\ntaxes.Rules().rate = 1",
        "import taxes\ndef f():\n    taxes.RATE = 1",
        "import taxes\nif taxes:\n    def f(): taxes.RATE = 1",
        "import taxes\nprint(taxes)\n'''\ntaxes.RATE = 1\n'''\n# taxes.RATE = 1",
        "import os\nos.environ['SCAN'] = '1'\ndel os.environ['SCAN']",
        "from os import environ as e\ne['SCAN'] = '1'\ndel e['SCAN']",
        "import sys\nsys.path[:0] = ['a']\nsys.path += ['b']\nsys.argv[0] = 'c'",
        "import sys\nif not sys:\n    sys.modules[__name__].x = 1",
        "import sys\nif not sys:\n    setattr(sys.modules[__name__], 'x', 1)",
    ],
)
def test_assignments(source):
    check(source)


@pytest.mark.parametrize(
    "source",
    [
        "import plugin  # lost",
        "import json, plugin as p  # lost",
        "import plugin  # the plugin registers itself  # lost",
        "import plugin  # lost\ndef f(x):\n    'Uses plugin.'\n    return x.plugin, x['plugin']",
        "import shop.taxes\nimport shop.plugin  # lost\nshop.taxes.gross(1)",
        "from shop import (\n    taxes,\n    plugin,  # lost\n)\ntaxes.gross(1)",
        "import plugin  # lost\ndict(plugin=1)",
        "from .plugin import Rules  # lost",
        "from plugin import *  # lost",
        "try:\n    import plugin  # lost\nexcept ImportError:\n    pass",
        "try:\n    import is_not_installed\nexcept ImportError:\n    pass",
        "from __future__ import annotations\nimport json, os.path, otp\nfrom otp import Actor",
        "from taxes import Rules, gross\ngross(1)",
        "import shop\nfrom shop.taxes import gross\ngross(1)",
        "from taxes import *\ndef f(): return gross(1)",
        "import taxes\n@taxes.gross\ndef f(): pass",
        "import taxes\ndef f(): return f'{taxes.RATE:>3}'",
        "import taxes\ndef f(rules: 'taxes.Rules'): pass",
        "from taxes import Rules\ndef f() -> list['Rules']: pass",
        "from taxes import Rules\nclass A:\n    rules: 'Rules | None' = None",
        "import typing, taxes\ntyping.cast('taxes.Rules', 1)",
        "from taxes import gross\n__all__ = ['gross']",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import plugin",
        "import typing as t\nif t.TYPE_CHECKING:\n    pass\nelse:\n    import plugin  # lost",
        "import plugin\ndef f():\n    import plugin",
        f"import taxes\n{GUARD}\n    taxes.gross(1)\n    import plugin",
        f"{GUARD}\n    pass\nelse:\n    import for_workers  # lost",
    ],
)
def test_imports(source):
    check(source)


@pytest.mark.parametrize(
    "guard",
    [
        GUARD,
        "if __name__=='__main__' :",
        'if "__main__" == __name__:',
        'if (__name__ == "__main__"):',
        'if __name__ in ("__main__", "builtins"):',
        'if __name__ == "__main__" and taxes:',
        'if not __name__ != "__main__":',
        'if __name__.endswith("__main__"):',
        'if __name__ != "__mp_main__":',
        'if not taxes:\n    pass\nelif __name__ == "__main__":',
        'IS_MAIN = __name__ == "__main__"\nif IS_MAIN:',
    ],
)
def test_only_what_spawn_would_run_counts(guard):
    check(f"import taxes\n{guard}\n    {RATE}")
    check(f"import taxes\n{guard}\n    {RATE}\nelse:\n    {RATE}  # lost\n{RATE}  # lost")


@pytest.mark.parametrize("test", ['!= "__main__"', 'in {"__main__", "__mp_main__"}'])
def test_a_condition_that_holds_in_workers_is_no_guard(test):
    check(f"import taxes\nif __name__ {test}:\n    {RATE}  # lost\nelse:\n    {RATE}")


def test_a_module_that_its_package_imports_is_not_lost(tmp_path, monkeypatch):
    (tmp_path / "kit").mkdir()
    (tmp_path / "kit/__init__.py").write_text("from . import core")
    (tmp_path / "kit/core.py").touch()
    (tmp_path / "kit/extra.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    try:
        check("import kit.core as a\nimport kit.extra as b  # lost\nimport kit\nkit.__doc__")
    finally:
        for name in ("kit", "kit.core", "kit.extra"):
            sys.modules.pop(name, None)


def test_a_long_sum_hides_nothing():
    check(f"import taxes, shop\ntotal = shop.RATE{' + shop.RATE' * 1000}\n{RATE}  # lost")


# ---------------------------------------------------------------- the line on stderr

SCRIPT = f"import taxes\n{RATE}\n".encode()


@pytest.fixture
def as_main(tmp_path, monkeypatch):
    def install(content=SCRIPT, name="job.py"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        main = types.ModuleType("__main__")
        main.__file__ = str(path)
        main.__loader__ = SourceFileLoader("__main__", str(path))
        monkeypatch.setitem(sys.modules, "__main__", main)
        return main

    return install


def test_each_script_gets_one_line_that_names_the_target_and_the_option(as_main, capsys):
    main = as_main(b"import plugin\n" + SCRIPT)
    lost_setup.mention_once()
    lost_setup.mention_once()
    [line] = capsys.readouterr().err.splitlines()
    assert f"line 3 of {main.__file__}, which changes taxes.RATE (nor line 1)" in line
    assert "otp.ProcessPoolExecutor or run_script=True" in line
    assert "fork=True" in line

    as_main(name="other.py")
    lost_setup.mention_once()
    assert "other.py" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "effect"),
    [
        ("import taxes; taxes.URL = 'postgresql://shop:horse@db'", "changes taxes.URL"),
        ("import taxes; taxes.TABLE['horse'] = 1", "changes taxes.TABLE"),
        ("import taxes; taxes.TABLE['horse'].owner = 1", "changes taxes.TABLE"),
        ("import taxes; setattr(taxes, 'password', 'horse')", "changes taxes.password"),
        ("import taxes; setattr(taxes, str('horse'), 1)", "changes taxes"),
        ("import taxes; url = 'horse'; taxes.RATE += 1", "changes taxes.RATE"),
        ("import taxes; del taxes.TABLE['horse']", "changes taxes.TABLE"),
        ("import plugin  # the password is horse", "imports plugin"),
    ],
)
def test_the_notice_never_has_a_value(as_main, capsys, line, effect):
    main = as_main(line.encode())

    lost_setup.mention_once()

    said = capsys.readouterr().err
    assert f"line 1 of {main.__file__}, which {effect}. " in said
    assert "horse" not in said


def test_a_thread_that_outlives_the_last_line_gets_the_notice(as_main, capsys):
    del as_main().__file__
    lost_setup.mention_once()
    assert "taxes.RATE" in capsys.readouterr().err


def test_the_main_module_of_a_package_gets_advice_that_works_there(as_main, capsys):
    as_main(name="shop/__main__.py")
    lost_setup.mention_once()
    assert "initializer" in capsys.readouterr().err


def test_the_line_has_a_limit(as_main, capsys):
    as_main(b"import taxes\n" + (b"taxes.RATE = 1\n") * 100)
    lost_setup.mention_once()
    assert "taxes.RATE (nor line 3, 4, 5, 6, 7, ...)" in capsys.readouterr().err


@pytest.mark.parametrize(
    "content",
    [
        "# coding: latin-1\nimport taxes\ntaxes.RATE = 'é'\n".encode("latin-1"),
        "\ufeff\r\nimport taxes\r\ntaxes.RATE = 'é'".encode(),
        "'\f\u2028'\nimport taxes\ntaxes.RATE = 'é'\ntaxes.X = '\\d'\n".encode(),
        b"\nimport taxes\ntaxes.RATE = 1\ndef f(x): return '\\d', 1if x else 2\n",
    ],
)
@pytest.mark.parametrize("action", ["error", "always"])
def test_encodings_and_warnings_change_nothing(as_main, capsys, content, action):
    main = as_main(content)
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter(action)
        lost_setup.mention_once()
    assert f"line 3 of {main.__file__}, which changes taxes.RATE" in capsys.readouterr().err
    assert shown == []


@pytest.mark.parametrize(
    ("content", "name", "variables"),
    [
        (SCRIPT, "lib/site-packages/tool/__main__.py", {}),
        (SCRIPT, "bin/tool", {}),
        (SCRIPT, "job.pyc", {}),
        (SCRIPT, "streamlit_page.py", {"__loader__": None}),
        (SCRIPT, "job.py", {"__file__": None}),
        (SCRIPT, "job.py", {"__file__": "<stdin>"}),
        (SCRIPT, "job.pyz", {"__file__": "job.pyz/__main__.py"}),
        (SCRIPT + b"import (", "job.py", {}),
        pytest.param(SCRIPT + b"-" * 10_000 + b"1", "job.py", {}, id="too deep to parse"),
        (SCRIPT + b"\xff\0", "job.py", {}),
    ],
)
def test_it_is_silent_without_a_script_of_the_user(
    as_main, capsys, monkeypatch, tmp_path, content, name, variables
):
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    vars(as_main(content, name)).update(variables)
    lost_setup.mention_once()
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("is_none", [False, True])
def test_it_needs_no_stderr(as_main, capsys, monkeypatch, is_none):
    as_main()
    closed = io.StringIO()
    closed.close()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", None if is_none else closed)
        lost_setup.mention_once()
    assert capsys.readouterr() == ("", "")


@pytest.mark.long
def test_a_real_script_gets_the_notice_and_survives_a_full_disk(tmp_path):
    script = tmp_path / "job.py"
    script.write_text(
        "import json\nfrom otp.tasks import lost_setup\njson.x = 1\nlost_setup.mention_once()"
    )
    command = [sys.executable, "-W", "error", str(script)]
    buffered = os.environ | {"PYTHONUNBUFFERED": ""}
    done = subprocess.run(command, env=buffered, capture_output=True, text=True, check=True)
    assert "changes json.x" in done.stderr

    with open("/dev/full", "wb") as full:
        assert subprocess.run(command, env=buffered, stderr=full, check=False).returncode == 0
