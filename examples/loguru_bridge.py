"""Passes loguru's records from the workers of an executor to the sinks of the program.

Forked workers inherit the sinks, and do not need this. Otherwise, copy this file beside your
script, and write:

    loguru_bridge.in_program()
    with otp.Executor(2, initializer=loguru_bridge.in_worker) as executor:
        ...

In the script itself, write `loguru.logger`, since workers would get a copy of a variable `logger`.
Modules can use `from loguru import logger`.

If you add a level with `logger.level`, add it in `in_worker` too. `opt(raw=True)` has no effect in
a worker.
"""

import logging
from typing import Any

from loguru import logger

bridge = logging.getLogger("loguru_bridge")


def send(message: Any) -> None:
    """Logs an entry of loguru with `logging`, whose records the executor forwards."""
    entry = message.record
    origin = {name: entry[name] for name in entry if name not in ("extra", "exception")}
    bridge.log(
        entry["level"].no, entry["extra"], exc_info=entry["exception"], extra={"origin": origin}
    )


class Receiver(logging.Handler):
    """Gives forwarded records back to loguru, with their original time, place and message."""

    def emit(self, record: Any) -> None:
        patched = logger.bind(**record.msg).patch(lambda entry: entry.update(record.origin))
        level = record.origin["level"]
        name = level.no if level.name.startswith("Level ") else level.name
        patched.opt(exception=record.exc_info).log(name, "")


def in_program() -> None:
    """Receives the records of the workers. Call it before the executor's first call."""
    bridge.addHandler(Receiver())
    bridge.setLevel(1)
    bridge.propagate = False


def in_worker() -> None:
    """Sends all records of this worker to the program. Make it the executor's initializer."""
    logger.remove()
    logger.add(send, level=1, format=lambda entry: "")
