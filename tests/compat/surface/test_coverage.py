"""No command with `--json` is left out of `recorded/` by accident. This starts no node."""

from functools import cache

import pytest

from tests.compat.surface import files
from tests.compat.surface.commands import commands, exclusive_options
from tests.compat.surface.subjects import SUBJECTS

NOTHING = ["nothing"]
NEW = "it is not released yet; its subject runs it, so the next release records it"
EXCEPTIONS = {
    "otp exec": "`--json` has no effect: the output and the exit code are those of the command",
    "otp on-demand": "`--json` has no effect: the relay only writes to its log",
    "otp schema": "the schema is compared field by field, in otp-trees.txt",
    "ballot demo": "it needs a second cluster of eight nodes",
    "ballot nodes remove": "it needs a node that stays down, but `ballot cluster` restarts them",
}
"""The commands whose output is not recorded, with the reason. docs/stability.md lists them too."""


@cache
def commands_with_json():
    found = {" ".join(name[:-1]) for name in commands() if name[-1] == "--json"}
    return found | {f"otp durable {action}" for action in exclusive_options("otp", "durable")}


@cache
def outputs():
    """Returns the names of the recorded outputs that have JSON, such as `otp run -d`."""
    found = set()
    for subject in SUBJECTS:
        if subject.endswith("-outputs"):
            script = subject.partition("-")[0]
            for name, facts in files.read(subject).items():
                if len(name) == 1 and facts.get("prints", NOTHING) != NOTHING:
                    found.add(f"{script} {name[0].partition(':')[0]}")
    return found


def is_recorded(command):
    return any(f"{output} ".startswith(f"{command} ") for output in outputs())


def test_each_command_with_json_is_recorded_or_an_exception():
    missing = sorted(c for c in commands_with_json() if not is_recorded(c) and c not in EXCEPTIONS)
    assert not missing, 'see "Add a command" in tests/compat/README.md'


@pytest.mark.parametrize("command", EXCEPTIONS)
def test_an_exception_is_still_needed(command):
    assert command in commands_with_json()
    assert not is_recorded(command)

    if EXCEPTIONS[command] == NEW:
        assert (*command.split(), "--json") not in files.read("commands"), "it has been released"
