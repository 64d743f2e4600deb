"""A node imports `otp.upgrade` at its start if it can be upgraded, and otherwise never."""

import subprocess
import sys

import pytest

from tests.otp.programs import environ
from tests.otp.upgrade.shops import COMMAND_SECONDS_MAX

pytestmark = pytest.mark.long

ONE_CALL = """
import otp

class Greeter(otp.Actor):
    def greet(self):
        return "hello"

if __name__ == "__main__":
    with otp.start(otp.Supervisor("root", [otp.ChildSpec("greeter", Greeter)])) as node:
        node.ref(Greeter, "greeter").greet()
"""


def imports_of_all_processes(shop, *arguments: str) -> str:
    """Runs Python until it exits, and returns its list of imports with those of its children."""
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=shop.folder,
        env=environ(PYTHONPROFILEIMPORTTIME="1"),
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=True,
    ).stderr


def test_a_node_of_otp_start_imports_nothing_for_upgrades(shop):
    shop.write("main.py", ONE_CALL)

    imports = imports_of_all_processes(shop, "main.py")

    assert "otp.node.node" in imports  # so the node's process is in the list
    assert "otp.upgrade" not in imports


def test_a_node_of_otp_run_imports_the_upgrader_before_any_request(shop):
    shop.declare("{id: once, command: [sleep, '0.2'], restart: temporary, essential: true}")

    assert "otp.upgrade.upgrader" in imports_of_all_processes(shop, "-m", "otp", "run")
