"""Libraries replace `submit`, read private attributes, override hooks, and run in servers."""

import os
import sys
from concurrent import futures
from unittest import mock

import pytest

import otp
from otp.core.system.frozen import python_command
from tests.otp.tasks.forking import run

__all__ = ["run"]


@pytest.fixture
def executor(on_shared_node):
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    with otp.Executor(node) as executor:
        executor.submit = mock.Mock(wraps=executor.submit)
        yield executor


@pytest.mark.parametrize(("chunksize", "calls"), [(1, 7), (3, 3)])
@pytest.mark.parametrize("buffersize", [None, 2])
def test_map_calls_a_submit_that_was_set_on_the_executor(executor, chunksize, calls, buffersize):
    results = executor.map(pow, range(7), [2] * 9, chunksize=chunksize, buffersize=buffersize)

    assert executor.submit.call_count == (buffersize or calls)
    assert list(results) == [n * n for n in range(7)]
    assert executor.submit.call_count == calls


@pytest.mark.parametrize(
    ("fail", "error", "text"),
    [(int, ValueError, "'x'"), (lambda _: os._exit(1), otp.TaskFailed, r"lambda\('x'\)")],
)
def test_such_a_chunk_yields_the_results_before_a_failure(executor, fail, error, text):
    results = executor.map(lambda item: fail(item) if item == "x" else item, "abxc", chunksize=4)

    assert [next(results), next(results)] == ["a", "b"]
    with pytest.raises(error, match=text):
        next(results)
    assert executor.submit.call_count == 1


def test_the_future_of_such_a_chunk_has_its_exception(executor):
    submit, calls = executor.submit, []
    executor.submit = lambda *call: calls.append(submit(*call)) or calls[-1]

    executor.map(int, "123x", chunksize=2)

    assert calls[0].result() == [1, 2]
    assert isinstance(calls[1].exception(), ValueError)


def test_such_a_map_has_a_timeout_and_cancels_its_calls(executor):
    calls = [futures.Future(), futures.Future()]
    executor.submit.side_effect = calls

    with pytest.raises(TimeoutError):
        next(executor.map(abs, [1, 2], timeout=0))

    assert all(call.cancelled() for call in calls)


@pytest.mark.long
@pytest.mark.parametrize("make", ["Executor", "otp.Executor"])
@pytest.mark.parametrize("wrap", ["function", "lambda rows: function(rows)"])
def test_each_item_of_such_a_chunk_is_awaited_and_has_the_whole_timeout(run, make, wrap):
    run(f"""
        async def slow(n):
            time.sleep(0.4)
            return n + offset

        offset = 1
        with {make}(1, call_timeout=2, run_script=False) as pool:
            submit = pool.submit
            pool.submit = lambda function, *more: submit({wrap}, *more)
            assert list(pool.map(slow, range(6), chunksize=6)) == [1, 2, 3, 4, 5, 6]
    """)


@pytest.mark.parametrize(
    ("fork", "method"), [(True, "fork"), pytest.param(False, "spawn", marks=pytest.mark.long)]
)
def test_a_pool_has_the_pids_of_its_workers_and_a_context(run, fork, method):
    run(f"""
        from otp.testing import eventually

        def pids():
            return {{worker.pid for worker in pool._pool}}

        if __name__ == "__main__":
            with otp.ProcessPool(2, fork={fork}) as pool:
                assert pool._ctx.get_start_method() == "{method}"
                first = pids()
                assert len(first) == 2
                assert set(pool.starmap(os.getpid, [()] * 8)) <= first == pids()

                pool.apply_async(os._exit, [1]).wait()
                eventually(lambda: len(pids() - first) == 1)
                assert len(pids()) == 2
            assert pool._pool == []
    """)


@pytest.mark.long
def test_a_pool_that_recycles_its_workers_always_lists_all(run):
    run("""
        with otp.ProcessPool(2, maxtasksperchild=1, fork=True) as pool:
            result = pool.map_async(abs, range(40), 1)
            while not result.ready():
                assert len(pool._pool) == 2
    """)


@pytest.mark.long
def test_a_subclass_keeps_its_own_attributes_of_these_names(run):
    run("""
        class Own(otp.ProcessPool):
            def __init__(self):
                self._pool, self._ctx = "pool", "context"
                super().__init__(1, fork=True)

        with Own() as pool:
            assert (pool._pool, pool._ctx, pool.apply(abs, [-1])) == ("pool", "context", 1)
    """)


def test_each_hook_that_is_never_called_gets_one_line(run):
    script = """
        class Pool(otp.ProcessPool):
            _setup_queues = _map_async = _helper = print

        class Context(type(shared)):
            class Process(shared.Process):
                pass

        class Own(otp.ProcessPoolExecutor):
            _spawn_process = _helper = print

        for context in (shared, Context()):
            Pool(1, context=context).terminate()
        Own(1)
    """
    lines = run(script, is_quiet=False).stderr.splitlines()

    assert [line.split()[4].rstrip(";") for line in lines] == [
        "Pool._setup_queues",
        "Pool._map_async",
        "Own._spawn_process",
    ]


@pytest.mark.parametrize(
    ("executable", "module", "is_host"),
    [
        ("/usr/bin/uwsgi-core", "", True),
        ("/usr/bin/uwsgi_python311", "uwsgi", True),
        ("/usr/sbin/httpd", "mod_wsgi", True),
        ("/opt/other/python3", "uwsgi", False),
        ("/opt/wrapper.sh", "", False),
    ],
)
def test_a_server_that_embeds_python_is_not_started_as_python(
    monkeypatch, executable, module, is_host
):
    real = sys.executable
    monkeypatch.setattr(sys, "executable", executable)
    monkeypatch.setitem(sys.modules, module or "no_server", sys)

    python = python_command("otp")[0]

    assert os.path.samefile(python, real) if is_host else python == executable


@pytest.mark.long
@pytest.mark.parametrize("fork", [True, False])
def test_a_pool_starts_in_uwsgi(run, fork):
    run(f"""
        if __name__ == "__main__":
            sys.executable = "/missing/uwsgi"
            with otp.ProcessPool(1, fork={fork}) as pool:
                assert pool.map(abs, [-1]) == [1]
    """)
