"""A worker keeps a limited number of functions, so that new ones cost the same at any age."""

import itertools
import pickle
from functools import partial

import cloudpickle
import pytest

from otp.core import script
from otp.tasks import runner
from otp.worker.call import RunCall, unpack_result

NO_ARGUMENTS = pickle.dumps(((), {}))


@pytest.fixture
def worker(monkeypatch):
    monkeypatch.setattr(script, "on_release", [])
    monkeypatch.setattr(runner, "FUNCTIONS_MAX", 10)
    monkeypatch.setattr(runner, "FUNCTIONS_BYTES_MAX", 35_000)
    return runner.Runner()


def call(worker, function):
    request = RunCall(cloudpickle.dumps(function), NO_ARGUMENTS)
    return unpack_result(worker.handle_call(request, None))[0]


def counter(start):
    counts = [start]

    def count():
        counts[0] += 1
        return counts[0]

    return count


def test_small_functions_are_limited_by_their_number(worker):
    for number in range(30):
        assert call(worker, partial(pow, number, 2)) == number**2

    assert len(worker.functions) == 10


def test_large_functions_are_limited_by_their_size_also_after_a_script_is_freed(worker):
    for _ in range(2):
        for number in range(10):
            call(worker, partial(len, bytes([number]) * 10_000))
        assert len(worker.functions) == 3

        worker._forget(script.current().id)


def test_a_function_in_use_keeps_its_state_among_many_others(worker):
    count = counter(0)

    for number in range(1, 30):
        call(worker, partial(abs, number))
        assert call(worker, count) == number


def test_a_cycle_of_functions_that_just_fits_is_never_loaded_again(worker):
    counters = {start: counter(start) for start in range(10)}

    for calls, start in itertools.product([1, 2, 3], counters):
        assert call(worker, counters[start]) == start + calls
