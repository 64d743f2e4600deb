"""The short cuts for results of chunks and for named functions change nothing but the cost.

There are two known differences. The traceback of a result that cannot be pickled shows other
frames of `otp`, and the limit of recursion is reached a few frames earlier or later.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import run_python
from tests.support.earlier import ROOT, code_of

CASES = Path(__file__).with_name("short_cut_cases.py")
SECONDS_MAX = 120


def observed(*arguments):
    done = run_python(str(CASES), *arguments, timeout=SECONDS_MAX)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr


@pytest.mark.long
@pytest.mark.parametrize("mode", ["fork", "script", "variables"])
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


UPGRADED = """
import dataclasses, json, os, sys
import otp
import otp.core.script_variables  # as in a program that has already sent a function

@dataclasses.dataclass
class Reading:
    value: int

def read(number):
    return Reading(number)

os.rename(otp.__path__[0], "replaced")
os.rename("upgrade", otp.__path__[0])
from otp.tasks.chunks import ResultsFile, run_chunk
from otp.worker.call import pack_call, unpack_result

file = ResultsFile.create(".")
run_chunk(read, file.path, otp.core.pickling.dumps([(1,), (2,)]))
assert [unpack_result(one)[0] for one in file.read()] == [Reading(1), Reading(2)]
pack_call(read, (1,), {}, otp.core.script.Snapshot(runs=otp.core.script.current().id))
print(json.dumps("otp.tasks.result_pickler" in sys.modules))
"""


@pytest.mark.long
@pytest.mark.parametrize("commit", ["3b931fd4", "b2cae459"], ids=["0.7.0", "0.8.0"])
def test_they_work_in_a_process_that_loads_them_after_an_upgrade_on_disk(tmp_path, commit):
    installed = code_of(commit, tmp_path)
    shutil.copytree(ROOT / "otp", tmp_path / "upgrade")

    output = subprocess.check_output(
        [sys.executable, "-c", UPGRADED],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(installed)},
        timeout=SECONDS_MAX,
    )

    assert json.loads(output)
