"""New workers get a large container as it is now, and plain data takes the fast way."""

import pytest

from otp.core import script
from otp.core.script_pickler import VariablePickler
from otp.core.variables import script_variables


class Script:
    def __init__(self):
        self.variables = {"table": {n: [n] for n in range(20_000)}, "other": [7]}
        self.sender = script_variables.Sender(script.Program("test-1", self.variables, None))

    def new_worker(self):
        """Returns the variables of a worker that starts now."""
        bundle = self.sender.bundle(frozenset(["table", "other"]), script.Snapshot())
        script.load("test-1", 0, bundle.variables, b"N.")
        return script.all_known().pop("test-1").variables


@pytest.fixture
def program():
    found = Script()
    assert found.new_worker()["table"] == found.variables["table"]
    return found


def test_plain_data_needs_no_python_code_for_its_items(program, monkeypatch):
    items = []
    monkeypatch.setattr(VariablePickler, "persistent_id", lambda _, item: items.append(item))
    assert program.new_worker()["table"] == program.variables["table"]
    assert len(items) < 100


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "check"),
    [
        ("table[19_999][0] = 0", "table[19_999] == [0]"),
        ("table[1][0] = True", "table[1][0] is True"),
        ("table[7] = other", "table[7] is other"),
        ("other = table[7]", "table[7] is other"),
        ("table[1] = table[2] = [1]", "table[1] is table[2]"),
        ("table[1] = range(3)", "table[1] == range(3)"),
        ("table[1][0] = (other,)", "table[1][0][0] is other"),
        ("other = table[1] = bytearray(1)", "table[1] is other"),
        ("table[range(3)] = 1", "table[range(3)] == 1"),
        ("table[1].append(table[1])", "table[1][1] is table[1]"),
        ("table[1] = table", "table[1] is table"),
        ("other = table", "other is table"),
    ],
)
def test_a_change_inside_reaches_the_next_worker(program, change, check):
    exec(change, {}, program.variables)
    assert eval(check, {}, program.new_worker())


@pytest.mark.long
def test_a_variable_that_was_replaced_by_an_equal_one_is_no_longer_inside(program):
    program.variables["table"][7] = program.variables["other"]
    program.new_worker()
    program.variables["other"] = [7]
    worker = program.new_worker()
    assert worker["table"][7] is not worker["other"]
