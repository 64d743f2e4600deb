"""Workers that hang or crash in known places."""

from __future__ import annotations

import asyncio
import atexit
import ctypes
import os
import re
import signal
import sys
import threading

import otp
from tests.support.gate import SECONDS_MAX


def in_python(value=None):
    threading.Event().wait(SECONDS_MAX)


def in_c():
    """Holds the GIL, and no signal ends the wait."""
    libc = ctypes.PyDLL(None)
    mutex = ctypes.create_string_buffer(128)
    libc.pthread_mutex_lock(mutex)
    libc.pthread_mutex_lock(mutex)


def in_regex():
    re.match("(a+)+b", "a" * 100)


def in_full_stderr():
    os.dup2(os.pipe()[1], 2)
    while True:
        os.write(2, bytes(4096))


def in_pause():
    signal.pause()


async def in_generator():
    yield await asyncio.Event().wait()


async def in_task():
    async for _ in in_generator():
        pass


def read_in_c(pipe):
    return ctypes.CDLL(None).read(os.open(pipe, os.O_RDWR), ctypes.create_string_buffer(1), 1)


def start_thread(function):
    threading.Thread(target=function, name="helper", daemon=True).start()


def churn():
    def descend(depth):
        return depth and sum(map(descend, [depth - 1]))

    while True:
        descend(200)


def count_signals(number):
    signal.signal(number, lambda *_: print("own handler", file=sys.stderr))


def crash():
    raise RuntimeError("no such template")


def crash_then_hang():
    atexit.register(in_python)
    crash()


def crash_with_hook(kind):
    def hook(*error):
        print("hook got", type(error[1]).__name__, file=sys.stderr)
        if kind == "chains":
            sys.__excepthook__(*error)
        elif kind == "fails":
            raise KeyError("broken hook")
        elif kind == "exits":
            sys.exit(0)

    sys.excepthook = hook
    crash()


def debugged():
    total = 41
    breakpoint()
    return total


def hang_outside(pid):
    if os.getpid() != pid:
        in_python()


class HangsTheZygote:
    def __reduce__(self):
        return hang_outside, (os.getpid(),)


class Plain(otp.Actor):
    def run(self, function, *arguments):
        return function(*arguments)


class Limited(Plain):
    call_timeout = 0.3


class Busy(otp.Actor):
    async def on_start(self):
        start_thread(in_python)
        for _ in range(3):
            self.otp.spawn(in_task())

    async def enter_loop(self):
        """A stack has only the tasks of a running loop, and a worker reports its start before."""


class NeverStarts(otp.Actor):
    async def on_start(self):
        await in_task()


class NeverStops(otp.Actor):
    async def on_stop(self, reason):
        await in_task()


class Saved(otp.Durable):
    def hang(self) -> None:
        in_python()
