"""The programs that a worker has started end with it, and only with it."""

import signal
import sys

import pytest

from tests.otp.pools.scripts import METHODS, run

__all__ = ["run"]

if sys.platform != "linux":
    pytest.skip("only on Linux do programs end with their worker", allow_module_level=True)

PROGRAMS = """
    def start_daemon():
        '''Returns the pid of a program that has left the worker's session and its children.'''
        command = "setsid sleep 600 > /dev/null & echo $!"
        return int(subprocess.check_output(command, shell=True))

    def runs(pid):
        try:
            with open(f"/proc/{pid}/stat") as file:
                return file.read().split()[2] != "Z"
        except OSError:
            return False

    def ends(pid):
        until(lambda: not runs(pid))
"""


@pytest.mark.parametrize(
    "method", ["fork", *(pytest.param(one, marks=pytest.mark.long) for one in METHODS[1:])]
)
def test_a_program_ends_however_its_worker_does(run, method):
    main = """
        with otp.ProcessPoolExecutor(1, context) as pool:
            crashed = call(pool, start_daemon)
            assert runs(crashed)
            error_of(pool, os._exit, 1)
            ends(crashed)

            killed = call(pool, start_daemon)
            pool.kill(hanging(pool))
            ends(killed)
            shut_down = call(pool, start_daemon)
        ends(shut_down)

        with otp.ProcessPool(1, maxtasksperchild=2, context=context) as pool:
            recycled = pool.apply(start_daemon)
            pool.apply(int)
            ends(recycled)
            terminated = pool.apply(start_daemon)
        ends(terminated)
    """
    run(PROGRAMS, main, method)


@pytest.mark.parametrize("method", ["fork", pytest.param("forkserver", marks=pytest.mark.long)])
def test_a_crash_spares_the_programs_of_other_workers_and_of_the_program(run, method):
    top = """
    def start_and_hang():
        with open("pid", "w") as file:
            file.write(str(start_daemon()))
        hang()
    """
    main = """
        own = subprocess.Popen(["sleep", "600"])
        with otp.ProcessPoolExecutor(2, context) as pool:
            hanging(pool, start_and_hang)
            crashed = call(pool, start_daemon)
            error_of(pool, os._exit, 1)
            ends(crashed)
            with open("pid") as file:
                assert runs(int(file.read()))
            pool.kill_workers()
        assert own.poll() is None
        own.kill()
        own.wait()
    """
    run(PROGRAMS + top, main, method)


@pytest.mark.parametrize(
    ("method", "kill", "number"),
    [
        ("fork", "kill", signal.SIGKILL),
        ("fork", "killpg", signal.SIGKILL),
        ("forkserver", "kill", signal.SIGTERM),
        pytest.param("spawn", "killpg", signal.SIGKILL, marks=pytest.mark.long),
    ],
)
def test_they_end_when_the_program_is_killed(run, method, kill, number):
    main = f"""
        os.setsid()
        pool = otp.ProcessPoolExecutor(1, context)
        error_of(pool, os._exit, 1)
        call(pool, start_daemon)  # it keeps stderr open
        os.{kill}(os.getpid(), {int(number)})
    """
    run(PROGRAMS, main, method, code=-number, is_quiet=method == "fork")


@pytest.mark.parametrize("method", ["fork", pytest.param("spawn", marks=pytest.mark.long)])
def test_a_worker_that_holds_the_gil_dies_with_the_program_but_not_with_its_thread(run, method):
    top = """
    def spin():
        open("hangs", "w").close()
        10 ** 10 ** 9
    """
    main = """
        pool = otp.ProcessPoolExecutor(1, context)
        pids = []
        thread = threading.Thread(target=lambda: pids.append(call(pool, os.getpid)))
        thread.start()
        thread.join()
        assert pids == [call(pool, os.getpid)]
        hanging(pool, spin)
        os.kill(os.getpid(), signal.SIGKILL)
    """
    run(top, main, method, code=-signal.SIGKILL, is_quiet=method == "fork")


def test_the_programs_of_a_nested_pool_end_with_the_outer_worker(run):
    top = """
    def nested():
        global inner
        inner = otp.ProcessPoolExecutor(1)
        return call(inner, start_daemon)
    """
    main = """
        with otp.ProcessPoolExecutor(1, fork=True) as pool:
            pid = call(pool, nested)
            error_of(pool, os._exit, 1)
            ends(pid)
    """
    run(PROGRAMS + top, main)


def test_the_search_also_works_under_a_hard_limit_on_resident_memory(run):
    main = """
        import resource

        resource.setrlimit(resource.RLIMIT_RSS, (2**32, 2**32))  # as Slurm sets it
        with otp.ProcessPoolExecutor(1, fork=True) as pool:
            pid = call(pool, start_daemon)
        ends(pid)
    """
    run(PROGRAMS, main)
