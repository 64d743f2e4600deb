"""On a real node, the clerk of a group gets a note, or a new session and its old state."""

import pytest

from otp.core.requests import GetConditions
from tests.system.releases.test_deploys import next_tree

DESK = """
import uuid


class Printer(otp.Actor):
    def __init__(self, paper):
        self._session = uuid.uuid4().hex

    def log_in(self):
        return self._session


class Clerk(otp.Actor):
    def __init__(self):
        self._printer = self.otp.ref(Printer, "printer")
        self._session = self._printer.log_in()
        self._orders = 0

    def order(self):
        self._orders += 1
        return [self._printer.log_in() == self._session, self._orders]

    def on_hand_over(self):
        return self._orders

    def on_take_over(self, state):
        self._orders = state
"""


def desk(paper, **update):
    printer = {"id": "printer", "start": "shop:Printer", "args": {"paper": paper}}
    return printer, {"id": "clerk", "start": "shop:Clerk", "update": update}


@pytest.mark.long
def test_a_deploy_of_the_printer_names_the_clerk_or_replaces_it(project):
    project.release(1, DESK)
    project.run(*desk("A4"), strategy="rest_for_one")
    clerk = project.actor("clerk")

    def deploy(paper, **update):
        tree = next_tree(project, *desk(paper, **update), strategy="rest_for_one")
        info = project.deploy(tree=tree)
        assert info.state == "done", info.problem
        return [one.path for one in project.node.control.ask(GetConditions()).found]

    assert deploy("A3", group=False) == ["shop/clerk"]
    assert clerk.order() == [False, 1]

    assert deploy("A5") == []
    assert clerk.order() == [True, 2]
