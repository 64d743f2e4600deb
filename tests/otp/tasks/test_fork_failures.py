"""`fork=True`: crashes, kills and exits. A process that stays behind makes `run` time out."""

import signal

import pytest

from otp.pools.held_locks import NOTICE
from tests.otp.tasks.forking import run

__all__ = ["run"]
pytestmark = pytest.mark.long


def test_a_crash_or_a_kill_costs_one_call(run):
    run("""
        go = shared.Semaphore(0)

        def wait():
            began.release()
            return go.acquire()

        with Executor(2) as pool:
            other = hanging(pool, wait)
            crash(pool)
            stuck = hanging(pool)
            pool.kill(stuck)
            assert isinstance(stuck.exception(), otp.TaskFailed)
            assert call(pool, abs, -1) == 1
            go.release()
            assert other.result()
    """)


def test_a_timeout_shows_the_call_but_not_where_the_program_forked(run):
    script = """
        from otp.pools import link

        link.STACK_SECONDS = 10  # a busy machine must not get the stack of faulthandler
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        with Executor(1, call_timeout=1) as pool:
            assert "call_timeout" in str(pool.submit(hang).exception())
    """
    stack = run(script, is_quiet=False).stderr

    assert "in hang" in stack
    assert "<module>" not in stack
    assert "template.py" not in stack


@pytest.mark.parametrize("kill", ["kill", "killpg"])
def test_a_killed_program_leaves_no_orphans(run, kill):
    script = f"""
        os.setsid()

        def hang_with_child():
            shared.Process(target=hang).start()
            threading.Event().wait()

        pools = [Executor(1), Executor(1)]
        for pool in pools:
            hanging(pool, hang_with_child)
        os.{kill}(os.getpid(), signal.SIGKILL)
    """
    run(script, code=-signal.SIGKILL)


def test_a_worker_waits_without_a_limit_for_its_threads_and_queues(run):
    run("""
        from otp.pools import engine

        engine.EXIT_SECONDS_MAX = engine.KILL_DELAY_SECONDS = engine.INITIALIZER_SECONDS_MAX = 0.01
        queue = shared.Queue()

        def put_at_exit():
            threading.main_thread().join()
            queue.put(bytes(1_000_000))
            began.release()

        def work():
            threading.Thread(target=put_at_exit).start()

        with Executor(1) as pool:
            call(pool, work)
            pool.shutdown(wait=False)
            began.acquire()
            time.sleep(0.3)  # longer than each of the limits
            assert len(queue.get()) == 1_000_000
    """)


def test_kill_workers_ends_that_wait(run):
    run("""
        def hang_at_exit():
            threading.main_thread().join()
            hang()

        def work():
            threading.Thread(target=hang_at_exit).start()

        with Executor(1) as pool:
            call(pool, work)
            pool.shutdown(wait=False)
            began.acquire()
            pool.kill_workers()
    """)


def test_the_exit_does_not_wait_for_the_calls_of_a_failed_thread(run):
    script = """
        pool = Executor(1)
        stuck = hanging(pool)
        engine = pool._ProcessPoolExecutor__engine
        engine._step = lambda _: 1 / 0
        engine._wake()
        assert isinstance(stuck.exception().__cause__, ZeroDivisionError)
    """
    run(script, is_quiet=False)


@pytest.mark.parametrize("code", [0, 1])
def test_a_lock_that_a_dead_worker_held_gets_one_line_and_does_not_block_the_exit(run, code):
    script = f"""
        from otp.pools import held_locks

        held_locks.HELD_SECONDS_MAX = 0.1
        queue = shared.Queue()

        def die_while_writing():
            queue.put(bytes(1_000_000))
            queue._reader.poll(None)
            os._exit({code})

        def report():
            queue.put("progress")

        with Executor(1) as pool:
            assert pool.submit(die_while_writing).exception()
            call(pool, report)
    """
    assert run(script, is_quiet=False).stderr == NOTICE


def test_a_waiting_reader_and_an_orderly_exit_get_no_such_line(run):
    run("""
        from otp.pools import held_locks

        held_locks.HELD_SECONDS_MAX = 0
        queue, lock = shared.Queue(), shared.Lock()
        with queue._rlock, Executor(1, max_tasks_per_child=1) as pool:
            crash(pool)
            call(pool, int)
            while pool._ProcessPoolExecutor__engine._locks.held_since:  # until it has seen it free
                time.sleep(0.005)
            with lock:
                assert call(pool, os.getpid) != call(pool, os.getpid)
    """)


def test_a_killed_template_fails_no_call_and_the_next_replacement_forks_again(run):
    run("""
        go = shared.Semaphore(0)

        def wait():
            began.release()
            return go.acquire()

        def read():
            return stage

        with Executor(1) as pool:
            crash(pool)
            template = call(pool, os.getppid)
            running = hanging(pool, wait)
            os.kill(template, signal.SIGKILL)
            os.waitpid(template, 0)
            go.release()
            assert running.result()

            stage = "later"
            crash(pool)
            assert call(pool, read) == "later"
    """)


@pytest.mark.parametrize(
    ("block", "handler", "code"),
    [
        ("with pool", "sys.exit(130)", 130),
        ("with pool", "pool.shutdown(wait=False, cancel_futures=True)", 0),
        ("if pool", "pool.shutdown(wait=False)", 0),
        ("if pool", "raise", -signal.SIGINT),
    ],
)
def test_ctrl_c_stops_the_program_promptly(run, block, handler, code):
    script = f"""
        pool = Executor(1)
        {block}:
            try:
                hanging(pool)
                raise KeyboardInterrupt
            except KeyboardInterrupt:
                {handler}
    """
    run(script, code=code, is_quiet=code >= 0)


def test_the_ctrl_c_of_a_terminal_interrupts_the_calls_and_leaves_the_pool_usable(run):
    script = """
        os.setsid()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        cleaned = shared.Event()

        def hang_and_clean():
            try:
                began.release()
                while True:
                    time.sleep(0.01)
            finally:
                cleaned.set()

        with Executor(1) as pool:
            future = hanging(pool, hang_and_clean)
            try:
                os.killpg(0, signal.SIGINT)
            except KeyboardInterrupt:
                pass
            assert isinstance(future.exception(), KeyboardInterrupt)
            assert cleaned.is_set()
            assert call(pool, abs, -1) == 1
    """
    run(script, is_quiet=False)


def test_signals_to_the_group_end_no_call_if_the_program_handles_them(run):
    run("""
        os.setsid()
        numbers = [signal.SIGINT, signal.SIGHUP, signal.SIGTERM, signal.SIGTSTP, signal.SIGUSR1]
        for number in numbers:
            signal.signal(number, lambda *_: None)
        go = shared.Semaphore(0)

        def wait():
            began.release()
            return go.acquire()

        with Executor(1) as pool:
            future = hanging(pool, wait)
            for number in numbers:
                os.killpg(0, number)
            go.release()
            assert future.result()
            crash(pool)
            assert call(pool, abs, -1) == 1
    """)


def test_ctrl_c_during_the_wait_at_the_end_of_the_block_kills_the_calls(run):
    run("""
        from contextlib import suppress
        from unittest.mock import patch

        pool = Executor(1)
        hanging(pool)
        interrupt = patch("otp.pools.engine.Engine.join", side_effect=KeyboardInterrupt)
        with interrupt, suppress(KeyboardInterrupt), pool:
            pass
    """)


@pytest.mark.parametrize(("fork", "wait"), [(True, True), (False, False)])
def test_after_ctrl_c_an_explicit_wait_and_other_modes_finish_their_calls(run, fork, wait):
    run(f"""
        with otp.Executor(1, fork={fork}, run_script=False) as pool:
            try:
                future = pool.submit(time.sleep, 0.2)
                raise KeyboardInterrupt
            except KeyboardInterrupt:
                pool.shutdown(wait={wait})
        future.result()
    """)


def test_a_pool_that_begins_after_ctrl_c_finishes_its_calls(run):
    run("""
        try:
            raise KeyboardInterrupt
        except KeyboardInterrupt:
            with Executor(1) as pool:
                future = pool.submit(time.sleep, 0.2)
                pool.shutdown(wait=False)
        future.result()
    """)
