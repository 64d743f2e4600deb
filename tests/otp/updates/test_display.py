"""Updates write to their progress display, but decide from their state."""

import ast
from pathlib import Path

import pytest

import otp.updates
from otp.core import requests
from otp.core.tree import UpdateConfig, WireSupervisor
from tests.otp.updates.simulated_node import CRASH
from tests.otp.updates.test_crash_loops import TRIAL_SECONDS, Shop, program

RESULT = {"id", "state", "has_ended", "version"}
"""These fields of `UpdateInfo` say which update it is, and how far it is in the queue."""
DISPLAY_FILES = {"progress.py", "deploy_report.py"}
WRITERS = ("progress.set", "summary.report")
READERS = {
    # They pass the display on to a command.
    "queue.py": {"begin", "cancel", "infos", "_answer_watchers", "_check_no_deploy"},
    # The others copy a part of it into a message, or back into the display.
    "code_change.py": {"await_result"},
    "groups.py": {"_warn"},
    "replace.py": {"_phase_restorer"},
    "restart.py": {"_note_kill"},
    "shard_guard.py": {"_show_wait"},
    "update.py": {"info"},
}


def readers(node, function=""):
    """Yields the names of the functions that read the display, other than to write it again."""
    match node:
        case ast.FunctionDef(name=name):
            function = name
        case ast.Call(func=called) if ast.unparse(called).endswith(WRITERS):
            return
        case ast.Assign(targets=[ast.Attribute(attr="info")]):
            return
        case ast.Attribute(attr=field) if field in RESULT:
            return
        case ast.Attribute(attr="info" | "events"):
            yield function
    for child in ast.iter_child_nodes(node):
        yield from readers(child, function)


@pytest.mark.long
def test_no_decision_reads_the_display():
    found = {}
    for file in Path(otp.updates.__file__).parent.glob("*.py"):
        names = set(readers(ast.parse(file.read_text("utf-8"))))
        if names and file.name not in DISPLAY_FILES:
            found[file.name] = names

    assert found == READERS, "a fact that decides something belongs in `Update`"


def test_a_trial_that_begins_again_is_shown_as_a_trial():
    children = (program("db"), program("web"))
    alone = UpdateConfig(group=False)
    node = Shop(WireSupervisor("shop", children, strategy="one_for_all", update=alone))
    node.updates.begin(requests.Update("x", restart=(("web",),), rolling=True))
    node.go_on_until(lambda: node.info.phase == "on trial")

    node.spawner.exit(node.supervisors.child("db").process, CRASH)
    node.go_on_until(lambda: node.info.phase == "waiting")
    node.go_on_until(lambda: node.info.phase != "waiting")

    assert (node.info.phase, node.info.waited) == ("on trial", 2 * TRIAL_SECONDS)
