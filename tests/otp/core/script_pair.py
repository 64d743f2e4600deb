"""A script and one worker in the process of the test."""

import sys

from otp.core import script
from otp.core.variables import script_variables
from otp.core.variables.copies import CopyCheck

HEAD = """
import array, collections, contextvars, ctypes, functools, mmap, random, threading, types
import numpy
class Item:
    pass
def counter(count):
    def add():
        nonlocal count
        count += 1
    return add, lambda: count
"""


class Pair:
    """A script, and the copy of its variables in one worker."""

    def __init__(self, source):
        self.variables = vars(sys.modules["__main__"])
        exec(HEAD + source, self.variables)
        self._program = script.current()
        self._sender = script_variables.Sender(self._program)
        self._snapshot = script.Snapshot()
        self._worker = {}

    def bundle(self, names="a"):
        return self._sender.bundle(frozenset(names), self._snapshot)

    def in_worker(self, expression, names="a"):
        """Evaluates an expression as a call that uses the variables with these letters."""
        variables = self.bundle(names).variables
        own = script.swap(self._worker)
        try:
            script.load(self._program.id, 0, variables, b"N.")
            copy = script.get(self._program.id)
            check = CopyCheck.before_call(copy)
            value = eval(expression, copy.variables)
            check.after_call(copy.take_used())
            return value
        finally:
            script.swap(own)
