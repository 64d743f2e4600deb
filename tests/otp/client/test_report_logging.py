from __future__ import annotations

import io
import logging
import os
import signal
import socket
import threading
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.client.starting import report_logging
from otp.core import messages as m
from otp.core.codec import encode
from otp.core.messages import AUTO_SHUTDOWN
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import INFO, MSGPACK, Envelope
from otp.core.reports import (
    ChildExited,
    ChildStarted,
    ChildStartFailed,
    GaveUp,
    MessagesDropped,
    NodeFault,
    PeerDown,
    PeerUp,
    Report,
    StrangerRejected,
)
from otp.testing import Start, eventually
from tests.otp import programs
from tests.otp.programs import tree

CRASH = m.Reason("crash", "x")


@pytest.mark.parametrize(
    ("report", "level"),
    [
        (ChildStarted("root/a", 0.0, 1), logging.INFO),
        (ChildExited("root/a", 0.0, 1, m.NORMAL), logging.INFO),
        (ChildExited("root/a", 0.0, 1, m.SHUTDOWN), logging.INFO),
        (ChildExited("root/a", 0.0, 1, m.NORMAL, restart=True), logging.WARNING),
        (ChildExited("root/a", 0.0, 1, CRASH), logging.WARNING),
        (ChildStartFailed("root/a", 0.0, CRASH), logging.ERROR),
        (GaveUp("root", 0.0), logging.ERROR),
        (GaveUp("root", 0.0, AUTO_SHUTDOWN), logging.INFO),
        (NodeFault("a", 0.0, "x"), logging.ERROR),
        (MessagesDropped("root/a", 0.0, 3), logging.WARNING),
        (StrangerRejected("1.2.3.4:5", 0.0), logging.WARNING),
        (PeerUp("b", 0.0), logging.INFO),
        (PeerDown("b", 0.0, "x"), logging.WARNING),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, Report) else "",
)
def test_levels_of_reports(report: Report, level: int) -> None:
    assert report_logging.level(report) == level


@pytest.mark.long
def test_all_reports_of_a_node_are_logged(
    otp_start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "otp")
    node = otp_start(tree(), log="logging", name="mine")
    with node.expect(otp.ChildStarted, "root/counter"):
        node.kill("counter")
    node.close()
    records = [r for r in caplog.records if r.name == "otp"]
    lives = [r for r in records if r.getMessage().startswith("root/counter: ")]
    texts = ["started, pid", "exited, pid", "started, pid", "exited, pid"]
    assert [r.getMessage().split()[1] + " pid" for r in lives] == texts
    assert [r.levelname for r in lives] == ["INFO", "WARNING", "INFO", "INFO"]
    extra: Any = lives[1]
    assert extra.otp_node == "mine"
    assert extra.otp_report.reason.kind == "killed"
    assert not [t for t in threading.enumerate() if t.name == "otp-log-mine"]
    assert not [r for r in records if "no more reports" in r.getMessage()]


@pytest.mark.long
def test_the_exit_of_a_node_is_logged(otp_start: Start, caplog: pytest.LogCaptureFixture) -> None:
    node = otp_start(tree(), log="logging")
    os.kill(node.pid, signal.SIGKILL)
    eventually(lambda: "no more reports" in caplog.text)


def test_logging_continues_after_a_failing_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    """As `logging`, which prints the exception of a handler and continues."""
    stderr = io.StringIO()
    monkeypatch.setattr("sys.stderr", stderr)
    seen: list[str] = []

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            try:
                seen.append(record.getMessage())
                raise OSError("disk full")
            except OSError:
                self.handleError(record)

    logger, handler = logging.getLogger("otp"), Handler()
    logger.addHandler(handler)
    monkeypatch.setattr(logger, "propagate", False)
    mine, theirs = socket.socketpair()
    with theirs:
        channel = FrameSocket(theirs)
        for name in ("b", "c"):
            body = encode(PeerDown(name, 0.0, "x"))
            channel.send(encode(Envelope(INFO, "", "node", 0, 0, 0, MSGPACK, "", body)))
        channel.flush()
        thread = report_logging.LogThread(mine, "a")
        thread.stopping = True
    thread.join()
    logger.removeHandler(handler)
    assert [text.split(":")[0] for text in seen] == ["node b", "node c"]
    assert "disk full" in stderr.getvalue()


def test_an_invalid_value_of_log(home: Path) -> None:
    with pytest.raises(ValueError, match="log is 'loud'; use none, text, json or, in"):
        otp.start(tree(), log="loud")


@pytest.mark.long
def test_the_example_of_the_module_runs() -> None:
    assert report_logging.__doc__ is not None
    lines = [line[4:] for line in report_logging.__doc__.splitlines() if line.startswith("    ")]
    code = "import logging, otp\nfrom tests.otp.programs import tree\ntree = tree()\n"
    done = programs.run_python("-c", code + "\n".join(lines))
    assert (done.returncode, done.stdout) == (0, "")
    assert "INFO:otp:root/counter: started, pid" in done.stderr
