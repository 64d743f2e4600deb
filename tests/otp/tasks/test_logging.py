"""No log record of a worker is lost, damaged or doubled. The judge is the standard pool."""

from __future__ import annotations

import logging
import threading
import traceback
import uuid

import pytest

import otp
from tests.otp.programs import SECONDS_MAX
from tests.otp.tasks import log_workers
from tests.otp.tasks.logging_cases import assert_like_fork, output

LISTENER = """
records = queue.Queue()
log.addHandler(logging.handlers.QueueHandler(records))
listener = logging.handlers.QueueListener(records, logging.FileHandler("a.log"))
def end(): listener.stop()
"""
LIKE_FORK = {
    "basicConfig in the initializer": """
def init(): to("a.log", level="INFO")
""",
    "basicConfig in the initializer, beside a library": """
library()
def init(): to("a.log", level="INFO")
""",
    "basicConfig in both": """
def setup(): to("a.log")
def init(): to("b.log", level="INFO")
""",
    "force to the same file": """
def setup(): to("a.log")
def init(): to("a.log", level="INFO", force=True, format="worker %(message)s")
""",
    "force to another file": """
def setup(): to("a.log"); log.addHandler(logging.FileHandler("c.log"))
def init(): to("b.log", level="INFO", force=True)
""",
    "a level from the initializer": """
def setup(): to("a.log")
def init(): log.setLevel("INFO")
""",
    "a level from an import that the program overrides": """
log.setLevel("INFO")
def setup(): to("a.log"); log.setLevel("ERROR")
""",
    "the default handler": """
library()
def work(): log.error("plain"); logging.error("one"); log.error("two")
""",
    "dictConfig on import": """
logging.config.dictConfig({
    "version": 1, "disable_existing_loggers": False, "root": {"handlers": ["a"], "level": "INFO"},
    "handlers": {"a": {"class": "logging.FileHandler", "filename": "a.log"}}})
def setup(): logging.root.addHandler(logging.FileHandler("b.log"))
""",
    "handlers on import, and others in the program": """
for handler in logging.StreamHandler(), logging.StreamHandler(sys.stdout):
    log.addHandler(handler)
log.addHandler(logging.FileHandler("a.log", delay=True))
def setup(): logging.basicConfig(level="INFO"); log.addHandler(logging.FileHandler("b.log"))
def work(): log.info("one")  # with more, the lines of two processes would come in any order
""",
    "a rotating file": """
log.addHandler(logging.handlers.RotatingFileHandler("a.log", maxBytes=30, backupCount=9))
def work():
    for n in range(20): log.error("line %d", n)
""",
    "a file with mode w": """
log.addHandler(logging.FileHandler("a.log", "w"))
def end(): log.error("end")
""",
    "no propagation": """
class Own(logging.Handler):
    def emit(self, record): print("own", record.getMessage(), flush=True)
log.propagate = False
log.addHandler(logging.FileHandler("a.log"))
log.addHandler(Own())
def setup(): to("root.log"); log.addHandler(logging.FileHandler("b.log"))
""",
    "no propagation in the worker": """
def setup(): to("root.log")
def init(): log.propagate = False; log.addHandler(logging.FileHandler("a.log"))
""",
    "a filter that keeps the worker from writing": """
def setup(): log.setLevel("INFO"); log.addHandler(logging.FileHandler("a.log"))
def init():
    handler = logging.FileHandler("a.log")
    handler.addFilter(lambda record: False)
    log.addHandler(handler)
""",
    "a filter of the program": """
log.addHandler(logging.NullHandler())
def setup(): to("a.log", level="INFO"); log.addFilter(lambda record: record.msg != "two")
""",
    "extras": """
def setup(): to("a.log", format="%(id)r %(sum)r %(day)r %(items)r %(lock)s")
def work():
    log.error("", extra={"id": uuid.UUID(int=7), "sum": decimal.Decimal("1.10"), "items": [1, "a"],
                         "day": datetime.date(2020, 1, 2), "lock": threading.Lock()})
""",
    "large records, and bursts": """
def setup(): to("a.log", format="%(message)s %(more)s")
def init():
    for n in range(1500): log.error("early", extra={"more": n})
def work():
    log.error("ab" * 200_000, extra={"more": list(range(100_000))})
    for n in range(1500): log.error("late", extra={"more": n})
""",
}
ONCE = {
    "a queue with a listener in the program": LISTENER + "def setup(): listener.start()",
    "a queue with a listener in both": LISTENER + "listener.start()",
    "a queue that does not propagate": LISTENER + "listener.start(); log.propagate = False",
    "a buffer": """
log.addHandler(logging.handlers.MemoryHandler(9, 99, logging.FileHandler("a.log")))
""",
    "a stream in memory": """
text = io.StringIO()
log.addHandler(logging.StreamHandler(text))
def end(): print(text.getvalue(), end="", file=open("a.log", "w"))
""",
    "a handler after the first call": """
library()
def later(): to("a.log", format="%(message)s")
def work(): logging.error("two")
""",
    "the same file after the first call": """
library()
def init(): to("a.log", format="%(message)s")
later = init
""",
}


@pytest.mark.long
@pytest.mark.parametrize("name", LIKE_FORK)
def test_the_logs_are_those_of_the_standard_pool(tmp_path, name):
    assert_like_fork(tmp_path, LIKE_FORK[name])


@pytest.mark.long
@pytest.mark.parametrize("name", ONCE)
def test_a_record_that_a_fork_may_lose_arrives_once(tmp_path, name):
    assert output(tmp_path, ONCE[name], "otp") == {"a.log": "two\n"}


def test_fields_and_tracebacks_arrive(caplog):
    with otp.Executor(1, finalizer=log_workers.burst) as executor:
        executor.submit(log_workers.fields).result(SECONDS_MAX)
        (record,) = caplog.records
    assert len(caplog.records) == 1 + log_workers.BURST
    assert record.msg == {"event": "paid", "id": uuid.UUID(int=7), "broken": "Unloadable()"}
    assert (record.items, record.broken) == ([1, 2], "Unloadable()")
    assert record.lock.startswith(str(threading.Lock())[:20])
    assert record.exc_info[0] is ExceptionGroup
    assert "".join(traceback.format_exception(*record.exc_info)) == record.exc_text + "\n"
    assert "ZeroDivisionError" in record.exc_text


@pytest.mark.long
def test_a_handler_that_fails_in_the_worker_runs_in_the_program(tmp_path):
    handler = logging.FileHandler(tmp_path / "a.log")
    logging.getLogger("fails").addHandler(handler)
    try:
        with otp.Executor(1) as executor:
            executor.submit(log_workers.fail_to_write, handler.baseFilename).result(SECONDS_MAX)
    finally:
        logging.getLogger("fails").removeHandler(handler)
        handler.close()
    assert (tmp_path / "a.log").read_text() == "kept\n"
