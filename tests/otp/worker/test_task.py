"""The rules of tasks, without processes."""

from __future__ import annotations

import pickle
import time
from typing import Any
from unittest.mock import Mock

import pytest

import otp
from otp.core.messages import NORMAL, Pid
from otp.worker.call import RunCall
from otp.worker.mailbox import PendingCall, disconnected
from otp.worker.task import ATTEMPTS_MAX, ServerTaskClient, Task, call_with_retries, run

REQUEST = RunCall(b"", None)


class Client:
    """Answers the request of a task with the given errors, then with 49."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.calls = 0

    def start_call(self, to: str, request: Any, timeout: float) -> PendingCall:
        call = PendingCall(0, to, request, timeout)
        if self.errors:
            call.failed(self.errors.pop(0))
        else:
            call.reply = pickle.dumps((49, None, None))
            call.settle()
        return call

    def call(self, to: str, request: Any, timeout: float) -> Any:
        self.calls += 1
        raise disconnected(request, to)

    def cast(self, to: str, message: Any) -> None:
        raise disconnected(message, to)

    def wait(self, replies: list[PendingCall], deadline: float) -> None:
        assert any(reply.settled for reply in replies)


def task(*errors: Exception) -> Task[int]:
    return Task(Client(*errors), "square", Pid("<1.1@a>"), "tasks", REQUEST)


def test_a_request_is_repeated_after_a_restart_of_the_mailroom() -> None:
    """The result is kept, although the message that releases the process does not arrive."""
    lost = disconnected(REQUEST, "<1.1@a>")
    assert task(lost, lost).result(1) == 49


def test_a_task_fails_if_its_process_has_exited() -> None:
    failed = task(otp.ServerDown(what="call", to="<1.1@a>", reason=NORMAL))
    with pytest.raises(otp.TaskFailed, match="square"):
        failed.result(1)
    assert failed.done and failed.exited


def test_attempts_are_limited() -> None:
    client = Client()
    with pytest.raises(otp.Disconnected):
        run(call_with_retries(client, "tasks", "request"))
    assert client.calls == ATTEMPTS_MAX


def test_a_server_does_not_wait_if_a_reply_has_arrived() -> None:
    """A task of a stream may be done while the server starts the next process."""
    process, calls = Mock(), [PendingCall(0, "<1.1@a>", REQUEST, 1.0) for _ in range(2)]
    client, deadline = ServerTaskClient(process), time.monotonic()
    client.wait(calls, deadline)
    process.wait_in_handler.assert_called_once_with(deadline)
    calls[1].settle()
    client.wait(calls, deadline)
    process.wait_in_handler.assert_called_once()
