"""The parts from which `top_levels.py` draws its scripts, and the modules that these import.

In all code, K stands for a random number, and a name that ends in `_` gets a suffix for its part.
"""

from typing import NamedTuple

LIBRARY = {
    "__init__.py": "",
    "taxes.py": """
RATE, TABLE, MISSING = 0, {}, object()
class Rules:
    limit = 0
class Settings:
    level = 0
settings = Settings()
def gross(net): return net + RATE
def find(key): return TABLE.get(key, MISSING)
def call(function, *arguments): return function(*arguments)
""",
    "registry.py": """
import functools
HANDLERS, KINDS = {}, {}
def register(function):
    HANDLERS[function.__name__] = function
    return function
class Base:
    def __init_subclass__(cls, kind="unnamed"):
        KINDS[kind] = cls
@functools.singledispatch
def show(value): return "unknown"
""",
    "plugin.py": "from . import registry\nregistry.HANDLERS['plugin'] = abs\n",
}


class Part(NamedTuple):
    """`top` is code for the top level. A worker evaluates `probe`, in a function of the script."""

    top: str
    probe: str
    before: str = ""
    """Runs below the guard, before each pool."""
    during: str = ""
    """Runs below the guard, between calls."""
    calls: str = ""
    """More calls, with `pool`."""
    can_fork: bool = True
    """False if the probe fails, or gives a random result, in a fork of the program."""


def _travels(top: str, value: str) -> Part:
    """A value of a script's class is an argument and a result."""
    calls = f"x = pool.submit(same, {value}).result(); note(x == {value}, type(x) is type({value}))"
    return Part(top, value, calls=calls)


MODULES = [
    Part("taxes.RATE = K", "taxes.gross(100)", during="taxes.RATE = -K"),
    Part("taxes.RATE += K", "taxes.RATE", before="taxes.RATE += 1"),
    Part("taxes.TABLE['a'], taxes.Rules.limit = K, K", "taxes.TABLE, taxes.Rules.limit"),
    Part("taxes.gross = lambda net: net * K", "taxes.gross(2)"),
    Part(
        "from kit.taxes import settings\nsettings.level = K",
        "settings is taxes.settings, settings.level",
    ),
    Part("from kit.taxes import MISSING", "taxes.find('none') is MISSING"),
    Part("from kit.taxes import *", "gross(K), RATE"),
    Part("import kit.plugin", "sorted(registry.HANDLERS)"),
    Part("import xml.dom.minicompat", "xml.dom.minicompat.__name__"),
    Part("@registry.register\ndef rule_(): return K", "registry.HANDLERS['rule_']()"),
    Part("class Csv_(registry.Base, kind='csvK'): pass", "registry.KINDS"),
    Part(
        "class A_: pass\n@registry.show.register\ndef _(value: A_): return K", "registry.show(A_())"
    ),
    Part("import mimetypes\nmimetypes.add_type('text/xK', '.k_')", "mimetypes.guess_type('a.k_')"),
    Part(
        "import yaml\nyaml.SafeLoader.add_constructor('!k_', lambda *_: K)",
        "yaml.safe_load('!k_ a')",
    ),
    Part("import decimal\ndecimal.getcontext().prec = 5", "decimal.Decimal(K) / 7"),
    Part(
        "import random\nrandom.seed(K)", "random.random()", during="random.seed(0)", can_fork=False
    ),
    Part("import csv\ncsv.register_dialect('d_')", "'d_' in csv.list_dialects()"),
    Part("import builtins\nbuiltins.extra_ = K", "extra_"),
    Part("import socket\nsocket.setdefaulttimeout(K)", "socket.getdefaulttimeout()"),
    Part("sys.setrecursionlimit(2000 + K)", "sys.getrecursionlimit()"),
    Part(
        "import logging\nlogging.getLogger('log_').setLevel(K)", "logging.getLogger('log_').level"
    ),
    Part(
        "import warnings\nwarnings.filterwarnings('error', 'old_')\n"
        "def warns_():\n    try: warnings.warn('old_')\n    except UserWarning: return K",
        "warns_()",
    ),
    Part(
        "import signal\nsignal.signal(signal.SIGUSR2, same)",
        "signal.getsignal(signal.SIGUSR2) is same",
    ),
]

CLASSES = [
    Part(
        "class Rule_: pass\nclass A_(Rule_): pass\nclass B_(Rule_): pass", "Rule_.__subclasses__()"
    ),
    Part(
        "class Base_:\n    seen = []\n"
        "    def __init_subclass__(cls, *, rank): cls.seen.append(rank)\n"
        "class A_(Base_, rank=K): pass",
        "Base_.seen",
        during="class Late_(Base_, rank=0): pass",
    ),
    Part(
        "class Meta_(type):\n    made = []\n"
        "    def __init__(cls, name, *_): Meta_.made.append(name)\n"
        "class A_(metaclass=Meta_): pass",
        "Meta_.made, A_",
    ),
    Part("class A_: limit = K", "A_.limit, A_.__module__", during="A_.limit += 1"),
    Part("import abc\nclass A_(abc.ABC): pass\nA_.register(int)", "isinstance(K, A_)"),
    Part("import typing\nclass A_:\n    other: 'B_'\nclass B_: pass", "typing.get_type_hints(A_)"),
    Part(
        "import ctypes\nclass Pair_(ctypes.Structure):\n    _fields_ = [('a', ctypes.c_int)]",
        "(Pair_ * 2)(Pair_(K))[0].a",
        calls="note(pool.submit(same, Pair_(K)).result().a)",
    ),
    _travels("import enum\nclass Color_(enum.Enum):\n    RED = K", "Color_.RED"),
    _travels("import enum\nMode_ = enum.Flag('Mode_', 'R W')", "(Mode_.R | Mode_.W)"),
    _travels("import dataclasses\n@dataclasses.dataclass\nclass Row_:\n    n: int", "Row_(K)"),
    _travels(
        "import dataclasses\nclass Outer_:\n"
        "    @dataclasses.dataclass(frozen=True, slots=True)\n    class Row:\n        n: int",
        "Outer_.Row(K)",
    ),
    _travels("import collections\nPoint_ = collections.namedtuple('Point_', 'x')", "Point_(K)"),
    _travels("import typing\nclass Point_(typing.NamedTuple):\n    x: int", "Point_(K)"),
    _travels("import msgspec\nclass Row_(msgspec.Struct):\n    n: int", "Row_(K)"),
    _travels("class Table_(dict): pass", "Table_(a=K)"),
    _travels("class A_: pass", "A_"),
    _travels(
        "class Only_:\n    def __reduce__(self): return 'ONLY_'\n"
        "    def __repr__(self): return 'only'\nONLY_ = Only_()",
        "ONLY_",
    ),
    _travels(
        "import copyreg\nclass Num_(int): pass\ncopyreg.pickle(Num_, lambda n: (Num_, (n + 1,)))",
        "Num_(K)",
    ),
    Part(
        "class Bad_(ValueError): pass\ndef fail_(n): raise Bad_(n, taxes.RATE)",
        "Bad_(K)",
        calls="x = pool.submit(fail_, K).exception(); note(x, type(x) is Bad_)",
    ),
    Part(
        "class Job_:\n    base = K\n    def __init__(self, n): self.n = n\n"
        "    def __call__(self): return self.n + self.base\n"
        "    @classmethod\n    def make(cls): return cls.base",
        "Job_(1)()",
        during="Job_.base += 1",
        calls="note([pool.submit(f).result() for f in (Job_(K), Job_(K).__call__, Job_.make)])",
    ),
    Part(
        "import pickle\nclass A_: pass",
        "type(pickle.loads(pickle.dumps(A_()))) is A_",
        calls="note(pickle.loads(pool.submit(pickle.dumps, A_).result()) is A_,"
        " pool.submit(pickle.loads, pickle.dumps(A_)).result() is A_)",
    ),
]

FUNCTIONS = [
    Part(
        "import functools\ndef twice_(f):\n    @functools.wraps(f)\n"
        "    def wrapper(): return 2 * f()\n    return wrapper\n@twice_\ndef f_(): return K",
        "f_()",
        calls="note(pool.submit(f_).result())",
    ),
    Part(
        "import functools\n@functools.cache\ndef f_(n): return n + K",
        "f_(1), f_.cache_info().hits",
        during="f_(K)",
        calls="note(pool.submit(f_, 2).result())",
    ),
    Part(
        "import functools\n@functools.singledispatch\ndef f_(value): return 0\n"
        "f_.register(int, lambda value: K)",
        "f_(1), f_('a')",
        during="f_.register(str, len)",
        calls="note(pool.submit(f_, 'a').result())",
    ),
    Part(
        "import functools\nn_ = K\ndef f_(a, b): return a + b + n_",
        "f_(1, 2)",
        before="n_ = 0",
        calls="note(pool.submit(taxes.call, functools.partial(f_, 1), 2).result())",
    ),
    Part(
        "def f_(seen=[]):\n    seen.append(K)\n    return len(seen)",
        "f_()",
        during="f_()",
        calls="note(pool.submit(f_).result(), pool.submit(same, f_).result() is f_)",
    ),
    Part(
        "def f_(): return K",
        "f_()",
        before="def f_(): return 0",
        calls="note(pool.submit(f_).result())",
    ),
    Part("def task_(): return K", "getattr(sys.modules[__name__], 'TASK_'.lower())()"),
]

VARIABLES = [
    Part("n_ = K", "n_", before="n_ = -1", during="n_ += 1"),
    Part("big_ = [K] * 40_000", "sum(big_)", during="big_.append(1)"),
    Part("n_ = K\ndef count_():\n    global n_\n    n_ += 1\n    return n_", "count_()", "n_ = 0"),
    Part("seen_ = []", "seen_.append(K), seen_[:]", during="seen_.append(0)"),
    Part("", "'late_' in globals()", before="late_ = K"),
    Part("n_ = K", "n_", before="globals().pop('n_', 0)", can_fork=False),
    Part("NONE_ = object()\ndef get_(value=NONE_): return value is NONE_", "get_(), get_(K)"),
    Part("numbers_ = (n * K for n in range(1000))", "next(numbers_)", during="next(numbers_)"),
    Part(
        "import sqlite3\ndb_ = sqlite3.connect(':memory:')\ndb_.execute('create table t (n)')",
        "db_.execute('insert into t values (K)').lastrowid",
    ),
    Part("file_ = open(__file__)", "file_.readline()", during="file_.readline()"),
    Part("import threading\nlock_ = threading.Lock()", "lock_.locked()", "lock_.acquire(False)"),
    Part("import threading\nlocal_ = threading.local()\nlocal_.n = K", "local_.n", "local_.n = 0"),
    Part(
        "import contextvars\nvar_ = contextvars.ContextVar('v')\nvar_.set(K)",
        "var_.get(None)",
        before="var_.set(0)",
    ),
    Part("setattr(sys.modules[__name__], 'n_', K)", "n_", before="n_ = 0"),
    Part(
        "import queue, threading\nasked_, told_ = queue.Queue(), queue.Queue()\n"
        "def serve_():\n    while True: told_.put(asked_.get() + K)\n"
        "threading.Thread(target=serve_, daemon=True).start()",
        "asked_.put(1), told_.get(timeout=60)",
        can_fork=False,
    ),
    Part("pid_ = os.getpid()", "pid_ == os.getpid()"),
    Part(
        "import asyncio\nn_ = asyncio.run(asyncio.sleep(0, K))", "asyncio.run(asyncio.sleep(0, n_))"
    ),
    Part("if __name__ != '__main__':\n    n_ = K", "n_", can_fork=False),
]

PROCESS = [
    Part("os.environ['V_'] = os.environ.get('V_', '') + 'K'", "os.environ['V_']"),
    Part("v_ = os.environ.get('V_')", "v_", before="os.environ['V_'] = 'K'"),
    Part("os.makedirs('d_', exist_ok=True)\nos.chdir('d_')", "os.getcwd()"),
    Part("cwd_ = os.getcwd()", "cwd_, os.getcwd()", before="os.chdir(os.environ['ROOT'] + '/kit')"),
    Part("sys.path.insert(0, '/nowhere/K')", "[one for one in sys.path if 'nowhere' in one]"),
    Part("path_ = sys.path[:2]", "path_", before="sys.path.insert(0, '/nowhere/K')"),
    Part("sys.argv.append('K')", "sys.argv"),
    Part("argv_ = sys.argv[:]", "argv_, sys.argv", before="sys.argv = ['other', 'K']"),
    Part(
        "import argparse\nparser_ = argparse.ArgumentParser('job')\nparser_.add_argument('--n')\n"
        "options_ = parser_.parse_known_args()[0]",
        "options_",
    ),
    Part("old_ = os.umask(0o027)", "old_, os.umask(0o027)"),
    Part("name_ = __name__, __file__", "name_, __name__, __file__, __doc__"),
    Part("spec_ = __spec__ and __spec__.name", "spec_, __package__, __spec__ is None"),
    Part("", "vars(sys.modules['__main__'])['same'] is sys.modules[__name__].same is same"),
    Part("import inspect\ndef f_(): return K", "inspect.getsource(f_)"),
]

PARTS = MODULES + CLASSES + FUNCTIONS + VARIABLES + PROCESS
