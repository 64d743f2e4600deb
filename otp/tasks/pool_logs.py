"""Forwards the log records of a pool's workers that are no forks, with the code of `otp.Executor`.

Every pool loads this module, but only a program with a log handler needs the lazy names.
"""

import os
import socket
import sys
from functools import partial
lazy import shutil
lazy import tempfile
lazy from collections.abc import Callable
lazy from typing import Any

from otp.pools import orphans
lazy from otp.client.tasks import printing_errors
lazy from otp.core.system.safe_paths import bind
lazy from otp.tasks import log_setup, program_logging


def listen() -> Listener | None:
    """Returns None unless this is Linux, and the program has a handler."""
    if not orphans.IS_LINUX or not _has_log_handlers():
        return None
    setup = log_setup.program_arguments()
    return Listener(setup) if setup else None


def _has_log_handlers() -> bool:
    logging = sys.modules.get("logging")
    if logging is None:
        return False
    loggers = [logging.root, *logging.root.manager.loggerDict.copy().values()]
    handlers = [one for logger in loggers for one in getattr(logger, "handlers", ())]
    return any(type(one) is not logging.NullHandler for one in handlers)


class Listener:
    """The program's socket for records. `for_workers` is their `Setup.forward_logs`."""

    def __init__(self, setup: dict[str, Any]) -> None:
        # The folder keeps other users away, since the records are pickles.
        self._path = os.path.join(tempfile.mkdtemp(prefix="otp-pool-"), "logs")
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            self.socket.setblocking(False)
            bind(self.socket, self._path)
            self.for_workers = partial(_forward, setup, self._path)
        except BaseException:
            self._remove()
            raise

    def read(self) -> None:
        """Gives the records that have arrived to the program's handlers."""
        with printing_errors():
            program_logging.handle(self.socket)

    def close(self) -> None:
        self.read()
        self._remove()

    def _remove(self) -> None:
        self.socket.close()
        shutil.rmtree(os.path.dirname(self._path), ignore_errors=True)


def _forward(setup: dict[str, Any], path: str) -> Callable[[], None]:
    return partial(log_setup.install_in_worker(**setup).connect, path)
