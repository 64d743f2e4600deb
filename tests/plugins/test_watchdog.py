import pytest

pytestmark = pytest.mark.long

TESTS = """
import pathlib, time

def test_first():
    assert {passes}

def test_hangs():
    while "in test_hangs" not in pathlib.Path("stderr").read_text():
        time.sleep(0.05)
"""


@pytest.mark.parametrize("passes", [True, False])
def test_a_hung_test_shows_its_stack(pytester, pytestconfig, monkeypatch, passes):
    monkeypatch.setenv("PYTHONPATH", str(pytestconfig.rootpath))
    pytester.makepyfile(TESTS.format(passes=passes))
    options = ("-p", "tests.plugins.watchdog", "-o", "faulthandler_timeout=2")
    result = pytester.runpytest_subprocess(*options, timeout=60)
    result.assert_outcomes(passed=1 + passes, failed=1 - passes)
    result.stderr.fnmatch_lines(["Timeout (0:00:03)!", "*in test_hangs"])
