"""How workers start, and what they then know of the program."""

import sys
from unittest.mock import Mock

import pytest

import otp
from otp.pools import start_method
from tests.otp.pools.scripts import needs_fork, needs_linux, run
from tests.otp.programs import run_python
from tests.support.errors import raises

__all__ = ["run"]

RATE = """
    rate = 0

    def gross(net=100):
        return net + rate

    def apply(function):
        return function()

    def set_rate(value=19):
        global rate
        rate = value
"""


@needs_fork
def test_the_executor_follows_the_start_method(run):
    main = """
        set_rate()
        multiprocessing.set_start_method("fork")
        with otp.ProcessPoolExecutor(1) as pool:
            assert call(pool, gross) == 119
            assert call(pool, os.getppid) == os.getpid()
            assert [one.name for one in multiprocessing.active_children()] == ["ForkProcess-1"]
    """
    run(RATE, main)


def test_a_forking_pool_leaves_out_the_slow_imports(run):
    main = """
        before = set(sys.modules)
        with otp.ProcessPool(1, context=context) as pool:
            pool.map(abs, [1])
        print({"tempfile", "typing"} & (sys.modules.keys() - before))
    """
    assert run("", main, "fork").stdout == "set()\n"


def test_the_fork_server_imports_for_all_workers_and_keeps_the_programs_list(run):
    top = """
    def note(event, arguments):
        if event == "import" and arguments[0].startswith("otp."):
            os.environ["IMPORTER"] = str(os.getpid())

    sys.addaudithook(note)

    def has_imported():
        return os.environ["IMPORTER"] == str(os.getpid()), "wave" in sys.modules
    """
    main = """
        from multiprocessing import forkserver

        context.set_forkserver_preload(["__main__", "wave"])
        with otp.ProcessPoolExecutor(1) as pool:
            assert call(pool, has_imported) == (False, True)
        assert forkserver._forkserver._preload_modules == ["__main__", "wave"]
    """
    run(top, main, "forkserver")


def test_a_variable_that_differs_fails_every_call_that_reads_it(run):
    main = """
        from functools import partial

        multiprocessing.Lock()  # it fixes the start method, but that is no choice
        set_rate(4711)
        with otp.ProcessPoolExecutor(1) as pool:
            for arguments in [gross], [gross], [partial(gross, 1)], [apply, gross]:
                error = error_of(pool, *arguments)
                assert "value of rate" in str(error) and "4711" not in str(error)
            assert call(pool, abs, -1) == 1
            error_of(pool, os._exit, 1)
            assert type(error_of(pool, gross)) is RuntimeError
    """
    run(RATE, main)


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "options", "result"),
    [
        ("multiprocessing.set_start_method(DEFAULT)", "", 100),
        ("", "multiprocessing.get_context(DEFAULT)", 100),
        ("", "fork=False", 100),
        ("os.environ['OTP_SCRIPT_NOTICES'] = '0'", "", 100),
        ("", "initializer=set_rate, initargs=(7,)", 107),
    ],
)
def test_a_program_that_has_chosen_gets_the_workers_value(run, before, options, result):
    main = f"""
        DEFAULT = multiprocessing.get_all_start_methods()[0]
        set_rate()
        {before}
        with otp.ProcessPoolExecutor(1, {options}) as pool:
            assert call(pool, gross) == call(pool, lambda: gross()) == {result}
    """
    run(RATE, main)


@pytest.mark.long
def test_what_an_earlier_call_has_set_is_no_difference(run):
    main = """
        with otp.ProcessPoolExecutor(1) as pool:
            call(pool, set_rate)
            assert call(pool, gross) == call(pool, lambda: 100 + rate) == 119
    """
    run(RATE, main)


NOTEBOOK = """
import multiprocessing, otp
state, rate = {}, 1

class Bill:
    def __init__(self, net):
        self.amount = net + rate

def connect():
    state["db"] = "open"

def bill(net):
    return Bill(net), state["db"]

with POOL as pool:
    for rate in 1, 2:
        [(found, db)] = pool.map(bill, [100])
        assert (type(found), found.amount, db) == (Bill, 100 + rate, "open")
    def bill(net):
        return "new"
    assert list(pool.map(bill, [100])) == ["new"]
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("pool", "source"),
    [
        ("otp.ProcessPoolExecutor(1, initializer=connect)", "-c"),
        ("otp.ProcessPoolExecutor(1, multiprocessing.get_context('spawn'), connect)", "-c"),
        ("otp.ProcessPool(1, connect, fork=False)", "-"),
        ("otp.ProcessPool(1, connect)", "-m"),
    ],
)
def test_without_a_script_workers_get_the_current_definitions(pool, source, tmp_path):
    code = NOTEBOOK.replace("POOL", pool)
    (tmp_path / "tool").mkdir()
    (tmp_path / "tool/__main__.py").write_text(code)
    arguments = {"-c": [code], "-": [], "-m": ["tool"]}[source]

    done = run_python(source, *arguments, input=code, cwd=tmp_path)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
@needs_linux
def test_a_spawned_worker_gets_a_lambda_with_a_queue_and_forwards_its_records(run):
    main = """
        import logging

        logging.basicConfig(stream=sys.stdout, level="INFO", format="%(process)d %(message)s")
        queue = context.SimpleQueue()
        with otp.ProcessPoolExecutor(1, context, lambda q: q.put("started"), [queue]) as pool:
            call(pool, logging.getLogger("shop").info, "paid")
            print(call(pool, os.getpid), queue.get())
    """
    record, own = run("", main, "spawn").stdout.splitlines()

    assert record == own.replace("started", "paid")


@pytest.mark.long
def test_a_worker_that_dies_before_it_reads_large_initargs_fails_the_call(run):
    main = """
        if hasattr(signal, "SIGPIPE"):
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        with otp.ProcessPoolExecutor(1, context, len, (bytes(10_000_000),)) as pool:
            assert "exited during its start (crash: exit code 3)" in str(error_of(pool, int))
    """
    run("if __name__ != '__main__': os._exit(3)", main, "spawn")


@pytest.mark.parametrize("method", ["fork", pytest.param("spawn", marks=pytest.mark.long)])
def test_a_pool_starts_in_a_daemonic_process(run, method):
    top = f"""
    def serve():
        with otp.ProcessPool(1, context=multiprocessing.get_context({method!r})) as pool:
            print(pool.apply(abs, [-1]), multiprocessing.current_process().daemon)
    """
    main = """
        process = context.Process(target=serve, daemon=True)
        process.start()
        process.join()
    """
    assert run(top, main, "fork").stdout == "1 True\n"


def test_the_hooks_of_a_subclass_are_used(run):
    top = """
    class Named(otp.ProcessPool):
        @staticmethod
        def Process(context, **arguments):
            return context.Process(name="mine", **arguments)

    class Counting(otp.ProcessPoolExecutor):
        count = 0

        def submit(self, *arguments):
            self.count += 1
            return super().submit(*arguments)

    def name():
        return multiprocessing.current_process().name
    """
    main = """
        with Named(1, maxtasksperchild=1, fork=can_fork) as pool:
            assert [pool.apply(name), pool.apply(name)] == ["mine", "mine"]
        with Counting(1, fork=can_fork) as executor:
            assert list(executor.map(abs, range(6), chunksize=2)) == list(range(6))
        assert executor.count == 3
    """
    run(top, main)


@pytest.mark.parametrize("kind", ["ProcessPool", "ProcessPoolExecutor"])
@pytest.mark.parametrize(("value", "error"), [([], TypeError), ("5s", ValueError), (0, ValueError)])
def test_a_wrong_time_limit_is_named(kind, value, error):
    with raises(error, "call_timeout", repr(value), "seconds"):
        getattr(otp, kind)(1, call_timeout=value)


def test_on_windows_gevent_is_refused_instead_of_a_hang(monkeypatch):
    monkeypatch.setattr(start_method, "sys", Mock(platform="win32"))
    monkeypatch.setattr(start_method, "_has_gevent", lambda: True)
    with pytest.raises(otp.StartError, match="on Windows, it would hang under gevent"):
        otp.ProcessPool(1)


@needs_fork
def test_the_pool_names_an_interrupt_as_the_cause_of_a_failed_call(run):
    top = """
    def interrupted():
        raise KeyboardInterrupt
    """
    main = """
        with otp.ProcessPool(1, context=context) as pool:
            try:
                pool.apply(interrupted)
            except otp.TaskFailed as error:
                print(error.reason)
    """
    assert run(top, main, "fork").stdout == "crash: KeyboardInterrupt\n"


def test_a_start_method_in_place_of_a_context_is_named():
    with raises(TypeError, "'spawn'", "get_context"):
        otp.ProcessPoolExecutor(1, "spawn")


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="there, a pool refuses gevent's patches")
def test_under_gevent_workers_are_spawned_and_other_greenlets_run(tmp_path):
    script = """
from gevent import monkey; monkey.patch_all()
import gevent, os, otp, time

if __name__ == "__main__":
    with otp.ProcessPoolExecutor(1) as executor, otp.ProcessPool(1) as pool:
        assert isinstance(executor.submit(os._exit, 1).exception(), otp.TaskFailed)
        executor.submit(time.sleep, 600)
        gevent.spawn(executor.kill_workers)
        assert not gevent.wait([gevent.spawn(pool.apply, int)])[0].exception
        print(*pool.imap(abs, [-1, -2]), pool._ctx.get_start_method())
"""
    (tmp_path / "job.py").write_text(script)

    done = run_python("-W", "default", "job.py", cwd=tmp_path)

    assert (done.returncode, done.stdout) == (0, "1 2 spawn\n"), done.stderr


@pytest.mark.long
@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_a_successor_never_runs_an_edited_script(run, method):
    top = """
    def rate():
        return 2
    """
    main = f"""
        with otp.ProcessPoolExecutor(1, context) as pool:
            assert call(pool, rate) == 2
            with open(__file__, "r+") as file:
                text = file.read().replace("return 2", "return 3")
                file.seek(0)
                file.write(text)
            error_of(pool, os._exit, 1)
            try:
                assert call(pool, rate) == 2 and {method!r} == "forkserver"
            except (otp.StartError, concurrent.futures.BrokenExecutor) as error:
                assert "job.py has changed" in str(error) and {method!r} == "spawn", error
    """
    run("    import concurrent.futures\n" + top, main, method)


@pytest.mark.long
@needs_fork
def test_recycling_that_overrides_a_chosen_fork_still_checks_variables(run):
    top = """
    RATE = 1

    def rate():
        return RATE
    """
    main = """
        multiprocessing.set_start_method("fork")
        RATE = 19
        with otp.ProcessPoolExecutor(1, max_tasks_per_child=5) as pool:
            assert "RATE" in str(error_of(pool, rate))
    """
    run(top, main)
