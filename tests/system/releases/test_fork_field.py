"""Saved sources and deploys hold with either value of `fork`."""

import pytest

pytestmark = pytest.mark.long
NO_FORK = "\nos.register_at_fork(after_in_child=lambda: os._exit(9))"
SCAN = "\ndict(os.environ)"


@pytest.mark.parametrize(
    ("fields", "code", "method"),
    [
        ({"fork": False}, NO_FORK, "interpreter"),
        ({"fork": True, "env": {"COLOUR": "red"}}, SCAN, "fork"),
    ],
    ids=["false", "true"],
)
def test_restart_deploy_and_rollback(project, fields, code, method):
    project.code(1, code)
    node = project.run({"id": "carts", "start": "shop:Carts", **fields})
    project.code(2, code)
    node.restart("carts")
    assert project.versions("carts") == [1]
    assert project.actor("carts").add() == 1
    assert not project.deploy().problem
    assert project.versions("carts") == [2]
    assert project.actor("carts").add() == 2
    row = node.processes()[-1]
    assert row.start_method == method

    project.code(3, "\ndef (")
    assert "SyntaxError" in project.deploy().problem
    assert node.processes()[-1].pid == row.pid
    assert not project.rollback().problem
    assert project.versions("carts") == [1]
