"""No log record of a worker is lost, damaged or doubled. The judge is the standard pool."""

from __future__ import annotations

import logging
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
# These share a program, which saves time. The first sets up the root logger, the last removes it.
BELOW_A_ROOT_HANDLER = {
    "basic_config_in_both": """
def setup(): to("a.log")
def init(): to("b.log", level="INFO")
""",
    "level_from_initializer": """
def init(): log.setLevel("INFO")
""",
    "level_that_the_program_overrides": """
log.setLevel("INFO")
def setup(): log.setLevel("ERROR")
""",
    "rotating_file": """
log.addHandler(logging.handlers.RotatingFileHandler("a.log", maxBytes=30, backupCount=9))
def work():
    for n in range(20): log.error("line %d", n)
""",
    "mode_w": """
log.addHandler(logging.FileHandler("a.log", "w"))
def end(): log.error("end")
""",
    "no_propagation": """
class Own(logging.Handler):
    def emit(self, record): print("own", record.getMessage(), flush=True)
log.propagate = False
log.addHandler(logging.FileHandler("a.log"))
log.addHandler(Own())
def setup(): log.addHandler(logging.FileHandler("b.log"))
""",
    "no_propagation_in_the_worker": """
def init(): log.propagate = False; log.addHandler(logging.FileHandler("a.log"))
""",
    "filter_of_the_worker": """
def setup(): log.setLevel("INFO"); log.addHandler(logging.FileHandler("a.log"))
def init():
    handler = logging.FileHandler("a.log")
    handler.addFilter(lambda record: False)
    log.addHandler(handler)
""",
    "filter_of_the_program": """
log.addHandler(logging.NullHandler())
def setup(): log.setLevel("INFO"); log.addFilter(lambda record: record.msg != "two")
""",
    "extras": """
def setup(): add("a.log", "%(id)r %(sum)r %(day)r %(items)r %(lock)s")
def work():
    log.error("", extra={"id": uuid.UUID(int=7), "sum": decimal.Decimal("1.10"), "items": [1, "a"],
                         "day": datetime.date(2020, 1, 2), "lock": threading.Lock()})
""",
    "large_records_and_bursts": """
def setup(): add("a.log", "%(message)s %(more)s")
def init():
    for n in range(1500): log.error("early", extra={"more": n})
def work():
    log.error("ab" * 200_000, extra={"more": list(range(100_000))})
    for n in range(1500): log.error("late", extra={"more": n})
""",
    "silenced_in_the_worker": """
def init(): log.propagate = False; log.addHandler(logging.NullHandler())
""",
    "subclass_of_dict": """
class Message(dict):
    def __str__(self): return f"paid {self['sum']}"
def work(): log.error(Message(sum=7))
""",
    "buffer_of_the_worker": """
def setup(): log.setLevel("INFO"); add("a.log", "program %(message)s")
def work():
    buffers = [logging.handlers.MemoryHandler(9, 99, logging.FileHandler(file))
               for file in ("a.log", "b.log")]
    log.handlers += buffers
    log.info("discarded")
    for buffer in buffers: buffer.buffer.clear()
""",
    "queue_of_the_worker": """
class Marking(logging.handlers.QueueHandler):
    def enqueue(self, record): record.msg += "!"; super().enqueue(record)
def work():
    listener = logging.handlers.QueueListener(queue.Queue(), logging.FileHandler("a.log"))
    log.addHandler(Marking(listener.queue))
    listener.start(); log.error("queued"); listener.stop()
""",
    "root_handlers_changed_by_the_worker": """
def setup(): add("a.log", "%(message)s")
def work():
    (root,) = logging.root.handlers
    root.addFilter(lambda record: record.msg != "secret"); log.error("secret")
    root.setLevel("ERROR"); log.warning("too low"); log.error("high enough")
    other = logging.getLogger("other")
    other.propagate = False; other.addHandler(root); other.error("on another logger")
    listener = logging.handlers.QueueListener(queue.Queue(), root)
    logging.root.handlers = [logging.handlers.QueueHandler(listener.queue)]
    listener.start(); log.error("behind a queue"); listener.stop()
    logging.basicConfig(force=True, handlers=[logging.NullHandler()]); logging.error("silenced")
""",
}
LIKE_FORK = {
    "loggers below a root handler": BELOW_A_ROOT_HANDLER,
    "basicConfig in the initializer": """
def init(): to("a.log", level="INFO")
""",
    "basicConfig in the initializer, beside a library": """
library()
def init(): to("a.log", level="INFO")
""",
    "force to the same file": """
def setup(): to("a.log")
def init(): to("a.log", level="INFO", force=True, format="worker %(message)s")
""",
    "force to another file": """
def setup(): to("a.log"); log.addHandler(logging.FileHandler("c.log"))
def init(): to("b.log", level="INFO", force=True)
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
}
ON_IMPORT = {
    "listener_in_the_program": LISTENER + "def setup(): listener.start()",
    "listener_in_both": LISTENER + "listener.start()",
    "queue_without_propagation": LISTENER + "listener.start(); log.propagate = False",
    "buffer": """
log.addHandler(logging.handlers.MemoryHandler(9, 99, logging.FileHandler("a.log")))
""",
    "stream_in_memory": """
text = io.StringIO()
log.addHandler(logging.StreamHandler(text))
def end(): print(text.getvalue(), end="", file=open("a.log", "w"))
""",
}
ONCE = {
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


@pytest.mark.long
def test_a_record_for_a_queue_or_buffer_of_both_processes_arrives_once(tmp_path):
    assert output(tmp_path, ON_IMPORT, "otp") == {f"{name}.a.log": "two\n" for name in ON_IMPORT}


def test_fields_and_tracebacks_arrive(caplog):
    with otp.Executor(1, finalizer=log_workers.burst) as executor:
        executor.submit(log_workers.fields).result(SECONDS_MAX)
        (record,) = caplog.records
    assert len(caplog.records) == 1 + log_workers.BURST
    assert record.msg == {"event": "paid", "id": uuid.UUID(int=7), "broken": "Unloadable()"}
    assert (record.items, record.broken) == ([1, 2], "Unloadable()")
    assert "_thread.lock object" in record.lock
    assert record.exc_info[0] is ExceptionGroup
    assert "".join(traceback.format_exception(*record.exc_info)) == record.exc_text + "\n"
    assert "ZeroDivisionError" in record.exc_text


@pytest.mark.long
def test_a_large_record_arrives_from_a_python_without_memfd_create(caplog):
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_without_memfd_create, 100_000).result(SECONDS_MAX)
    assert caplog.messages == ["x" * 100_000]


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
