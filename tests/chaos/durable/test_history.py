"""The checker of the chaos run catches planted violations."""

import pytest

from tests.chaos.durable.history import Call, violations

CALLS = [Call("a", "1", "b", 0, 1, 1), Call("a", "2", "b", 2, 3, 2), Call("a", "", "", 4, 5, 2)]
LOGS = {"a": ["1", "2"], "b": ["1 received", "2 received"]}


def test_a_right_history_passes():
    assert list(violations(CALLS, LOGS)) == []


@pytest.mark.parametrize(
    ("calls", "logs", "text"),
    [
        ([], {"a": ["1"]}, "2 is lost"),
        ([], {"a": ["1", "2", "2"]}, "2 is too often"),
        ([], {"a": ["2", "1"]}, "does not fit"),
        ([], {"b": ["2 received", "1 received"]}, "not in order"),
        ([Call("a", "", "", 6, 7, 1)], {}, "missed an earlier change"),
        ([Call("a", "", "", 0, 1.5, 2)], {}, "seen a later change"),
    ],
)
def test_a_planted_violation_is_caught(calls, logs, text):
    assert text in "\n".join(violations(CALLS + calls, LOGS | logs))
