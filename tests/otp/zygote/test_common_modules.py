"""A worker that starts in a new interpreter has the modules of `preload`, as a fork has."""

from __future__ import annotations

import os

import pytest

import otp
from tests.otp.programs import SECONDS_MAX
from tests.otp.zygote.till_worker import Till

PLUG_IN = f"""
from {Till.__module__} import PAYMENTS, SETTINGS
PAYMENTS.append(__name__ + " in " + SETTINGS.get("TILL_CURRENCY", "EUR"))
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("plug_ins")
    (folder / "till_cash.py").write_text(PLUG_IN)
    (folder / "till_card.py").write_text(PLUG_IN)
    (folder / "till_neighbour.py").write_text("import otp\nclass Neighbour(otp.Actor): pass")
    children = [
        otp.ChildSpec("forked", Till),
        otp.ChildSpec("fresh", Till, env={"TILL_CURRENCY": "CHF"}),
        otp.ChildSpec("neighbour", "till_neighbour:Neighbour"),
    ]
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        tree = otp.Supervisor("root", children)
        with otp.start(tree, preload=["till_cash", "till_card"]) as node:
            yield node


def payments(node, name):
    return node.ref(Till, name, timeout=SECONDS_MAX).payments()


@pytest.mark.long
def test_plug_ins_register_in_order_and_see_the_workers_env(node):
    assert payments(node, "forked") == ["till_cash in EUR", "till_card in EUR"]
    assert payments(node, "fresh") == ["till_cash in CHF", "till_card in CHF"]


@pytest.mark.long
def test_a_later_pool_with_an_env_file_has_them(node, tmp_path):
    file = tmp_path / "till.env"
    file.write_text("TILL_CURRENCY=SEK")
    node.start_child("/", otp.Pool("tills", Till, size=1, env_file=str(file)))
    assert payments(node, "tills") == ["till_cash in SEK", "till_card in SEK"]


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_a_worker_of_another_user_does_not_start_without_them(node):
    with pytest.raises(otp.SupervisorError, match=r"preload: .*till_cash"):
        node.start_child("/", otp.ChildSpec("guest", Till, user="nobody"))


@pytest.mark.long
def test_a_new_interpreter_leaves_out_the_modules_of_other_workers(node):
    assert node.ref(Till, "forked", timeout=SECONDS_MAX).has_imported("till_neighbour")
    assert not node.ref(Till, "fresh", timeout=SECONDS_MAX).has_imported("till_neighbour")
