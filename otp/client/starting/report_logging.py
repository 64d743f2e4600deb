"""Logs the reports of a node with the standard library's `logging`.

    logging.basicConfig(level=logging.INFO)
    with otp.start(tree, log="logging") as node:
        ...

The logger is "otp". Normal events are INFO, failures that a supervisor handles are WARNING, and
failures that need attention are ERROR. Each record has the attributes `otp_node`, the node's name,
and `otp_report`, the report itself. A separate thread logs the reports in order. A slow handler
delays only this thread. If it is too slow for long, reports are lost, which is logged as well.
"""

from __future__ import annotations

import logging
import socket
import threading

from otp.client.calls.green_threads import halt_inherited_thread
from otp.client.client import Channel
from otp.client.nodes.control_connection import decode_report
from otp.client.tasks import printing_errors
from otp.core.codec import decode_envelope
from otp.core.messages import AUTO_SHUTDOWN
from otp.core.protocol.frames import INFO
from otp.core.reports import (
    ChildExited,
    ChildStartFailed,
    GaveUp,
    LoggedReasons,
    MessagesDropped,
    NodeFault,
    PeerDown,
    Report,
    StrangerRejected,
    report_text,
)

LOGGER = "otp"
LAST_SECONDS_MAX = 5.0
"""Timeout for logging the last reports of a node that has exited."""

_WARNINGS = (MessagesDropped, PeerDown, StrangerRejected)
_ERRORS = (ChildStartFailed, GaveUp, NodeFault)


def level(report: Report) -> int:
    """Returns the log level of a report: INFO for a normal exit, WARNING for a crash."""
    if isinstance(report, ChildExited):
        is_normal = not report.restart and report.reason.kind in ("normal", "shutdown")
        is_normal |= report.reason.kind == "normal" and bool(report.reason.text)  # `recycle`
        return logging.INFO if is_normal else logging.WARNING
    if isinstance(report, GaveUp) and report.reason == AUTO_SHUTDOWN:
        return logging.INFO
    if isinstance(report, _ERRORS):
        return logging.ERROR
    return logging.WARNING if isinstance(report, _WARNINGS) else logging.INFO


class LogThread:
    """Logs the reports that arrive over a connection, until the node closes it."""

    def __init__(self, sock: socket.socket, node: str) -> None:
        self._channel, self._node = Channel(sock), node
        self._logger = logging.getLogger(LOGGER)
        self._reasons = LoggedReasons()
        self.stopping = False
        self._is_inherited = False
        self._thread = threading.Thread(target=self._run, name=f"otp-log-{node}", daemon=True)
        try:
            self._thread.start()
        except RuntimeError:  # the system allows no more threads
            self._channel.close()
            raise

    def join(self) -> None:
        """Waits for the last reports of a node that has exited."""
        if self._thread is not threading.current_thread():
            self._thread.join(LAST_SECONDS_MAX)

    def close(self) -> None:
        """Closes the connection in a forked child, which has no such thread."""
        self._is_inherited = True
        self._channel.close()

    def _run(self) -> None:
        try:
            while (frame := self._channel.receive(None)) is not None:
                envelope = decode_envelope(frame)
                if envelope.kind == INFO:
                    with printing_errors():  # it runs the filters and handlers of the program
                        self._log(decode_report(envelope.body))
        except EOFError:
            if self._is_inherited:
                halt_inherited_thread()
            if not self.stopping:
                text = "node %s: no more reports: it has exited, or a log handler is too slow"
                with printing_errors():
                    self._logger.warning(text, self._node)
        finally:
            self._channel.close()

    def _log(self, report: Report) -> None:
        extra = {"otp_node": self._node, "otp_report": report}
        text = report_text(self._reasons.without_repeat(report))
        self._logger.log(level(report), "%s", text, extra=extra)
