"""The folders and the interpreter that a tree's workers come from."""

from __future__ import annotations

from pathlib import Path

import pytest

import otp
from otp.spec.code_path import worker_folders


@pytest.fixture(autouse=True)
def folders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for file in ("a/kiosk.py", "a/json.py", "b/kiosk.py", "b/src/kiosk.py"):
        Path(file).parent.mkdir(exist_ok=True)
        Path(file).touch()


@pytest.mark.parametrize(
    ("fields", "found"),
    [
        ("start: 'kiosk:Till', cwd: a, watch: ['*.py']", ["a"]),
        ("start: 'kiosk:Till', cwd: b, env: {PYTHONPATH: 'lib:src'}", ["b/src"]),
        ("start: 'json:loads', cwd: a", []),
        ("start: 'nowhere:Till', cwd: a", []),
    ],
)
def test_the_folder_of_a_worker_is_the_last_resort(tmp_path, fields, found):
    tree = otp.loads(f"{{id: r, children: [{{id: w, {fields}}}]}}", imports=False)
    assert worker_folders(tree) == [str(tmp_path / folder) for folder in found]


def test_two_workers_cannot_have_different_modules_of_one_name():
    children = [otp.ChildSpec(name, "kiosk:Till", cwd=name) for name in "ab"]
    with pytest.raises(otp.SpecError, match="b needs the module 'kiosk'"):
        otp.check(otp.Supervisor("r", children=children))


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"release": "current", "python": "current/python"}, "release"),
        ({"release": "a", "python": "a/python"}, "python"),
        ({"release": 5}, "release"),
        ({"python": "a\0"}, "python"),
    ],
)
def test_a_missing_release_is_the_only_problem(options, field):
    tree = otp.Supervisor("r", children=[otp.ChildSpec("w", "kiosk:Till")])
    with pytest.raises(otp.SpecError) as caught:
        otp.start(tree, **options)
    assert [problem.path for problem in caught.value.problems] == [f"r.node.{field}"]
