"""The short cuts for results of chunks and for named functions change nothing but the cost.

There are two known differences. The traceback of a result that cannot be pickled shows other
frames of `otp`, and the limit of recursion is reached a few frames earlier or later.
"""

from pathlib import Path

import pytest

from tests.otp.programs import run_python

CASES = Path(__file__).with_name("short_cut_cases.py")
SECONDS_MAX = 120


def observed(*arguments):
    done = run_python(str(CASES), *arguments, timeout=SECONDS_MAX)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr


@pytest.mark.long
@pytest.mark.parametrize("mode", ["script", "variables"])
@pytest.mark.sampled(2)
def test_a_program_observes_the_same_without_them(mode):
    lines, notices = observed(mode)

    assert (lines, notices) == observed(mode, "long")
    assert "('dataclass', False): ['Box', True, [], ('content', '1 1')]" in lines
    assert sum(": raised" in line for line in lines) < len(lines) / 5


COUNTING = """
import dataclasses, decimal, functools, json, sys
from otp.core import pickling, script
from otp.tasks.result_pickler import ResultPickler
from otp.worker import call

@dataclasses.dataclass
class Reading:
    value: object

def function(): pass

@functools.cache
def cached(): pass

def steps(action, *arguments):
    for _ in range(2):  # the first time imports modules
        action(*arguments)
    events = []
    sys.setprofile(lambda frame, event, _: events.append(event))
    action(*arguments)
    sys.setprofile(None)
    return events.count("call")
"""


def test_a_second_result_of_a_class_takes_fewer_steps():
    done = run_python(
        "-c",
        f"""{COUNTING}
import multiprocessing.pool
for value in Reading(1), (1, Reading(decimal.Decimal(1))), decimal.Decimal(1):
    short, long = steps(ResultPickler().dumps, value), steps(pickling.refer, value)
    print(short / long)
""",
    )

    of_script, mixed, of_library = map(float, done.stdout.split())
    assert of_script < 0.3
    assert mixed < 0.5
    assert of_library < 0.75


def test_a_named_function_has_the_usual_pickle_in_few_steps():
    """A worker knows its functions by their pickles."""
    done = run_python(
        "-c",
        f"""{COUNTING}
snapshot = script.Snapshot(runs=script.current().id)
for one in function, cached, Reading, json.dumps:
    usual = pickling.dumps_by_name(one) or call._dump_from_script(one, frozenset(), snapshot)[1]
    assert call._dump_name(one, frozenset(), snapshot) == usual, one
    assert steps(call.PackedFunction, one, frozenset(), snapshot) < 15, one
""",
    )

    assert done.returncode == 0, done.stderr
