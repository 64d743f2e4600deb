"""New workers get a large container as it is now, and an unchanged one is not pickled again."""

import pytest

from otp.core import script, script_variables


class Script:
    """The variables of a script, and how often `table` was pickled."""

    def __init__(self, monkeypatch):
        self.variables = {"table": {n: [n] for n in range(20_000)}, "other": [7]}
        self.sender = script_variables.Sender(script.Program("test-1", self.variables, None))
        self.dumps = 0
        dump = self.sender._dump

        def counted(path, sent):
            self.dumps += path == "table"
            return dump(path, sent)

        monkeypatch.setattr(self.sender, "_dump", counted)

    def new_worker(self):
        """Returns the variables of a worker that starts now."""
        bundle = self.sender.bundle(frozenset(["table", "other"]), script.Snapshot())
        script.load("test-1", 0, bundle.variables, b"N.")
        return script.all_known().pop("test-1").variables


@pytest.fixture
def program(monkeypatch):
    found = Script(monkeypatch)
    assert found.new_worker()["table"] == found.variables["table"]
    return found


def test_an_unchanged_container_is_pickled_once(program):
    assert program.new_worker()["table"] == program.variables["table"]
    assert program.dumps == 1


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
