"""What children share: a supervisor's `cwd` and `env_file`, and the address of a probe."""

from pathlib import Path
from typing import Any

import pytest

import otp
from otp.spec import diff, encode, tree_warnings
from otp.spec.replicas import expanded
from tests.otp.programs import write

TREE = """\
id: root
cwd: app
env_file: all.env
children:
  - {id: own, command: [x], cwd: /, env_file: own.env}
  - {id: inner, children: [{id: web, command: [x], replicas: 2}]}
"""


def test_children_inherit_and_a_reload_replaces_only_those_affected(tmp_path: Path) -> None:
    write(tmp_path, a_yaml=TREE, b_yaml=TREE.replace("app", "new"), own_env="B=own")
    with pytest.raises(otp.SpecError) as error:
        otp.load(tmp_path / "a.yaml")
    assert [problem.line for problem in error.value.problems] == [3]
    write(tmp_path, all_env="A=all\nB=all")
    old, new = (expanded(encode.tree(otp.load(tmp_path / f"{name}.yaml"))) for name in "ab")
    own = diff.spec_at(old, ("own",))
    web = diff.spec_at(old, ("inner", "web", "1"))
    assert (own.cwd, own.env_file.values) == ("/", {"A": "all", "B": "own"})
    assert (web.cwd, web.env_file.values) == (f"{tmp_path}/app", {"A": "all", "B": "all"})
    assert diff.changed_children(diff.plan(old, new)) == [("inner", "web", n) for n in "01"]


@pytest.mark.parametrize(
    ("replicas", "probe", "warns"),
    [
        (2, {"http": "http://localhost:8000/"}, True),
        (2, {"exec": ["curl", "localhost:8000"]}, True),
        (2, {"http": "http://localhost:900{replica}/"}, False),
        (None, {"http": "http://localhost:8000/"}, False),
        (None, {"tcp": "localhost:8000"}, True),
    ],
)
def test_a_probe_that_another_process_may_answer(
    replicas: int | None, probe: Any, warns: bool
) -> None:
    web = otp.ChildSpec(
        "web", command=["x"], socket="127.0.0.1:8000", replicas=replicas, liveness=probe
    )
    assert len([*tree_warnings.misdirected(otp.Supervisor("root", [web]))]) == warns
