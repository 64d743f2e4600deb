"""Workers that become ready late, stop answering, or need another child."""

from __future__ import annotations

import os
import signal
import socket
from pathlib import Path

import otp
from tests.system import workers as w


class Healthy(otp.Request[bool], frozen=True):
    """Is refused until a file is there."""


class Loading(Exception):
    """Not yet."""


class Patient(otp.GenServer):
    """Is well while its file is there; needs the port where it is given one."""

    refuses = (Loading,)

    def __init__(self, file: str = "", port: int = 0) -> None:
        self.file = file
        if port:
            socket.create_connection(("127.0.0.1", port)).close()

    def handle_call(self, request: Healthy, sender: otp.From[bool]) -> bool:
        if not os.path.exists(self.file):
            raise Loading("still loading")
        return True


class Waits(otp.GenServer):
    """Waits for another one, in vain."""

    def handle_call(self, request: Healthy, sender: otp.From[bool]) -> bool:
        try:
            return bool(self.call("y", w.Pid(), timeout=2.5))
        except otp.CallTimeout:
            return False


def migrate(file: str) -> None:
    """A job."""
    Path(file).write_text("migrated")


def must_exist(file: str) -> None:
    """Fails unless the job before it has finished."""
    Path(file).read_text()
    signal.pause()
