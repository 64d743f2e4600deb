"""A worker that another user runs, and that attacks its node."""

from __future__ import annotations

import ctypes
import os
import pickle
import re
from unittest import mock

import otp
from otp.core import codec
from otp.core.protocol.frames import WorkerIgnored
from otp.core.requests import GetChildSpec, StartChild, StartDynamic
from otp.core.tree import WireChild
from otp.tasks.runner import UseClaims
from otp.worker.call import RunCall, RunTask

RUN = RunCall(pickle.dumps(os.getuid), pickle.dumps(((), {})))
EVIL = WireChild("evil", kind="program", command=("sleep", "100"))


class Ask(otp.Request[int], frozen=True):
    """Returns 1."""


class Guarded(otp.GenServer):
    """A worker of root; its arguments are secret."""

    def __init__(self, secret: str) -> None:
        self.secret = secret

    def handle_call(self, request: Ask | FindInMemory, sender: otp.From[int]) -> int:
        return is_in_memory(request.reversed) if isinstance(request, FindInMemory) else 1


class Attack(otp.Request[object], frozen=True):
    """Returns the error that stopped the attack, or what it got."""

    how: str


class FindInMemory(otp.Request[bool], frozen=True):
    """Returns whether a text is in the memory of the worker. It is sent in reverse."""

    reversed: str


class Attacker(otp.GenServer):
    """Does what a node must refuse."""

    def handle_call(self, request: Attack | FindInMemory, sender: otp.From[object]) -> object:
        if isinstance(request, FindInMemory):
            return is_in_memory(request.reversed)
        try:
            return self._attack(request.how)
        except (otp.OtpError, ValueError) as error:
            return f"{type(error).__name__}: {error}"

    def _attack(self, how: str) -> object:
        match how:
            case "start a child":
                return self.call("/", StartChild(EVIL))
            case "start a dynamic child":
                return self.call("pool", StartDynamic("evil", b""))
            case "read a spec":
                return self.call("/", GetChildSpec("guarded"))
            case "send a pickle":
                return self.call("guarded", {"a": "dict"})
            case "read a state":
                return self.call("guarded", otp.sys.GetState())
            case "open a lane":
                return f"opened {self.lane('guarded').to}"
            case "monitor nodes that do not exist":
                for number in range(30):
                    self.monitor(f"x@{number}\0")
                return "ValueError: nothing stopped it"
            case "say that it does not start":
                self._process.report(WorkerIgnored())
                return "ValueError: nothing stopped it"
            case "run a function":
                return self.call("executor", RUN)
            case "run a function, without the mark of such requests":
                with mock.patch.object(codec, "TRUSTED_MESSAGES", set()):
                    return self.call("executor", RUN)
            case "run the function of a task":
                return self.call("executor", RunTask(pickle.dumps(())))
            case "open a file":
                self.cast("executor", UseClaims(self.pid, "/"))
                return "ValueError: nothing stopped it"
            case "register a pickle":
                self.register("keys", "key", value={"a": "dict"})
        return 1j  # msgpack has no complex numbers, so the reply is pickled


def is_in_memory(reversed_text: str) -> bool:
    with open("/proc/self/maps", encoding="utf-8") as file:
        areas = re.findall(r"^(\w+)-(\w+) rw.. .*?(?:\[heap\]|\[stack\]| 0 *)$", file.read(), re.M)
    # "[a][b]" finds "ab", but does not contain it: the search must not find its own objects.
    wanted = re.compile("".join(f"[{character}]" for character in reversed(reversed_text)).encode())
    return any(
        wanted.search(ctypes.string_at(int(first, 16), int(last, 16) - int(first, 16)))
        for first, last in areas
    )
