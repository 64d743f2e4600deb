"""Runs programs with random logging setups, with `otp.Executor` and in one process.

Both runs must write the same files. A logged object's code may run only if it does in one process
too, and no copy may run a finalizer. `log_parts` has the intended differences.
"""

import argparse
import gc
import importlib
import logging
import logging.config
import multiprocessing
import os
import random
import sys
import tempfile
from difflib import unified_diff
from pathlib import Path

import otp
from tests.differential import log_parts as parts

PROGRAM_SECONDS_MAX = 60
LOGGERS = ("", "app", "app.db", "library")
LEVELS = (10, 10, 20, 20, 30, 40)
HEAD = """\
import logging, logging.config
from logging import getLogger
from tests.differential.log_parts import add_filter, handler, log, set_formatter
is_set_up = False
"""
ROOT_GUARDS = ("not logger.handlers", "not logger.hasHandlers()", "basicConfig")
REPEATED_GUARDS = (
    "not logger.handlers",
    "not any(isinstance(one, logging.FileHandler) for one in logger.handlers)",
    "not is_set_up",
    "not logger.hasHandlers()",
)
"""These let a worker set up a named logger again. It then writes the records by itself."""


class Writer:
    """Writes a module. Its function `main(call)` sets up logging, logs, and has calls log."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.is_plain = self.random.random() < 0.4
        """Whether the setup begins with nothing but plain handlers."""
        self.functions = []
        self.main = []
        self.loggers = [f"getLogger({name!r})" for name in LOGGERS]
        self.handlers = []
        """The variables of `main` that have a handler."""
        self.numbers = iter(range(1, 1_000))

    def write(self):
        self.main.append("getLogger('library').addHandler(logging.NullHandler())")
        self.random.choice([self.dict_config, self.basic_config, self.root_guard, list])()
        for _ in range(self.random.randint(1, 4)):
            self.random.choice([self.add_handler, self.set_level, self.change])()
        if self.random.random() < 0.3:
            self.main.append(f"getLogger({self.random.choice(LOGGERS[1:3])!r}).propagate = False")
        if self.random.random() < 0.3:
            self.repeated_guard()

        for _ in range(3):
            self.log_in_program()
            self.call()
            self.is_plain = self.is_plain and self.random.random() < 0.6
            self.random.choice([self.add_handler, self.change, self.raise_level])()
        self.log_in_program()
        return "\n".join([HEAD, *self.functions, function("main(call)", self.main)])

    def handler(self, kinds=parts.HANDLERS):
        if self.is_plain:
            kinds = [kind for kind in kinds if kind not in ("own", "buffer", "queue")]
        arguments = [self.random.choice(kinds), f"{next(self.numbers)}.log"]
        arguments += [self.random.choice([0, 0, 20, 30]), self.formatter()]
        if not self.is_plain and self.random.random() < 0.3:
            arguments.append(self.random.choice(list(parts.FILTERS)))
        return f"handler{tuple(arguments)}"

    def formatter(self):
        if self.is_plain:
            return self.random.choice(["basic", "basic", *parts.PLAIN_FORMATTERS])
        return self.random.choice(["StrictJson", *parts.FORMATTERS])

    def dict_config(self):
        names = self.random.sample(LOGGERS[:3], 2)
        handlers = ", ".join(f"{name!r}: {{'()': lambda: {self.handler()}}}" for name in names)
        loggers = {
            name: {"handlers": [name], "level": self.random.choice(LEVELS)} for name in names
        }
        self.main.append(
            f"logging.config.dictConfig(dict(version=1, handlers={{{handlers}}}, "
            f"loggers={loggers}, disable_existing_loggers={self.random.random() < 0.5}))"
        )
        self.main.append("getLogger('library').addHandler(logging.NullHandler())")

    def basic_config(self):
        level = self.random.choice(LEVELS)
        self.main.append(f"logging.basicConfig(filename='basic.log', filemode='w', level={level})")

    def add_handler(self):
        name = f"handler_{next(self.numbers)}"
        handler = self.handler()
        if "queue" not in handler:  # its own formatter would decide what its listener gets
            self.handlers.append(name)
        self.main.append(f"{name} = {handler}")
        self.main.append(f"getLogger({self.random.choice(LOGGERS)!r}).addHandler({name})")

    def set_level(self):
        name = self.random.choice(LOGGERS)
        self.main.append(f"getLogger({name!r}).setLevel({self.random.choice(LEVELS)})")

    def raise_level(self):
        self.main.append(f"getLogger({self.random.choice(LOGGERS)!r}).setLevel(40)")

    def change(self):
        """Gives a handler another formatter, or a handler or logger a filter."""
        if self.handlers and self.random.random() < 0.5:
            name = self.random.choice(self.handlers)
            self.main.append(f"set_formatter({name}, {self.formatter()!r})")
        elif not self.is_plain:
            owner = self.random.choice([*self.handlers, *self.loggers[: len(LOGGERS)]])
            self.main.append(f"add_filter({owner}, {self.random.choice(list(parts.FILTERS))!r})")

    def root_guard(self):
        guard = self.random.choice(ROOT_GUARDS)
        if guard == "basicConfig":
            setup = "logging.basicConfig(filename='root.log', filemode='w', level=20)"
            self.helper("", "True", [setup])
        else:
            self.helper("", guard, self.setup(self.handler()))

    def repeated_guard(self):
        setup = [*self.setup(self.handler(list(parts.FILE_HANDLERS))), "is_set_up = True"]
        setup.append(f"logger.propagate = {self.random.random() < 0.5}")
        self.helper("tool", self.random.choice(REPEATED_GUARDS), setup, name="tool")

    def setup(self, handler):
        return [f"logger.addHandler({handler})", f"logger.setLevel({self.random.choice(LEVELS)})"]

    def helper(self, logger, guard, setup, name=None):
        """Adds a function that returns a logger, and sets it up if a guard says so."""
        name = name or f"logger_{next(self.numbers)}"
        body = ["global is_set_up", f"logger = getLogger({logger!r})", f"if {guard}:"]
        body += [*(f"    {line}" for line in setup), "return logger"]
        self.functions.append(function(f"{name}()", body))
        self.loggers += [f"{name}()"] * 2
        self.main.append(f"{name}()")

    def log_in_program(self):
        self.main += [f"log({logger}, 40, {next(self.numbers)})" for logger in self.some_loggers(2)]

    def call(self):
        body = []
        for logger in self.some_loggers(8):
            place = self.random.choice(parts.PLACES)
            kind = self.random.choice(list(parts.VALUES))
            if logger == "tool()":  # no allowance applies to the worker's own handler
                place, kind = "extra", self.random.choice(["number", "text", "list"])
            arguments = self.random.choice(LEVELS[1:]), next(self.numbers), place, kind
            body.append(f"log({logger}, {', '.join(map(repr, arguments))}, is_call=True)")

        name = f"work_{next(self.numbers)}"
        self.functions.append(function(f"{name}()", body))
        self.main.append(f"call({name})")

    def some_loggers(self, count):
        return self.random.choices(self.loggers, k=count)


def function(head, body):
    return "\n    ".join([f"def {head}:", *body]) + "\n"


def _run(folder, allowances):
    """Runs the program in a folder: in one process with these allowances, or with None in two."""
    os.chdir(folder)
    os.dup2(os.open("stderr.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND), 2)
    sys.path.insert(0, str(folder.parent))
    program = importlib.import_module("program")
    if allowances is None:
        with otp.Executor(1) as executor:
            program.main(lambda work: executor.submit(work).result(PROGRAM_SECONDS_MAX))
    else:
        parts.allowances.update(allowances)
        program.main(lambda work: work())

    for listener in parts.listeners:
        listener.stop()
    logging.shutdown()
    gc.collect()


def files_of(folder, allowances):
    """Returns the lines of each file that a run writes."""
    folder.mkdir()
    process = multiprocessing.get_context("fork").Process(target=_run, args=(folder, allowances))
    process.start()
    process.join(PROGRAM_SECONDS_MAX)
    process.kill()
    process.join()
    files = {path.name: path.read_text().splitlines() for path in folder.iterdir()}
    if process.exitcode != 0:
        files["failure.log"] = [f"the run in {folder.name} has the exit code {process.exitcode}"]
    return files


def compare(expected, ours):
    """Returns the differences between the files of two runs."""
    found = []
    for name in sorted({*expected, *ours}):
        if name.endswith(".log"):
            lines = expected.get(name, []), ours.get(name, [])
            found += unified_diff(*lines, f"{name}, one process", f"{name}, otp", n=0, lineterm="")

    may_run = {*expected.get("touched", []), *expected.get("may_touch", [])}
    for line in sorted(set(ours.get("touched", [])) - may_run):
        found.append(f"code ran that logging would not run, for record {line}")
    return found


def judge(source, *variants):
    """Returns the differences for each set of allowances, and the number of compared lines."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "program.py").write_text(source)
        ours = files_of(folder / "otp", None)
        found = [
            compare(files_of(folder / f"one_process_{number}", allowances), ours)
            for number, allowances in enumerate(variants)
        ]
    return found, sum(len(lines) for name, lines in ours.items() if name.endswith(".log"))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=0, help="that of the first setup")
    parser.add_argument("--setups", type=int, default=100)
    parser.add_argument("--needed", action="store_true", help="list the allowances that mattered")
    options = parser.parse_args()
    otp.Executor  # noqa: B018 - imported once, before the forks
    gc.freeze()  # or each run's last collection would copy all memory

    left_out = list(parts.ROWS) if options.needed else []
    variants = [set(parts.ROWS), *(set(parts.ROWS) - {name} for name in left_out)]
    needed = set()
    failed = compared = 0
    for seed in range(options.seed, options.seed + options.setups):
        source = Writer(seed).write()
        (found, *without), count = judge(source, *variants)
        compared += count
        needed.update(name for name, more in zip(left_out, without, strict=True) if more != found)
        if found:
            failed += 1
            print(f"seed {seed}:", *([source] if options.setups == 1 else []), *found, sep="\n")
            sys.stdout.flush()  # or each fork would print it again

    if options.needed:
        print("needed:", *sorted(needed))
    print(f"{failed} of {options.setups} setups differ; {compared} lines were compared")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
