"""A program outside the release must stay up as well, if a deploy adds it."""

import pytest

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}


def test_a_deploy_fails_if_such_a_program_dies_at_once(project):
    project.release(1)
    project.run(CARTS, production=True)
    dies = {"id": "cache", "command": ["false"], "cwd": "/", "update": {"stable_for": 30}}
    project.tree(CARTS, dies, production=True)

    done = project.otp("deploy", str(project.release(2)))

    assert done.returncode == 1
    assert "shop/cache exited" in done.stderr
