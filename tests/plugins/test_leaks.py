import pytest

pytestmark = pytest.mark.long

TESTS = """
import locale, os, resource, time
from otp.core.system.linux import raise_open_files
from tests.plugins.leaks import read_settings
from tests.support.process_settings import open_files, umask

AT_START = read_settings()

def test_files():
    raise_open_files()

def test_umask():
    os.umask(0o007)

def test_variable():
    os.environ["LANGUAGE"] = "eo"

def test_zone(monkeypatch):
    monkeypatch.setenv("TZ", "ODD-3:21")
    time.tzset()

def test_locale():
    locale.setlocale(locale.LC_TIME, "C.UTF-8")

def test_restores_all(monkeypatch):
    monkeypatch.setenv("LANGUAGE", "eo")
    with open_files(), umask(0o007):
        raise_open_files()

def test_inherits_nothing():
    assert read_settings() == AT_START
"""

EQUAL_LIMITS = """
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (500, 500))
"""


def test_only_the_tests_that_leak_a_setting_fail(pytester, pytestconfig, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(pytestconfig.rootpath))
    pytester.makeconftest(EQUAL_LIMITS)
    pytester.makepyfile(TESTS)

    plugins = ("--disable-plugin-autoload", "-p", "tests.plugins.leaks")
    result = pytester.runpytest_subprocess(*plugins, timeout=60)

    result.assert_outcomes(passed=7, errors=5)
    result.stdout.fnmatch_lines(
        [
            "*teardown of test_files*",
            "*changed RLIMIT_NOFILE from (499, 500) to (500, 500);*",
            "*teardown of test_umask*",
            "*changed umask from * to 007;*",
            "*teardown of test_variable*",
            "*changed LANGUAGE from * to eo;*",
            "*teardown of test_zone*",
            "*changed time zone from *ODD*",
            "*teardown of test_locale*",
            "*changed locale from *",
        ]
    )
