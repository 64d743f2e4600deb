"""Logging set-ups, and a program that runs one with either kind of executor."""

from __future__ import annotations

import re

from tests.otp.programs import run_python

HEAD = """
import datetime, decimal, io, logging, logging.config, logging.handlers, queue, sys, threading, uuid
log = logging.getLogger("app")
init = None
def setup(): pass
def later(): pass
def end(): pass
def work():
    log.info("one")
    log.error("two")
def library(): logging.getLogger("library").addHandler(logging.NullHandler())
def to(file, **options): logging.basicConfig(filename=file, **options)
def add(file, format):
    log.addHandler(logging.FileHandler(file))
    log.handlers[-1].setFormatter(logging.Formatter(format))
"""
MAIN = """
import concurrent.futures, logging, multiprocessing, os, sys, jobs, otp
jobs.setup()
kind = otp.Executor if sys.argv[1] == "otp" else concurrent.futures.ProcessPoolExecutor
with kind(1, initializer=jobs.init, mp_context=multiprocessing.get_context("fork")) as executor:
    executor.submit(os.getpid).result()
    jobs.later()
    executor.submit(jobs.work).result()
jobs.end()
"""
TOGETHER = """
parts = [%s]
def setup(): [part.setup() for part in parts]
def init(): [part.init() for part in parts if part.init]
def work(): [part.work() for part in parts]
def end(): [part.end() for part in parts]
"""


def modules(case):
    """Returns the modules of a case, or of several by their names, which then share a program.

    Each of these has a logger of its name, and its files begin with that.
    """
    if isinstance(case, str):
        return {"jobs": HEAD + case}
    parts = {
        name: re.sub(r'"(\w+\.log)"', rf'"{name}.\1"', HEAD.replace("app", name) + text)
        for name, text in case.items()
    }
    names = ", ".join(case)
    return {**parts, "jobs": f"{HEAD}import {names}{TOGETHER % names}"}


def output(folder, case, kind):
    """Returns the text of each stream and log file that is not empty."""
    folder = folder / kind
    folder.mkdir()
    for name, text in {"main": MAIN, **modules(case)}.items():
        (folder / f"{name}.py").write_text(text)
    done = run_python("-W", "ignore", "main.py", kind, cwd=folder)
    assert done.returncode == 0, done.stderr
    texts = {path.name: path.read_text() for path in folder.glob("*.log*")}
    texts |= {"stdout": done.stdout, "stderr": done.stderr}
    return {
        name: re.sub("0x[0-9a-f]+", "0x", text.replace(str(folder), ""))
        for name, text in texts.items()
        if text
    }


def assert_like_fork(folder, case):
    expected = output(folder, case, "standard")
    assert expected
    assert output(folder, case, "otp") == expected
