"""`fork=True`: when an executor forks, what workers inherit, and what stays with the program."""

from types import SimpleNamespace

import pytest

import otp
from tests.otp.programs import run_python
from tests.otp.tasks.forking import run
from tests.support.errors import raises

__all__ = ["run"]
pytestmark = pytest.mark.long


def test_fork_excludes_the_script_and_the_pool_of_a_node():
    with raises(ValueError, "run_script"):
        otp.ProcessPoolExecutor(fork=True, run_script=True)
    with raises(ValueError, "fork"):
        otp.Executor(SimpleNamespace(run_dir="unused"), "pool", fork=True)


def test_each_worker_is_a_copy_of_the_program_at_the_first_call(run):
    run("""
        def read():
            return stage

        def count(counter):
            counter.value += 1

        starts, ends = shared.Value("i"), shared.Value("i")
        with otp.Executor(1, None, count, (starts,), finalizer=lambda: count(ends), fork=True) as p:
            stage = "first call"
            assert call(p, read) == "first call"
            stage = "later"
            crash(p)
            assert call(p, read) == "first call"

            def late():
                pass

            assert "forked earlier" in str(p.submit(late).exception())
        assert (starts.value, ends.value) == (2, 1)
    """)


def test_an_attribute_of_a_subclass_does_not_choose_the_mode(run):
    run("""
        class Builds(otp.Executor):
            def __init__(self, fork):
                super().__init__(1, run_script=False)
                self._fork = fork

        with Builds("ada/shop") as pool:
            for stage in "first call", "later":
                assert call(pool, lambda: stage) == stage
    """)


def test_a_script_without_a_guard_forks_unless_it_chooses_a_mode(run):
    run("""
        def release():
            began.release()

        with otp.ProcessPoolExecutor(1) as pool:
            call(pool, release)
        assert began.acquire(False)

        spawn = multiprocessing.get_context("spawn")
        for mode in [{"fork": False}, {"run_script": True}, {"mp_context": spawn}]:
            try:
                otp.ProcessPoolExecutor(1, **mode).submit(release)
            except otp.StartError:
                continue
            sys.exit(mode)
    """)


@pytest.mark.parametrize("kind", ["Executor", "ProcessPoolExecutor"])
def test_an_executor_in_a_forked_worker_forks_too(run, kind):
    run(f"""
        def read():
            return stage

        def nested():
            global stage
            stage = "worker"
            with otp.{kind}(1) as inner:
                return call(inner, read)

        if __name__ == "__main__":
            with Executor(1, call_timeout=60) as pool:
                assert call(pool, nested) == "worker"
    """)


def test_workers_log_and_warn_by_themselves(run):
    done = run("""
        import logging

        def report():
            logging.warning("record")
            warnings.warn("warning")
            return os.getpid()

        handler = logging.Handler()
        handler.emit = warnings.showwarning = lambda *_: print(os.getpid())
        logging.root.addHandler(handler)
        warnings.simplefilter("always", UserWarning)
        with Executor(1) as pool:
            print(call(pool, report))
    """)

    pids = done.stdout.split()
    assert pids == [pids[0]] * 3


def test_a_fork_during_the_start_of_a_node_does_not_keep_its_lifeline(run):
    run("""
        from otp.client import start

        def fork_first(*arguments, wait=start.wait_until_started):
            shared.Process(target=hang, daemon=True).start()
            wait(*arguments)

        start.wait_until_started = fork_first
        for fork in (True, False):
            with otp.Executor(1, fork=fork, run_script=False) as pool:
                call(pool, int)
    """)


def test_workers_keep_the_programs_descriptors(run):
    run("""
        reader, writer = os.pipe()
        with Executor(1) as pool:
            call(pool, os.write, writer, b"first")
            crash(pool)
            call(pool, os.write, writer, b" second")
        assert os.read(reader, 100) == b"first second"
    """)


def test_only_workers_have_the_programs_signal_handlers(run):
    run("""
        seen = shared.Value("i")
        forks = []

        def count(*_):
            seen.value += 1

        def signal_the_first_fork():
            if len(forks) == 1:  # the template
                signal.raise_signal(signal.SIGWINCH)

        signal.signal(signal.SIGWINCH, count)
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_SETMASK, [signal.SIGUSR1])
        os.register_at_fork(before=lambda: forks.append(1), after_in_child=signal_the_first_fork)
        mask = partial(signal.pthread_sigmask, signal.SIG_BLOCK, ())
        with Executor(1) as pool:
            crash(pool)
            os.kill(call(pool, os.getppid), signal.SIGWINCH)
            crash(pool)
            assert seen.value == 0
            call(pool, signal.raise_signal, signal.SIGWINCH)
            assert seen.value == 1
            assert call(pool, mask) == mask() == {signal.SIGUSR1}
    """)


def test_a_running_event_loop_and_its_threads_can_fork(run):
    run("""
        import asyncio

        async def answer():
            return 42

        def use_pool():
            with Executor(1) as pool:
                assert call(pool, answer) == 42

        async def main():
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print)
            use_pool()
            await asyncio.gather(asyncio.to_thread(use_pool), asyncio.to_thread(use_pool))

        asyncio.run(main())
        assert gc.isenabled()
    """)


def test_buffers_and_cleanup_stay_with_the_program(run, tmp_path):
    done = run("""
        import atexit, ctypes, tempfile, weakref

        atexit.register(print, "exit")
        weakref.finalize(began, tempfile.NamedTemporaryFile(dir=".", prefix="kept").close)
        atexit.register(tempfile.TemporaryDirectory(dir=".", prefix="kept").cleanup)
        print("python")
        ctypes.CDLL(None).puts(b"c")
        with open("report", "w") as report, tempfile.TemporaryDirectory() as folder:
            report.write("once")
            with Executor(1) as pool:
                call(pool, int)
            assert os.path.exists(folder)
        assert sum(name.startswith("kept") for name in os.listdir()) == 2
    """)

    assert sorted(done.stdout.split()) == ["c", "exit", "python"]
    assert (tmp_path / "report").read_text() == "once"


def test_only_the_program_collects_its_garbage(run):
    done = run("""
        class Garbage:
            def __init__(self):
                self.cycle = self

            def __del__(self):
                os.write(1, b"program " if os.getpid() == program else b"fork ")

        program = os.getpid()
        os.register_at_fork(
            before=lambda: os.getpid() == program and Garbage(),
            after_in_child=lambda: [[] for _ in range(50_000)],
        )
        with Executor(1) as pool:
            call(pool, gc.collect)
            assert call(pool, gc.isenabled)
        gc.collect()
    """)

    assert done.stdout == "program " * 2  # one fork for the template, and one for the worker


def test_a_worker_starts_as_a_process_of_multiprocessing(run):
    script = """
        queue = shared.Queue()
        queue.put("program")  # starts a thread, which a worker must start again

        def describe():
            queue.put("worker")
            own, parent = multiprocessing.current_process(), multiprocessing.parent_process()
            return own.name, parent.pid, parent.is_alive(), sys.stdin.read()

        assert queue.get() == "program"
        with Executor(1) as pool:
            assert call(pool, describe) == ("ForkProcess-1", os.getpid(), True, "")
        assert (queue.get(), input()) == ("worker", "typed")
    """
    run(script, input="typed")


def test_a_program_with_gevent_is_refused(run):
    script = """
        import gevent.monkey

        gevent.monkey.patch_select()
        Executor(1).submit(int)
    """
    assert "pass fork=False" in run(script, code=1, is_quiet=False).stderr


def test_the_warning_about_threads_leaves_no_process_if_it_is_an_error(run):
    script = """
        threading.Thread(target=hang, daemon=True).start()
        warnings.simplefilter("error")
        try:
            Executor(1).submit(int)
        except DeprecationWarning:
            try:
                os.wait()
            except ChildProcessError:
                print("reaped")
    """
    assert run(script).stdout == "reaped\n"


def test_other_modes_import_nothing_for_forks():
    use = "import otp, sys; otp.Executor(1, run_script=False).submit(int).result()"

    assert run_python("-c", f"{use}; print('otp.pools.engine' in sys.modules)").stdout == "False\n"


@pytest.mark.parametrize("fork", [True, False])
def test_a_pool_does_not_report_its_program_as_ready(run, fork):
    run(f"""
        import socket

        if __name__ == "__main__":
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
                manager.bind("notify")
                os.environ["NOTIFY_SOCKET"] = "notify"
                with otp.ProcessPool(1, fork={fork}) as pool:
                    pool.apply(os.getpid)

                manager.sendto(b"STATUS=loading", os.environ["NOTIFY_SOCKET"])
                assert manager.recv(100) == b"STATUS=loading"
    """)
