"""Forwarding a record runs only the code that the program's logging would run."""

from __future__ import annotations

import collections
import copy
import datetime
import gc
import http
import io
import json
import logging
import logging.handlers
import os
import pickle
import queue
import shutil
import sys
import threading
import weakref
from unittest import mock

import pytest

import otp
from otp.tasks import log_readers, log_socket, log_values
from tests.otp.programs import ROOT, SECONDS_MAX, run_python
from tests.otp.tasks import log_workers
from tests.otp.tasks.logging_cases import output

DAY = datetime.date(2026, 1, 2)


@pytest.fixture
def shop(monkeypatch):
    """A logger whose records do not reach the handlers of pytest, which read everything."""
    logger = logging.getLogger("objects")
    monkeypatch.setattr(logger, "parent", None)  # they follow a logger that does not propagate
    yield logger
    logger.handlers.clear()
    logger.filters.clear()


def add_stream(logger, formatter=None):
    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(formatter)
    logger.addHandler(handler)
    return handler


def lines(handler):
    return handler.stream.getvalue().splitlines()


class Json(logging.Formatter):
    def format(self, record):
        return json.dumps({**vars(record), "message": record.getMessage()})


class Collect(logging.Handler):
    def __init__(self):
        super().__init__()
        self.records = []

    def emit(self, record):
        self.records.append(record)


# ---------------------------------------------------------------- which code runs


def test_an_object_is_left_alone_until_something_can_read_it(shop):
    handler = add_stream(shop)
    handler.setLevel("CRITICAL")
    with otp.Executor(1) as executor:
        assert executor.submit(log_workers.log_spy, "args").result(SECONDS_MAX) == []

        handler.setLevel("ERROR")
        assert executor.submit(log_workers.log_spy, "extra").result(SECONDS_MAX) == []
        assert executor.submit(log_workers.log_spy, "exception").result(SECONDS_MAX) == []

        late = add_stream(shop, logging.Formatter("%(value)s"))
        assert executor.submit(log_workers.log_spy, "extra").result(SECONDS_MAX) == ["getstate"]
    assert lines(handler)[0] == "logged"
    assert lines(late) == ["Spy"]


@pytest.mark.parametrize(
    ("layout", "style", "fields"),
    [
        ("user: %(name)s 100%%(user)s", "%", {"name"}),
        ("{user.id:>{width}} {{order}} {items[0]!r}", "{", {"user", "width", "items"}),
        ("$user ${order}s $$sum", "$", {"user", "order"}),
    ],
)
def test_a_plain_formatter_reads_the_fields_that_it_names(shop, layout, style, fields):
    add_stream(shop, logging.Formatter(layout, style=style))
    shop.addHandler(logging.NullHandler())
    assert log_readers.of_record("objects.db", logging.ERROR, False) == {"message", *fields}


@pytest.mark.parametrize(
    "change",
    [
        lambda logger, handler, patch: logger.addFilter(bool),
        lambda logger, handler, patch: handler.addFilter(bool),
        lambda logger, handler, patch: handler.setFormatter(Json()),
        lambda logger, handler, patch: handler.setFormatter(logging.Formatter("%s %(name)s")),
        lambda logger, handler, patch: logger.addHandler(Collect()),
        lambda logger, handler, patch: patch(handler, "emit", print),
        lambda logger, handler, patch: patch(logging.Formatter, "format", Json.format),
        lambda logger, handler, patch: patch(logging.Logger, "callHandlers", lambda *_: None),
    ],
)
def test_anything_else_can_read_every_field(shop, monkeypatch, change):
    change(shop, add_stream(shop), monkeypatch.setattr)
    assert log_readers.of_record("objects", logging.ERROR, False) is None


def test_only_objects_without_hooks_are_sent_without_a_question():
    spy = log_workers.Spy()
    value = log_workers.Holder([http.HTTPStatus.OK, DAY])
    assert log_values.dump_harmless(value)[1] == {"http", log_workers.__name__}
    assert log_values.dump_harmless(log_workers.Holder([spy])) is None
    assert log_values.dump_harmless({log_workers.Hashed(7)}) is None
    assert log_values.dump_harmless(threading.Lock()) is None
    assert log_values.dump_harmless(KeyError()) is None
    assert spy.touched == []


@pytest.mark.long
def test_a_class_that_only_the_worker_can_import_arrives_as_text(shop, tmp_path):
    (tmp_path / "only_there.py").write_text("class Thing:\n def __str__(self): return 'a thing'")
    handler = add_stream(shop, logging.Formatter("%(value)r"))
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_thing_from, str(tmp_path)).result(SECONDS_MAX)
    assert lines(handler) == ["'a thing'"]


@pytest.mark.long
def test_a_worker_waits_only_once_for_a_program_that_is_blocked(shop, gate):
    handler = add_stream(shop)
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_spy, "extra").result(SECONDS_MAX)
        with handler.lock:  # the first record blocks the executor's thread
            future = executor.submit(log_workers.log_spies_and_wait, 5, gate)
            gate.arrived()
        gate.open()
        touched, seconds = future.result(SECONDS_MAX)
    assert touched == []
    assert sum(one >= log_socket.ANSWER_SECONDS_MAX for one in seconds) < 4
    assert len(lines(handler)) == 6


# ---------------------------------------------------------------- finalizers


@pytest.mark.parametrize("place", ["extra", "nested", "dict", "exception", "cause"])
@pytest.mark.long
def test_no_copy_runs_a_finalizer(shop, tmp_path, place):
    shop.addHandler(handler := Collect())
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_cleaners, place, str(tmp_path)).result(SECONDS_MAX)
        assert len(handler.records) == len(log_workers.CLEANERS)
        handler.records.clear()
        gc.collect()
        assert {path.name for path in tmp_path.iterdir()} == set(log_workers.CLEANERS)


def test_a_copy_without_its_finalizer_keeps_its_class_and_attributes(tmp_path):
    original = log_workers.Deleting(tmp_path / "file")
    first = pickle.loads(log_values.dump(collections.deque([original])).data)[0]
    second = pickle.loads(pickle.dumps(first))
    assert isinstance(second, log_workers.Deleting)
    assert second.path == original.path
    del first, second
    assert original.path.exists()


@pytest.mark.parametrize("is_saved", [False, True])
@pytest.mark.long
def test_a_row_in_a_database_session_is_copied(is_saved):
    from sqlalchemy import create_engine, orm

    from tests.otp.tasks.log_rows import Order

    engine = create_engine("sqlite://")
    Order.metadata.create_all(engine)
    with orm.Session(engine) as session:
        session.add(order := Order(id=7))
        if is_saved:
            session.flush()

        dumped = log_values.dump(order)
    engine.dispose()

    assert pickle.loads(dumped.data).id == 7


def test_which_callbacks_of_weak_references_are_finalizers(tmp_path):
    file = tmp_path / "file"

    def is_finalizer(register):
        watched = threading.Event()
        kept = register(watched)
        assert kept is not None
        return log_values.has_finalizer(watched)

    assert not is_finalizer(weakref.ref)
    assert not is_finalizer(lambda one: weakref.WeakSet([one]))
    assert not is_finalizer(lambda one: weakref.ref(one, [].append))
    assert not is_finalizer(lambda one: weakref.ref(one, lambda _: {}.pop("key", None)))
    assert is_finalizer(lambda one: weakref.ref(one, lambda _: file.unlink(missing_ok=True)))
    assert is_finalizer(lambda one: weakref.ref(one, lambda key: key is None and os.remove(file)))
    assert is_finalizer(lambda one: weakref.ref(one, lambda key: (key, [0].pop(), file.touch())))
    assert is_finalizer(lambda one: weakref.finalize(one, int))


SCRIPT = """
import gc, logging, os, sys, otp
class Workspace:
    def __init__(self): self.folder = "folder"; os.mkdir(self.folder)
    def __del__(self): os.rmdir(self.folder)
def work():
    global workspace
    workspace = Workspace()
    logging.error("in", extra={"workspace": workspace})
logging.basicConfig(stream=sys.stdout, style="{", format="{message} {workspace.folder}")
with otp.Executor(1) as executor:
    executor.submit(work).result()
    gc.collect()
    print(os.path.exists("folder"))
"""


@pytest.mark.long
def test_an_object_of_the_script_arrives_without_its_finalizer(tmp_path):
    (tmp_path / "main.py").write_text(SCRIPT)
    assert run_python("main.py", cwd=tmp_path).stdout == "in folder\nTrue\n"


# ---------------------------------------------------------------- the flat record


def test_a_handler_that_fails_gets_a_flat_record_once(shop, capsys):
    failing = add_stream(shop, Json())
    shop.addHandler(whole := Collect())
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)

    (flat,) = map(json.loads, lines(failing))
    assert flat["msg"] == "{'key': 'secret'}"
    assert flat["order"] == 17
    assert "day" not in flat
    assert "lock" not in flat
    assert flat["exc_text"].endswith("Falsy")
    assert [record.day for record in whole.records] == [DAY]
    assert whole.records[0].exc_info[0] is log_workers.Falsy
    assert capsys.readouterr().err == ""


@pytest.mark.long
def test_each_way_to_fail_gets_the_flat_record(shop, capsys):
    def mask(record):
        record.msg = record.msg.replace("secret", "***")  # fails on a dict
        return True

    class Raising(Collect):
        def emit(self, record):
            super().emit(Json().format(record))

    def behind(wrap):
        target = add_stream(shop, Json())
        shop.removeHandler(target)
        shop.addHandler(wrap(target))
        return target

    def queued(target):
        listener.handlers = (target,)
        return logging.handlers.QueueHandler(listener.queue)

    listener = logging.handlers.QueueListener(queue.Queue())
    shop.addHandler(raising := Raising())
    targets = [behind(queued), behind(lambda one: logging.handlers.MemoryHandler(1, target=one))]
    masking = add_stream(shop)
    masking.addFilter(mask)
    listener.start()
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
        listener.stop()
        assert len(raising.records) == 1
        assert [len(lines(target)) for target in targets] == [1, 1]
        assert lines(masking).count("{'key': '***'}") == 1

        shop.addFilter(mask)
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
    assert json.loads(raising.records[1])["msg"] == "{'key': '***'}"
    assert capsys.readouterr().err == ""


@pytest.mark.long
def test_other_failures_are_reported_once(shop, capsys):
    class Full(Collect):
        def emit(self, record):
            super().emit(record)
            raise OSError("the disk is full")

    class Broken(logging.Formatter):
        def format(self, record):
            raise ValueError(f"broken on {type(record.msg).__name__}")

    add_stream(shop, Broken())
    shop.addHandler(full := Full())
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
    errors = capsys.readouterr().err
    assert errors.count("ValueError: broken on") == 1
    assert "ValueError: broken on dict" in errors
    assert errors.count("OSError: the disk is full") == 1
    assert len(full.records) == 1


@pytest.mark.long
def test_a_record_of_the_program_still_fails(shop, capsys):
    handler = add_stream(shop, Json())
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
    shop.error("own", extra={"lock": threading.Lock()})
    assert len(lines(handler)) == 1
    assert "not JSON serializable" in capsys.readouterr().err


class Callers(logging.Handler):
    """Looks for the caller of `logging`, as the usual handler for loguru does."""

    def __init__(self):
        super().__init__()
        self.callers = []

    def emit(self, record):
        frame = sys._getframe(1)
        while frame.f_code.co_filename == logging.__file__:
            frame = frame.f_back
        self.callers = [*self.callers, frame.f_code.co_filename]

    def __getstate__(self):
        return {**vars(self), "lock": None}

    def __setstate__(self, state):
        vars(self).update(state)
        self.createLock()


@pytest.mark.long
def test_a_handler_stays_as_it_was_for_the_program(shop):
    shop.addHandler(handler := Callers())
    shop.addHandler(mocked := logging.Handler())
    mocked.emit = mock.Mock()
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
    assert mocked.emit.call_count == 1

    for one in (copy.copy(handler), pickle.loads(pickle.dumps(handler)), handler):
        shop.handlers = [one]
        shop.error("own")
        assert one.callers[1:] == [__file__]


@pytest.mark.long
def test_a_handler_needs_only_a_level_and_handle(shop):
    class Duck(list):
        level = 0
        handle = list.append

    shop.addHandler(duck := Duck())
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_whole, DAY).result(SECONDS_MAX)
    assert [record.day for record in duck] == [DAY]


# ---------------------------------------------------------------- guards

GUARDED = """
library()
def get():
    if {guard}:
        log.addHandler(logging.FileHandler("a.log", "w"))
        log.setLevel("INFO")
    return log
def {when}(): get().info("before")
def work(): get().info("worker")
def end(): get().info("after")
"""


@pytest.mark.long
@pytest.mark.parametrize("when", ["setup", "later"])
@pytest.mark.parametrize("guard", ["not log.hasHandlers()", "not log.handlers"])
def test_a_guarded_setup_does_not_empty_the_log(tmp_path, guard, when):
    case = GUARDED.format(guard=guard, when=when)
    assert output(tmp_path, case, "otp") == {"a.log": "before\nworker\nafter\n"}


DELAYED = """
library()
def get():
    if not log.handlers:
        log.addHandler(logging.FileHandler("a.log", "w", delay=True))
    return log
def setup():
    with open("a.log", "w") as file:
        print("last run", file=file)
    get()
def work(): get().error("worker")
"""


@pytest.mark.long
@pytest.mark.parametrize("end", ["", "after\n"])
def test_a_delayed_file_is_emptied_once(tmp_path, end):
    case = DELAYED + ('def end(): log.error("after")' if end else "")
    assert output(tmp_path, case, "otp") == {"a.log": "worker\n" + end}


def test_a_guarded_setup_gives_a_worker_its_own_file(shop, tmp_path):
    add_stream(shop)
    with otp.Executor(1) as executor:
        executor.submit(log_workers.log_to_own_file, tmp_path / "own.log").result(SECONDS_MAX)
    assert (tmp_path / "own.log").read_text() == "worker\n"


# ---------------------------------------------------------------- other libraries

GEVENT = """
from gevent import monkey
monkey.patch_all()
import logging, sys, otp
from tests.otp.tasks import log_workers
logging.basicConfig(stream=sys.stdout, format="%(message).6s")
with otp.Executor(1, finalizer=log_workers.burst) as executor:
    print(executor.submit(log_workers.log_spy, "extra").result())
    executor.submit(log_workers.log_without_memfd_create, 100_000).result()
    logging.root.handlers[0].setFormatter(logging.Formatter("%(value)s", defaults={"value": "-"}))
    print(executor.submit(log_workers.log_spy, "extra").result())
"""


@pytest.mark.long
def test_records_and_questions_arrive_under_gevent(tmp_path):
    pytest.importorskip("gevent")
    (tmp_path / "main.py").write_text(GEVENT)
    done = run_python("-W", "ignore", "main.py", cwd=tmp_path)
    assert done.stderr == ""
    expected = ["logged", "[]", "xxxxxx", "Spy", "['getstate']", *["-"] * log_workers.BURST]
    assert done.stdout.splitlines() == expected


LOGURU_MODULE = """
import threading
from loguru import logger
def ship():
    logger.debug("off")
    logger.bind(lock=threading.Lock(), order=17).success("{braces}")
    try: {}["sku"]
    except KeyError: logger.exception("failed")
"""
LOGURU_PAY = """
import sys
import loguru
import loguru_bridge
import otp


def pay(order: int) -> None:
    loguru.logger.debug("checking the card")
    loguru.logger.bind(order=order).info("paid")


if __name__ == "__main__":
    loguru.logger.remove()
    loguru.logger.add(sys.stdout, level="INFO", format="{function}: {message} {extra}")
    loguru_bridge.in_program()
    with otp.Executor(2, initializer=loguru_bridge.in_worker) as executor:
        executor.submit(pay, 17).result()
"""
LOGURU_SCRIPT = """
import loguru, loguru_bridge, otp, shipping
def pay(): loguru.logger.info("paid")
loguru.logger.remove()
loguru.logger.add("a.log", level="INFO", format="{level} {name}:{function} {message}")
loguru.logger.add("b.log", filter="shipping", format="{message}", level="DEBUG")
loguru_bridge.in_program()
with otp.Executor(1, initializer=loguru_bridge.in_worker) as executor:
    executor.submit(pay).result()
    executor.submit(shipping.ship).result()
"""


@pytest.mark.long
def test_the_example_for_loguru(tmp_path):
    pytest.importorskip("loguru")
    shutil.copy(ROOT / "examples/loguru_bridge.py", tmp_path)
    (tmp_path / "pay.py").write_text(LOGURU_PAY)
    done = run_python("pay.py", cwd=tmp_path)
    assert (done.returncode, done.stdout) == (0, "pay: paid {'order': 17}\n"), done.stderr

    (tmp_path / "shipping.py").write_text(LOGURU_MODULE)
    (tmp_path / "main.py").write_text(LOGURU_SCRIPT)
    done = run_python("main.py", cwd=tmp_path)
    assert done.stderr == ""
    written = (tmp_path / "a.log").read_text().splitlines()
    assert written[:3] == [
        "INFO __main__:pay paid",
        "SUCCESS shipping:ship {braces}",
        "ERROR shipping:ship failed",
    ]
    assert written.count("KeyError: 'sku'") == 1
    assert (tmp_path / "b.log").read_text().startswith("off\n{braces}\nfailed\n")


FORK_DURING_FIRST_RECORD = """
import logging, os, signal, sys, threading, otp

def work():
    importing, forking = threading.Event(), threading.Event()

    def hold_import(event, arguments):
        if event == "import" and arguments[0] == "otp.tasks.log_values":
            importing.set()
            forking.wait()

    sys.addaudithook(hold_import)
    os.register_at_fork(before=forking.set)
    thread = threading.Thread(target=logging.error, args=["thread"])
    thread.start()
    importing.wait()
    if (pid := os.fork()) == 0:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(10)
        logging.error("fork")
        os._exit(0)
    os.waitpid(pid, 0)
    thread.join()

if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, format="%(message)s")
    with otp.Executor(1) as executor:
        executor.submit(work).result()
"""


@pytest.mark.long
def test_a_worker_can_fork_while_a_thread_logs_its_first_record(tmp_path):
    (tmp_path / "main.py").write_text(FORK_DURING_FIRST_RECORD)
    result = run_python("main.py", cwd=tmp_path)
    assert sorted(result.stdout.split()) == ["fork", "thread"]
