"""Pools that do not fork say when a fork is needed, and stay quiet for scripts that are right."""

import marshal
import multiprocessing
import sys
import textwrap
from types import ModuleType

import pytest

from otp.core import pickling
from otp.pools import variable_digests, variable_notice
from tests.otp.programs import run_python, write
from tests.support.errors import raises

CONFIG = """
import dataclasses, enum, functools, os

RATE = 1
TOKEN = os.urandom(8)
Mode = enum.Enum("Mode", "FAST SLOW")

@dataclasses.dataclass(slots=True)
class Audio:
    hop: int = 1

class Settings:
    verbose = False

    def __init__(self):
        self.rate, self.jobs, self.audio = 1, 1, Audio()

    @property
    def double(self):
        return 2 * self.rate

    @functools.cached_property
    def cached(self):
        return 3

settings = Settings()

def set_rate(rate):
    global RATE
    RATE = rate

def get_rate():
    return RATE
"""
TOP = """
import argparse, functools, logging, os, pathlib, shop_config
from shop_config import Mode, Settings, settings

DRY, MODEL, MODE, OUT, SEED = False, None, Mode.FAST, pathlib.Path("a"), os.urandom(8)
OPTIONS, CACHE, SEEN = {"rate": 1, "jobs": 1}, {}, []
args = argparse.Namespace(rate=1)
log = logging.Logger("shop")

@functools.cache
def helper():
    return [DRY for _ in "a"]

def initializer():
    pass
"""


@pytest.fixture
def differing(monkeypatch):
    """Runs a script as the program and as a worker. Returns the names for the notice."""
    modules = {}
    monkeypatch.setattr(variable_digests, "own_modules", modules.copy)
    monkeypatch.setattr(variable_notice, "own_modules", modules.copy)

    def run_as(name, code):
        config = ModuleType("shop_config")
        monkeypatch.setitem(sys.modules, "shop_config", config)
        exec(CONFIG, vars(config))
        modules.update(__main__={"__name__": name}, shop_config=vars(config))
        exec(code, modules["__main__"])
        return modules["__main__"]

    def run(main, work, top=""):
        text = f"{TOP}\n{top}\ndef work(n=0):\n    {work}\nif __name__ == '__main__':\n    {main}"
        code = compile(text, "job.py", "exec")
        run_as("__main__", code)
        digests = marshal.dumps(variable_digests.of_program())
        worker = run_as("__mp_main__", code)
        setup = worker["initializer"]
        setup()
        check = variable_notice.VariableCheck("", marshal.dumps(code), digests, bool, setup)
        return check.differing(worker["work"])

    return run


@pytest.mark.parametrize(
    ("main", "work", "name"),
    [
        ("DRY = True", "DRY", "DRY"),
        ("DRY = True", "helper()", "DRY"),
        ("globals().update(DRY=True)", "DRY", "DRY"),
        ("NEW = 1", "NEW", "NEW"),
        ("MODEL = object()", "MODEL", "MODEL"),
        ("MODE = Mode.SLOW", "MODE", "MODE"),
        ("OUT = OUT / 'b'", "OUT / 'c'", "OUT"),
        ("SEEN.append(1)", "n in SEEN", "SEEN"),
        ("OPTIONS['rate'] = 2", "OPTIONS['rate']", "OPTIONS"),
        ("OPTIONS['secret'] = 2", "dict(**OPTIONS)", "OPTIONS"),
        ("CACHE.update(dict.fromkeys(range(999)))", "CACHE.get(n)", "CACHE"),
        ("args.rate = 2", "args.rate", "args.rate"),
        ("args.rate = 2", "vars(args)", "args.rate"),
        ("settings.rate = 2", "settings.rate", "settings.rate"),
        ("settings.rate = 2", "settings.double", "settings.rate"),
        ("settings.rate = 2", "shop_config.settings.rate", "shop_config.settings.rate"),
        ("settings.verbose = True", "settings.verbose", "settings.verbose"),
        ("settings.audio.hop = 2", "settings.audio.hop", "settings.audio.hop"),
        ("Settings.verbose = True", "Settings().verbose", "Settings.verbose"),
        ("shop_config.RATE = 2", "shop_config.RATE", "shop_config.RATE"),
        ("shop_config.RATE = 2", "from shop_config import RATE", "shop_config.RATE"),
        ("setattr(shop_config, 'TOKEN', 2)", "shop_config.TOKEN", "shop_config.TOKEN"),
        ("shop_config.set_rate(2)", "shop_config.get_rate()", "shop_config.RATE"),
    ],
)
def test_a_setting_that_workers_miss_is_named(differing, main, work, name):
    assert differing(main, work) == [name]


@pytest.mark.parametrize(
    ("main", "work"),
    [
        ("DRY = False", "DRY"),
        ("DRY = True", "n.DRY, n.helper()"),
        ("n = 1", "n"),
        ("pass", "SEED, shop_config.TOKEN"),
        ("print(vars(args)); setattr(args, 'a', 1)", "SEED"),
        ("log.setLevel(10)", "log.level"),
        ("work()", "global MODEL; MODEL = MODEL or 1"),
        ("work()", "CACHE[n + 1] = CACHE.get(n)"),
        ("work()", "SEEN.append(n)"),
        ("work()", "settings.jobs += 1"),
        ("work()", "settings.cached"),
        ("settings.jobs = 2", "settings.rate"),
        ("settings.verbose = False", "settings.verbose"),
        ("OPTIONS['jobs'] = 2", "OPTIONS['rate'], OPTIONS.get('rate')"),
    ],
)
def test_a_script_that_is_right_gets_no_notice(differing, main, work):
    assert differing(main, work) == []


def test_an_initializer_may_set_its_own_value_but_not_read_a_default(differing):
    top = "def initializer():\n    global MODEL; MODEL = [DRY]"

    assert differing("MODEL = DRY = 1", "MODEL", top) == ["DRY"]


def test_no_code_of_the_user_runs(differing, capsys):
    top = """
    names = "getattribute eq hash repr len iter bool".split()
    spies = {f"__{name}__": lambda *_, name=name: print(name) for name in names}
    Meta = type("Meta", (type,), spies)
    spies |= {"__dict__": property(print), "__class__": property(print), "rate": property(print)}
    Spy = Meta("Spy", (), spies)
    a, b, c, d = (Meta("Spy", (base,), spies)() for base in (object, dict, list, str))
    loop = [a, b, c, d, Spy]
    loop.append(loop)
    huge = 10**5000
    """
    work = "a.rate, b, c, d, Spy, loop, huge, DRY"

    assert differing("DRY = True", work, textwrap.dedent(top)) == ["DRY"]
    assert capsys.readouterr().out == ""


def test_many_tables_do_not_hide_a_later_setting(differing):
    top = "a = b = c = d = e = [[0] * 100] * 9\nLATE = 1"

    assert differing("LATE = 2", "LATE", top) == ["LATE"]


def test_the_work_for_a_large_value_is_bounded():
    assert variable_digests.digest([[[0] * 100] * 100] * 100)[1] <= variable_digests.PARTS_MAX + 1


JOB = """
import config, os, otp
from config import settings

KEY = "default"

def work(n):
    return KEY, settings.rate, config.RATE, os.environ["OTP_NODE_DIR"]

def main():
    global KEY
    KEY = settings.rate = config.RATE = "secret"
    with otp.Executor(2, run_script=True, max_tasks_per_child=1) as pool:
        [(*values, run_dir)] = set(pool.map(work, range(8), chunksize=2))
    print(*values, os.path.exists(run_dir))

if __name__ == "__main__":
    main()
"""


@pytest.mark.long
@pytest.mark.parametrize("notices", ["1", "0"])
def test_an_executor_that_runs_the_script_prints_one_line_without_values(
    notices, tmp_path, monkeypatch
):
    monkeypatch.setenv("OTP_SCRIPT_NOTICES", notices)
    write(tmp_path, job_py=JOB, config_py=CONFIG)

    done = run_python("job.py", cwd=tmp_path)

    assert done.stdout == "default 1 1 False\n"
    assert len(done.stderr.splitlines()) == int(notices)
    for line in done.stderr.splitlines():
        assert "KEY, config.RATE, settings.rate" in line and "fork=True" in line
        assert "secret" not in line


@pytest.mark.parametrize(
    "shared", [("Value", "i"), ("RawArray", "i", 2), ("Lock",), ("SimpleQueue",)], ids=str
)
def test_the_error_for_a_shared_object_recommends_a_fork(shared):
    value = getattr(multiprocessing.get_context("fork"), shared[0])(*shared[1:])

    with raises(TypeError, "fork=True"):
        pickling.refer(value)
