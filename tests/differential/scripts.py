"""Runs random scripts with `otp.Executor`, and with `ProcessPoolExecutor` under "fork".

    python -m tests.differential.scripts --seed 7 --scripts 1000

A script changes small and large variables between its pools, and while older pools are still open.
The only intended difference is that an open pool gets each change. The result must then be that of
a direct call. With `fork=True`, no difference is intended.
"""

import argparse
import multiprocessing
import random
import re
import sys
import traceback
import types
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import otp

SCRIPT_SECONDS_MAX = 120
SMALL, LARGE = 3, 40_000
MODES = ("default", "fork")

HEAD = """
import array, collections, ctypes, dataclasses, functools, threading
from random import randint, random as draw, seed, uniform
from tests.differential import library
STATE = "unset"
class Model:
    def __init__(self, size):
        self.weights, self.threshold = [1000] * size, 1
@dataclasses.dataclass(slots=True)
class Slots:
    items: list
def closure(items):
    return lambda: items
def family(cls):
    return [(child.__name__, family(child)) for child in cls.__subclasses__()]
def scale(value):
    return value
def prepare(read):
    global STATE
    STATE = read()
def state(_=None):
    return STATE
"""


class Kind(NamedTuple):
    """Source code, in which X is a variable, N its size and K a number that was not used before."""

    make: str
    read: str
    change: str
    grow: str = ""


KINDS = [
    Kind("X = K", "X", ""),
    Kind("X = b'x' * (2 * N + K)", "len(X)", ""),
    Kind("X = [1000] * N + [K]", "sum(X)", "X[0] += K", "X.append(K)"),
    Kind("X = dict.fromkeys(range(N), K)", "sum(X.values())", "X[0] += K", "X[-K] = K"),
    Kind("X = {*range(N), -K}", "sum(X)", "X.remove(max(X)); X.add(-K)", "X.add(-K)"),
    Kind("X = array.array('q', [K] * N)", "sum(X)", "X[0] += K", "X.append(K)"),
    Kind("X = collections.deque([1000] * N + [K])", "sum(X)", "X[0] += K", "X.append(K)"),
    Kind("X = ([1000] * N, K)", "sum(X[0]) + X[1]", "X[0].append(K)"),
    Kind("X = {'a': {'b': [1000] * N + [K]}}", "sum(X['a']['b'])", "X['a']['b'][0] += K"),
    Kind("X = Model(N); X.threshold = K", "X.threshold + len(X.weights)", "X.threshold += K"),
    Kind("X = Model(N); X.lock = threading.Lock()", "sum(X.weights)", "X.weights[0] += K"),
    Kind("X = Slots([1000] * N + [K])", "sum(X.items)", "X.items[0] += K"),
    Kind("class X: table = [1000] * N + [K]", "sum(X.table)", "X.table[0] += K", "X.table += [K]"),
    Kind("X = X_too = [1000] * N + [K]", "sum(X), X is X_too", "X_too[0] += K"),
    Kind("X = functools.partial(sum, [1000] * N, K)", "X()", "X.args[0][0] += K"),
    Kind("X = closure([1000] * N + [K])", "sum(X())", "X()[0] += K"),
    Kind("def X(d=[1000] * N + [K]): return d", "sum(X())", "X()[0] += K"),
    Kind(
        "from tests.differential.library import MISSING as X_it; X = [X_it, K]",
        "X[0] is library.MISSING, X[1]",
        "X[1] += K",
    ),
    Kind(
        "from tests.differential.library import table as X_it; X = K",
        "X_it is library.table, X",
        "",
    ),
    Kind("X = K", "seed(X), draw(), randint(1, K)", ""),
    Kind("X = [functools.partial(uniform, 0, K)]", "seed(K), X[0](), draw()", ""),
    Kind(
        "class X(ctypes.Structure): _fields_ = [('n', ctypes.c_int * K)]",
        "ctypes.sizeof(X), X().n[0]",
        "",
    ),
    Kind("class X(library.Plugin, name='X K'): level = K", "library.entry(X)", ""),
    Kind(
        "class X: pass\nclass X_K(X): pass",
        "family(X)",
        "",
        "class X_K(X.__subclasses__()[-1] if K % 2 else X): pass",
    ),
]
ARRAY = Kind("import numpy; X = numpy.full(N, K)", "int(X.sum())", "X += K")
NORMAL = Kind(
    "import numpy; from numpy.random import normal; X = K", "numpy.random.seed(X), normal()", ""
)
CALLS = [
    "{pool}.submit({function}).result()",
    "[*{pool}.map({function}, [1, 2])][1]",
    "[*{pool}.map({function}, [1, 2, 3], chunksize=2)][2]",
    "{pool}.submit(functools.partial({function}, Model(1))).result()",
]


@dataclass
class Pool:
    """What the guide says about the only worker of an open pool."""

    name: str
    changed: set = field(default_factory=set)
    """Variables that the next call will bring."""
    differs: set = field(default_factory=set)
    """Variables that a call has brought, so that fork is no judge for them any more."""


class Writer:
    """Writes one random script."""

    def __init__(self, seed):
        self.random, self.lines, self.pools, self.number = random.Random(seed), [HEAD], [], 1000
        kinds = self.random.sample(KINDS, 4) + [self.random.choice([ARRAY, NORMAL])] * (
            self.random.random() < 0.2
        )
        sizes = [self.random.choice([SMALL, LARGE, LARGE]) for _ in kinds]
        self.variables = {f"v{n}": pair for n, pair in enumerate(zip(kinds, sizes, strict=True))}

    def code(self, template, name):
        self.number += 1
        size = self.variables[name][1]
        values = {"N": str(size), "K": str(self.number), "X": name}
        return re.sub(r"(?<![A-Za-z])[NKX](?![A-Za-z])", lambda found: values[found[0]], template)

    def write(self):
        for name, (kind, _) in self.variables.items():
            change = self.code(kind.change or kind.make, name)
            if not kind.change and kind.make.startswith("class"):
                change = "pass"  # a worker's own class would have no name in the program
            self.lines += [
                self.code(kind.make, name),
                f"def read_{name}(_=None): return scale(({self.code(kind.read, name)}))",
                f"def write_{name}():\n    global {name}\n    {change}",
            ]
        for _ in range(self.random.choice([2, 2, 3])):
            self.open()
            for _ in range(self.random.randrange(8, 20)):
                steps = [self.read] * 6 + [self.change] * 4 + [self.change_there, self.replace_main]
                self.random.choice(steps)(self.random.choice([*self.variables]))
            if self.random.random() < 0.6:
                self.close()
                self.lines.append(f"def scale(value): return value, {self.number}")
        self.close()
        return "\n".join(self.lines)

    def open(self):
        self.number += 1
        pool, first = Pool(f"pool{self.number}"), self.random.choice([*self.variables])
        options = ""
        if self.random.random() < 0.4:
            options = f"initializer=prepare, initargs=(read_{first},)"
        self.lines.append(f"{pool.name} = new_pool({options})")
        self.change(first)  # both kinds of pool start at their first call
        self.pools.append(pool)
        for name in self.random.sample([*self.variables], 3):
            self.read(name, pool)
        self.lines.append(f"same({pool.name}.submit(state).result())")

    def close(self):
        while self.pools:
            self.lines.append(f"{self.pools.pop().name}.shutdown()")

    def read(self, name, pool=None):
        pool = pool or self.random.choice(self.pools)
        call = self.random.choice(CALLS).format(pool=pool.name, function=f"read_{name}")
        if name in pool.changed:
            self.lines.append(f"current({call}, read_{name}())")
            pool.changed.remove(name)
            pool.differs.add(name)
        elif name not in pool.differs:
            self.lines.append(f"same({call})")

    def change(self, name):
        kind, _ = self.variables[name]
        template = self.random.choice(
            [one for one in (kind.make, kind.grow, *[kind.change] * 3) if one]
        )
        self.lines.append(self.code(template, name))
        for pool in self.pools:
            pool.changed.add(name)

    def change_there(self, name):
        pool = self.random.choice(self.pools)
        self.read(name, pool)
        self.lines.append(f"{pool.name}.submit(write_{name}).result()")
        self.read(name, pool)

    def replace_main(self, _):
        self.lines.append("another_visitor()")


def _run(source, mode, connection):
    """Runs a script, and sends its results by line: (what it got, a direct call's result)."""
    results = []

    def note(*values):
        results.append((sys._getframe(1).f_lineno, *values))

    def another_visitor():
        if mode == "default":  # a pool that forks could no longer pickle the script's functions
            sys.modules["__main__"] = types.ModuleType("__main__")

    standard = partial(ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))
    module = sys.modules["__main__"] = types.ModuleType("__main__")
    ours = partial(otp.Executor, fork=True) if mode == "fork" else otp.Executor
    module.new_pool = partial(standard if mode == "standard" else ours, 1)
    module.same, module.current, module.another_visitor = note, note, another_visitor
    try:
        exec(compile(source, "script.py", "exec"), vars(module))
        connection.send(results)
    except BaseException:
        connection.send(traceback.format_exc())


def results_of(source, mode):
    context = multiprocessing.get_context("fork")
    here, there = context.Pipe(duplex=False)
    process = context.Process(target=_run, args=(source, mode, there))
    with here, there:
        process.start()
        try:
            return here.recv() if here.poll(SCRIPT_SECONDS_MAX) else "the script hangs"
        finally:
            process.join(SCRIPT_SECONDS_MAX if here.poll(0) else 1)
            process.kill()
            process.join()


def differences(source, mode):
    """Returns the differences that the guide does not list, and the number of compared results."""
    standard, ours = results_of(source, "standard"), results_of(source, mode)
    if failures := [one for one in (standard, ours) if isinstance(one, str)]:
        return failures, 0
    found = []
    for (line, forked, *_), (_, got, *direct) in zip(standard, ours, strict=True):
        if got != (right := direct[0] if direct and mode == "default" else forked):
            found.append(f"line {line}, {source.splitlines()[line - 1]}: {got}, not {right}")
    return found, len(ours)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=0, help="that of the first script")
    parser.add_argument("--scripts", type=int, default=100)
    parser.add_argument("--mode", choices=MODES, help="compare only this (default: both)")
    options = parser.parse_args()
    otp.Executor  # noqa: B018 - imported once, before the forks
    failed = compared = 0
    for seed in range(options.seed, options.seed + options.scripts):
        source = Writer(seed).write()
        found = []
        for mode in [options.mode] if options.mode else MODES:
            more, count = differences(source, mode)
            found += [f"{mode} mode: {one}" for one in more]
            compared += count
        if found:
            failed += 1
            print(f"seed {seed}:", *([source] if options.scripts == 1 else []), *found, sep="\n")
    print(f"{failed} of {options.scripts} scripts differ; {compared} results were compared")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
