"""Once a node has preloaded this module, its logger cannot write until a gate opens."""

import os

from otp.telemetry import log_writer, logger
from tests.support.gate import Gate

_append = logger.LogStore.append


def append(self, path, lines):
    if b"row" in lines:
        Gate(os.environ["GATE"]).wait()
    _append(self, path, lines)


if "GATE" in os.environ:
    logger.LogStore.append = append
    if "SMALL_BUFFER" in os.environ:
        log_writer.BUFFER_BYTES_MAX = 1
    if "SHORT_LIMIT" in os.environ:
        logger.LOG_STOP_SECONDS_MAX = 4.0
