from __future__ import annotations

import copy
import inspect
import pickle
from typing import Any

import pytest

from otp.core import errors
from otp.core.errors import OtpError, Problem
from otp.core.messages import Reason

CALL: dict[str, Any] = {"what": "call Add", "to": "counter"}
CASES: list[tuple[type[OtpError], dict[str, Any], type[BaseException], str]] = [
    (
        errors.AlreadyRegistered,
        {"registry": "rooms", "key": "lobby", "holder": "<1.2@a>"},
        LookupError,
        "register 'lobby' in 'rooms': the key already belongs to <1.2@a>",
    ),
    (
        errors.TaskFailed,
        {"task": "square", "reason": Reason("killed")},
        RuntimeError,
        "task square failed: killed",
    ),
    (
        errors.Unexpected,
        {"what": "ChildExited of a", "seen": "ChildExited"},
        AssertionError,
        "unexpected ChildExited of a: ChildExited",
    ),
    (
        errors.CallTimeout,
        CALL | {"seconds": 5.0},
        TimeoutError,
        "call Add to counter: no reply within 5 s; the request may still be processed",
    ),
    (
        errors.NoProcess,
        CALL,
        LookupError,
        "call Add to counter: no such process; the request was not processed",
    ),
    (
        errors.ServerDown,
        CALL | {"reason": Reason("crash", "ValueError: n")},
        OtpError,
        "call Add to counter: the server exited before it replied (crash: ValueError: n); "
        "the request may have been processed",
    ),
    (
        errors.NodeDown,
        CALL | {"node": "MI-A-1"},
        OtpError,
        "call Add to counter: connection to node MI-A-1 lost before the reply; "
        "the request may have been processed",
    ),
    (
        errors.NodeDown,
        CALL | {"node": "MI-A-1", "sent": False},
        OtpError,
        "call Add to counter: node MI-A-1 is not connected; the request was not sent",
    ),
    (
        errors.Disconnected,
        CALL,
        OtpError,
        "call Add to counter: connection lost before the reply; "
        "the request may have been processed",
    ),
    (
        errors.Overloaded,
        CALL | {"limit": "8 MiB"},
        OtpError,
        "call Add to counter: queue full (8 MiB); nothing was sent, retry later",
    ),
    (
        errors.Undecodable,
        CALL | {"problem": "it takes no Add"},
        ValueError,
        "call Add to counter: it takes no Add; the message was not processed",
    ),
    (
        errors.NotRestarted,
        CALL | {"seconds": 5.0},
        TimeoutError,
        "call Add to counter: it was not restarted within 5 s; the request was not processed",
    ),
    (
        errors.RemoteError,
        {"what": "Shop.pay", "problem": "NoProcess: no bank"},
        OtpError,
        "Shop.pay raised NoProcess: no bank",
    ),
    (
        errors.HookFailed,
        {
            "what": "call Shop.pay",
            "hook": "Tenant.run",
            "problem": "KeyError: 1",
            "processed": True,
        },
        OtpError,
        "call Shop.pay: the hook Tenant.run failed (KeyError: 1); the method has already run",
    ),
    (
        errors.SomeFailed,
        {"what": "call Model.load", "results": {"m/0": 1}, "errors": dict.fromkeys("abcdefg")},
        OtpError,
        "call Model.load failed for a (NoneType), b (NoneType), c (NoneType), d (NoneType), "
        "e (NoneType), and 2 more; 1 succeeded",
    ),
    (
        errors.StreamClosed,
        {"to": "model", "seconds": 60.0},
        OtpError,
        "model has closed the stream: it was not read for 60 s; "
        "read faster, or raise `stream_timeout`",
    ),
    (
        errors.StartError,
        {"who": "root/counter", "reason": "no memory"},
        RuntimeError,
        "root/counter did not start: no memory",
    ),
    (
        errors.WrongVersion,
        {"node": "0.8.0", "ours": "0.10.0", "step": "restart it"},
        OtpError,
        "the node runs otp 0.8.0 and this is 0.10.0, which are more than one release apart; "
        "restart it",
    ),
    (
        errors.NotRunning,
        {"where": "/run/x", "problem": "no such file"},
        OtpError,
        "no node answers at /run/x (no such file); start it, or check the path",
    ),
    (
        errors.NotRunning,
        {"where": "/run/x", "problem": "no such file", "ended": "root gave up"},
        OtpError,
        "the node at /run/x has exited: root gave up",
    ),
    (
        errors.SupervisorError,
        {"request": "delete_child", "supervisor": "pool", "child": "w1", "reason": "running"},
        OtpError,
        "delete_child w1 at pool: the child is running; terminate it first",
    ),
    (
        errors.SpecError,
        {"problems": [Problem("is wrong", "a.yaml", 3, 7), Problem("is bad", path="root/a.name")]},
        ValueError,
        "a.yaml:3:7: is wrong\nroot/a.name: is bad",
    ),
]


@pytest.mark.parametrize(("error", "fields", "builtin", "message"), CASES)
def test_an_error_has_a_message_its_fields_and_a_fitting_builtin_base(
    error: type[OtpError], fields: dict[str, Any], builtin: type[BaseException], message: str
) -> None:
    raised = error(**fields)
    assert str(raised) == message
    assert {name: getattr(raised, name) for name in fields} == fields
    assert isinstance(raised, builtin)


@pytest.mark.parametrize(
    "error", [errors.ServerDown, errors.NodeDown, errors.Disconnected, errors.NotRunning]
)
def test_a_crash_elsewhere_is_not_mistaken_for_an_unreadable_file(error: type[OtpError]) -> None:
    assert error.__bases__ == (OtpError,)


@pytest.mark.parametrize("clone", [copy.copy, lambda e: pickle.loads(pickle.dumps(e))])
@pytest.mark.parametrize(("error", "fields", "builtin", "message"), CASES)
def test_an_error_survives_pickling(
    error: type[OtpError],
    fields: dict[str, Any],
    builtin: type[BaseException],
    message: str,
    clone: Any,
) -> None:
    raised = error(**fields)
    raised.add_note("seen by the mailroom")
    again = clone(raised)
    assert type(again) is error
    assert str(again) == message
    assert again.__dict__ == raised.__dict__


def test_every_error_is_in_the_table_above() -> None:
    defined = {
        value
        for value in vars(errors).values()
        if inspect.isclass(value) and issubclass(value, OtpError) and value is not OtpError
    }
    assert defined == {case[0] for case in CASES}


def test_signals_to_the_runtime_are_not_errors_and_survive_pickling() -> None:
    assert not issubclass(errors.Ignore, OtpError)
    stop = pickle.loads(pickle.dumps(errors.Stop("disk full")))
    assert not isinstance(stop, OtpError)
    assert stop.reason == "disk full"
    assert errors.Stop().reason == "normal"


def test_a_problem_without_a_line_names_its_file() -> None:
    assert str(Problem("is empty", "a.yaml")) == "a.yaml: is empty"
    assert str(Problem("is empty")) == "is empty"


def test_a_detail_replaces_the_explanation_of_the_reason() -> None:
    fields = {"request": "start_child", "supervisor": "root", "child": "a"}
    known = errors.SupervisorError(**fields, reason="bad_spec", detail="no id")
    assert str(known) == "start_child a at root: bad_spec: no id"
    assert str(errors.SupervisorError(**fields, reason="odd")) == "start_child a at root: odd"
