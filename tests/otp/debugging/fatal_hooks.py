"""Actors that fail, and a `sys.excepthook` that ends its process."""

import os
import sys
import traceback
from pathlib import Path

import otp

tags = {}  # as the scope of an error tracker


def note(file, text):
    with Path(os.environ["NOTES"], file).open("a") as out:
        out.write(f"{text}\n")


def setup():
    def fatal(kind, error, stack):
        frames = [frame.name for frame in traceback.extract_tb(stack)]
        note("contexts", f"{error} {tags.get('call')} {frames[-1:]} {sys.exception() is error}")
        note("events", error if kind is ValueError else kind.__name__)
        if str(error).startswith("harmless"):
            return
        if number := os.environ.get("HOOK_SIGNAL"):
            os.kill(os.getpid(), int(number))
        else:
            os._exit(1)

    sys.excepthook = fatal


class Mailer(otp.Actor):
    def fail(self, text: str) -> None:
        tags["call"] = text
        note("runs", text)
        raise ValueError(text)


class Other(otp.Durable):
    def unknown(self) -> None: ...


class Order(otp.Durable):
    fail = Mailer.fail

    def plan(self, kind: str, retry: bool, texts: list[str]) -> None:
        for text in texts:
            if kind == "actor":
                self.otp.later(Mailer, "mailer", retry=retry).fail(text)
            else:
                key = self.otp.key if kind == "timer" else text
                self.otp.later(Order, "accounts", key=key, retry=retry).fail(text)

    def plan_unknown(self) -> None:
        self.otp.later(Other, "accounts", key="other").unknown()

    def crash(self) -> None:
        note("runs", "crash")
        os._exit(1)

    def ping(self) -> None:
        tags["call"] = "ping"
