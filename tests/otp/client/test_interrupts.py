"""An exception of a signal handler, such as Ctrl-C, leaves no connection in a wrong state."""

from __future__ import annotations

import linecache
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

import pytest

import otp
from otp.testing import eventually
from tests.otp.client.test_client import Ask, FakeMailroom, reply
from tests.otp.programs import SECONDS_MAX
from tests.support.shared_node import Grow
from tests.system.messages.task_workers import square, waits

FILES = ("otp/client/client.py", "otp/client/node.py", "otp/core/network/transport.py")


class Interrupt(Exception):
    """What the handler raises."""


def is_interrupted(at: int, work: Callable[[], Any]) -> bool:
    """Runs `work`, and raises an exception at this line of the client. False: there are fewer."""
    lines = 0

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        nonlocal lines
        file = frame.f_code.co_filename
        if not file.endswith(FILES):
            return None
        # Python runs no handler where a `with` or `try` block begins or ends.
        if event == "line" and not _is_with(file, frame.f_lineno):
            lines += 1
            if lines == at:
                sys.settrace(None)
                raise Interrupt
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    except Interrupt:
        return True
    finally:
        sys.settrace(before)
    return False


def _is_with(file: str, line: int) -> bool:
    return linecache.getline(file, line).lstrip().startswith(("with ", "try:"))


@pytest.fixture
def client(tmp_path: Any) -> Iterator[otp.Client]:
    def answer(envelope: Any) -> Any:
        number = int(envelope.to)  # each call has its own, so that a wrong reply shows
        return [reply(envelope, number)]

    mailroom = FakeMailroom(tmp_path / "m", answer)
    with otp.Client(mailroom.path) as client:
        yield client
    mailroom.close()


# The interrupt can come before anything refers to a new socket. Python closes it, with a warning.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_call_works_after_an_interrupt_at_any_line(client: otp.Client) -> None:
    number = 0
    for start in (client.close, lambda: client.call("0", Ask())):  # with and without a connection
        at, interrupted = 1, True
        while interrupted:
            start()
            interrupted = is_interrupted(at, partial(client.call, str(number + 1), Ask()))
            number += 2
            assert client.call(str(number), Ask()) == number
            at += 1
        assert at > 20


def test_a_timeout_error_of_a_handler_repeats_no_call(client: otp.Client) -> None:
    """It is an OSError, like a failed write, after which a call is sent again."""
    client.call("0", Ask())
    writes = []

    def after_write(frame: FrameType, event: str, function: Any) -> None:
        if event == "c_return" and function.__name__ == "send":
            sys.setprofile(None)
            writes.append(frame.f_code.co_name)
            raise TimeoutError("the alarm")

    sys.setprofile(after_write)
    try:
        with pytest.raises(TimeoutError, match="the alarm"):
            client.call("1", Ask())
    finally:
        sys.setprofile(None)
    assert writes == ["send_now"]
    assert client.call("2", Ask()) == 2


def test_a_handler_can_call_itself(client: otp.Client) -> None:
    """While the program waits for a reply, a handler gets the reply to its own call."""
    replies = []
    before = signal.signal(signal.SIGUSR1, lambda *_: replies.append(client.call("2", Ask())))
    try:
        for number in range(10, 30):
            killer = threading.Thread(target=os.kill, args=(os.getpid(), signal.SIGUSR1))
            killer.start()
            assert client.call(str(number), Ask()) == number
            killer.join()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert set(replies) == {2}


@pytest.fixture
def in_wait() -> Iterator[Callable[[], None]]:
    """Returns a function that interrupts the main thread as soon as it waits."""
    main, handled = threading.get_ident(), threading.Event()

    def handle(*_: Any) -> None:
        handled.set()
        raise Interrupt

    def interrupt(started: threading.Event) -> None:
        started.wait()
        eventually(lambda: sys._current_frames()[main].f_code.co_name in ("wait", "receive"))
        while not handled.is_set():  # Python can miss a signal that comes just before a wait
            signal.pthread_kill(main, signal.SIGUSR1)
            handled.wait(0.1)

    def start() -> None:
        handled.clear()
        started = threading.Event()
        threading.Thread(target=interrupt, args=(started,)).start()
        started.set()

    before = signal.signal(signal.SIGUSR1, handle)
    yield start
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.long
def test_tasks_and_executors_work_after_an_interrupt(
    on_shared_node: Grow, in_wait: Callable[[], None]
) -> None:
    tree = [otp.task_supervisor("tasks"), otp.task_pool(size=1)]
    node = on_shared_node(otp.Supervisor("root", tree))
    executor = otp.Executor(node)
    other, task = node.start_task(square, 5), node.start_task(signal.pause)
    call = executor.submit(signal.pause)
    stream = node.async_stream(waits, [1], max_concurrency=1)
    ways: list[Callable[[], Any]] = [task.result, stream.__next__, call.result]
    for wait in ways:
        in_wait()
        with pytest.raises(Interrupt):
            wait()
        assert node.start_task(square, 3).result(SECONDS_MAX) == 9
    assert other.result(SECONDS_MAX) == 25
    task.cancel()
    node.kill("pool/0")
    with pytest.raises(otp.TaskFailed, match="killed"):
        call.result(SECONDS_MAX)
    assert executor.submit(square, 4).result(SECONDS_MAX) == 16
    executor.shutdown()
