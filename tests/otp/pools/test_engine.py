"""The engine with real workers: calls that are sent ahead, crashes, and a worker's exit."""

import sys

import pytest

from tests.otp.pools.scripts import needs_fork, needs_linux, run

__all__ = ["run"]


def test_a_call_behind_a_long_one_moves_to_another_worker_and_can_be_cancelled(run):
    main = """
        with otp.ProcessPoolExecutor(2, fork=can_fork) as pool:
            list(pool.map(abs, range(2000)))  # the workers now get calls ahead
            calls = [pool.submit(hang if n == 5 else int) for n in range(200)]
            stuck = calls.pop(5)
            assert [one.result() for one in calls] == [0] * 199
            until(lambda: os.path.exists("hangs"))
            assert stuck.running() and not stuck.cancel()

            os.remove("hangs")
            calls = [pool.submit(hang), *(pool.submit(os.mkdir, f"ran-{n}") for n in range(50))]
            until(lambda: os.path.exists("hangs"))
            assert all([one.cancel() for one in calls[1:]])
            pool.kill(calls[0])
            assert call(pool, abs, -1) == 1
            assert not stuck.done()
            pool.kill(stuck)
        assert not any(name.startswith("ran-") for name in os.listdir())
    """
    run("", main)


@pytest.mark.parametrize("chunksize", [1, 50])
def test_kills_at_any_moment_repeat_no_item_and_mix_up_no_result(run, chunksize):
    top = """
    def note(n):
        with open(f"ran-{os.getpid()}", "a") as file:
            print(n, file=file)
        return [n] * 3000 if n % 7 == 0 else n  # these fill the journal
    """
    main = f"""
        from pathlib import Path
        from otp.pools import engine

        engine.STARTS_MAX = 100  # several kills in a row may hit workers that are starting
        kills = failures = 0
        with otp.ProcessPool(2, fork=can_fork) as pool:
            results = pool.imap(note, range(4000), {chunksize})
            for n in range(4000):
                if n % 200 == 0:
                    pool._pool[kills % 2].kill()
                    kills += 1
                try:
                    assert next(results) == ([n] * 3000 if n % 7 == 0 else n)
                except otp.TaskFailed as error:
                    assert error.task == f"note({{n}})"
                    failures += 1
        lines = [line for file in Path().glob("ran-*") for line in file.read_text().split()]
        assert len(lines) == len(set(lines)) >= 4000 - failures
        assert failures <= kills
    """
    # On Windows, Python prints a traceback if a worker dies while it fetches its socket.
    run(top, main, is_quiet=sys.platform != "win32")


def test_a_chunk_keeps_large_results_from_before_a_crash(run):
    top = """
    def work(n):
        return os._exit(1) if n in (7, 9) else bytes([n]) * 100_000
    """
    main = """
        with otp.ProcessPool(1, fork=can_fork) as pool:
            results = pool.imap(work, range(12), 12)
            for n in range(12):
                try:
                    assert next(results) == bytes([n]) * 100_000
                except otp.TaskFailed as error:
                    print(error.task)
    """
    assert run(top, main).stdout == "work(7)\nwork(9)\n"


def test_a_chunk_whose_unpickling_crashes_fails_and_the_pool_goes_on(run):
    top = """
    class Poison:
        def __reduce__(self):
            return os._exit, (1,)
    """
    main = """
        with otp.ProcessPool(1, fork=can_fork) as pool:
            try:
                pool.map(id, [1, Poison()], 2)
            except otp.TaskFailed as error:
                print(error.task, pool.map(abs, [-1]))
    """
    assert run(top, main).stdout == "id (a chunk of 2 items) [1]\n"


@needs_fork
def test_a_fork_of_the_function_neither_answers_nor_hides_a_crash(run):
    top = """
    def fork_and_return(n):
        if pid := os.fork():
            os.waitpid(pid, 0)
        os.write(1, b"%d" % n if pid else b"")
        return n

    def fork_and_die():
        if os.fork() == 0:
            hang()  # with the worker's socket
        os._exit(3)
    """
    main = """
        with otp.ProcessPoolExecutor(1, fork=True) as pool:
            assert list(pool.map(fork_and_return, range(3), chunksize=3)) == [0, 1, 2]
            assert call(pool, fork_and_return, 3) == 3
            assert error_of(pool, fork_and_die).reason.text == "exit code 3"
    """
    assert run(top, main).stdout == "0123"


@needs_linux
def test_a_worker_that_is_stuck_in_c_shows_its_stack_at_the_timeout(run):
    top = """
    def stuck():
        import ctypes

        libc, mutex = ctypes.PyDLL(None), ctypes.create_string_buffer(128)
        libc.pthread_mutex_lock(mutex)
        libc.pthread_mutex_lock(mutex)
    """
    main = """
        import ctypes

        with otp.ProcessPoolExecutor(1, fork=True, call_timeout=0.3) as pool:
            assert "call_timeout" in str(error_of(pool, stuck))
    """
    assert "in stuck" in run(top, main, is_quiet=False).stderr


def test_an_exit_that_hangs_after_sys_exit_still_fails_its_call(run):
    top = """
    def leave():
        threading.Thread(target=hang).start()
        sys.exit("no disk")
    """
    main = """
        from otp.pools import engine

        engine.EXIT_SECONDS_MAX = 0.1
        with otp.ProcessPoolExecutor(1, fork=can_fork) as pool:
            assert error_of(pool, leave).reason.text == "no disk"
    """
    run(top, main)


@pytest.mark.long
def test_a_lock_that_a_spawned_worker_held_does_not_hang_the_exit(run):
    top = """
    def keep(shared):
        global lock
        lock = shared

    def die_with_lock():
        lock.acquire()
        os._exit(1)

    def take_lock():
        lock.acquire()
    """
    main = """
        from otp.pools import engine, held_locks

        held_locks.HELD_SECONDS_MAX = engine.KILL_DELAY_SECONDS = 0.1
        lock = context.Lock()
        with otp.ProcessPoolExecutor(1, context, keep, (lock,), finalizer=take_lock) as pool:
            error_of(pool, die_with_lock)
            call(pool, int)
    """
    assert "has been held since a worker died" in run(top, main, "spawn", is_quiet=False).stderr


@pytest.mark.parametrize("method", ["fork", pytest.param("forkserver", marks=pytest.mark.long)])
def test_a_worker_runs_its_own_exit_functions_and_writes_its_open_files(run, method, tmp_path):
    top = """
    def leave_open():
        import atexit, gzip

        global files
        files = open("plain", "w"), gzip.open("packed", "wt")
        for file in files:
            file.write("kept")
        atexit.register(files[0].write, " at exit")
    """
    main = """
        import gzip

        with otp.ProcessPoolExecutor(1, context) as pool:
            call(pool, leave_open)
        with gzip.open("packed", "rt") as file:
            assert file.read() == "kept"
    """
    run(top, main, method)

    assert (tmp_path / "plain").read_text() == "kept at exit"


@needs_fork
def test_a_forked_child_gets_its_own_workers_and_not_the_parents_results(run):
    main = """
        with otp.ProcessPoolExecutor(2, fork=True) as pool:
            stuck, theirs = hanging(pool), call(pool, os.getpid)
            if (child := os.fork()) == 0:
                assert "before the fork" in str(stuck.exception())
                assert call(pool, os.getppid) == os.getpid()
                sys.exit()
            assert os.waitpid(child, 0)[1] == 0
            assert call(pool, os.getpid) == theirs
            pool.kill(stuck)
    """
    run("", main)


def test_after_an_error_in_the_thread_the_next_call_starts_anew(run):
    main = """
        from unittest import mock

        with otp.ProcessPoolExecutor(1, fork=can_fork) as pool:
            first = call(pool, os.getpid)
            with mock.patch("otp.pools.engine.Engine._receive", side_effect=MemoryError):
                assert type(error_of(pool, int).__cause__) is MemoryError
            assert call(pool, os.getpid) != first
    """
    run("", main)


@needs_linux
def test_ended_pools_leave_no_descriptor_thread_or_child(run):
    main = """
        import gc

        def use():
            with otp.ProcessPoolExecutor(2, fork=True) as executor:
                error_of(executor, os._exit, 1)
                call(executor, int)
            with otp.ProcessPool(2, fork=True) as pool:
                pool.apply_async(int, callback=id).get()

        def resources():
            gc.collect()
            return os.listdir("/proc/self/fd"), threading.active_count()

        before = resources()
        use()
        assert resources() == before
        try:
            os.wait()
        except ChildProcessError:
            print("no child")
    """
    assert run("", main).stdout == "no child\n"


def test_failures_need_no_late_import_and_a_refused_one_fails_only_its_call(run):
    top = """
    class Refusing:
        def find_spec(self, name, *_):
            if name.startswith(("otp.", "concurrent", "logging")):
                raise ImportError(f"refused {name}")
    """
    main = """
        with (
            otp.ProcessPoolExecutor(1, fork=can_fork) as pool,
            otp.ProcessPoolExecutor(1, fork=can_fork, call_timeout=0.1) as limited,
        ):
            if not can_fork:  # other workers need more modules for their start
                call(pool, int)
            sys.meta_path.insert(0, Refusing())
            assert type(error_of(pool, int, "x")) is ValueError
            assert isinstance(error_of(pool, os._exit, 1), otp.TaskFailed)
            assert "call_timeout" in str(error_of(limited, hang))
            assert "refused otp." in str(error_of(pool, lambda: 1))
            assert call(pool, abs, -1) == 1
        assert {"msgspec", "typing"}.isdisjoint(sys.modules.keys() - before)
    """
    run(top, "\n        before = set(sys.modules)" + main, is_quiet=False)


def test_a_pool_reports_its_first_crash_without_a_late_import(run):
    """An upgrade may have replaced otp, and an import could deadlock with another thread's fork."""
    top = """
    class Refusing:
        def find_spec(self, name, *_):
            if name.startswith(("otp.", "concurrent", "logging")):
                raise ImportError(f"refused {name}")
    """
    main = """
        import pickle

        with otp.ProcessPool(1, fork=can_fork) as pool:
            sys.meta_path.insert(0, Refusing())
            pool.apply_async(os._exit, [1], error_callback=(errors := []).append).wait()

        from concurrent.futures.process import BrokenProcessPool

        for error in errors[0], pickle.loads(pickle.dumps(errors[0])):
            assert isinstance(error, otp.TaskFailed) and isinstance(error, BrokenProcessPool)
    """
    run(top, main)


@needs_linux
def test_generate_streams_the_scripts_objects_and_reports_a_crash(run):
    top = """
    class Row:
        def __init__(self, n):
            self.n = n

    def rows():
        yield from map(Row, range(3))
        os._exit(1)

    def endless():
        while True:
            yield bytes(10_000)
    """
    main = """
        with otp.Executor(1, fork=True) as pool:
            try:
                for row in pool.generate(rows):
                    print(type(row) is Row and row.n)
            except otp.TaskFailed as error:
                print(error.task)
            unread = pool.generate(endless)
            next(unread)
    """
    assert run(top, main).stdout == "0\n1\n2\nrows()\n"


@pytest.mark.long
@needs_fork
def test_the_time_of_a_suspended_job_does_not_count_towards_the_limit(run):
    top = """
    def wait_for_the_job():
        open("hangs", "w").close()
        until(lambda: os.path.exists("resumed"))
        time.sleep(0.2)  # the program looks at the clock meanwhile
    """
    main = """
        os.setsid()
        with otp.ProcessPoolExecutor(1, fork=True, call_timeout=2) as pool:
            future = hanging(pool, wait_for_the_job)
            time.sleep(0.1)
            job = os.getpid()
            pause = f"kill -STOP -{job}; sleep 2.5; touch resumed; kill -CONT -{job}"
            subprocess.run(pause, shell=True, start_new_session=True)
            future.result()
    """
    run(top, main)


def test_a_destructor_that_cancels_in_the_middle_of_a_write_mixes_up_no_result(run):
    top = """
    def tagged(tag, n):
        return tag, n
    """
    main = """
        from itertools import repeat
        from otp.pools.dispatch import Dispatcher

        sent = Dispatcher.sent
        abandoned = []
        is_begun = threading.Event()

        def collect_and_send(self, backlog, call, now):
            if call.items == ("a", 30):
                is_begun.wait()
                abandoned.clear()  # as the garbage collector may do at any moment
            sent(self, backlog, call, now)

        with otp.ProcessPoolExecutor(1, fork=can_fork) as pool:
            Dispatcher.sent = collect_and_send
            pool.submit(until, lambda: os.path.exists("go"))
            abandoned.append(pool.map(tagged, repeat("a"), range(40)))
            other = pool.map(tagged, repeat("b"), range(40))
            open("go", "w").close()
            next(abandoned[0])
            is_begun.set()
            assert list(other) == [("b", n) for n in range(40)]
    """
    run(top, main)


def test_an_item_may_wait_for_a_submit_while_it_is_pickled(run):
    top = """
    is_pickling = threading.Event()
    is_submitted = threading.Event()

    class Cache:
        def __reduce__(self):
            is_pickling.set()
            is_submitted.wait()
            return int, (7,)
    """
    main = """
        with otp.ProcessPoolExecutor(2, fork=can_fork) as pool:
            results = pool.map(abs, [Cache()])
            is_pickling.wait()
            future = pool.submit(abs, -1)
            is_submitted.set()
            assert (list(results), future.result()) == ([7], 1)
    """
    run(top, main)


@needs_linux
def test_kept_results_keep_no_descriptors(run):
    main = """
        import gc

        def results():
            with otp.ProcessPoolExecutor(2, fork=True) as executor:
                future = executor.submit(int)
            with otp.ProcessPool(2, fork=True) as pool:
                result = pool.apply_async(int)
                result.get()
            return future, result

        def descriptors():
            gc.collect()
            return len(os.listdir("/proc/self/fd"))

        results()
        before = descriptors()
        kept = [results() for _ in range(3)]
        assert descriptors() == before
    """
    run("", main)


def test_a_crash_names_a_path_among_the_arguments(run):
    top = """
    def convert(*_):
        os._exit(1)
    """
    main = """
        from pathlib import Path

        with otp.ProcessPoolExecutor(1, fork=can_fork) as pool:
            error = error_of(pool, convert, Path("in/7.png"), object())
            path = os.path.join("in", "7.png")
            assert f"convert({path!r}, an object)" in str(error), error
    """
    run(top, main)
