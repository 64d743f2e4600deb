"""The worker that replaces another one: its number, and an initializer that never ends."""

import pytest

from otp.pools.engine import STUCK_SUCCESSOR as NOTICE
from tests.otp.tasks.forking import run

__all__ = ["run"]

NUMBERS = """
        def who(_=None):
            own = multiprocessing.current_process()
            return own.name, own._identity, os.environ["OTP_REPLICA"]
"""
DEVICES = """
        from otp.pools import engine

        engine.INITIALIZER_SECONDS_MAX = 0.2
        devices = shared.SimpleQueue()
        devices.put(0)
        devices.put(1)

        def take_device():
            began.release()
            devices.get()

        def pid(_):
            time.sleep(0.05)  # so that each worker gets calls
            return os.getpid()

        def wait_for_starts(count):
            for _ in range(count):
                began.acquire()
"""


def test_each_successor_gets_a_new_number_and_keeps_its_replica(run):
    script = """
        with otp.ProcessPool(1, maxtasksperchild=1, fork=True) as pool:
            for number in (1, 2, 3):
                assert pool.apply(who) == (f"ForkPoolWorker-{number}", (number,), "0")
            for end in (os._exit, sys.exit):
                crashed = pool.apply_async(end, [0])
                crashed.wait()
                assert not crashed.successful()
            assert pool.apply(who) == ("ForkPoolWorker-6", (6,), "0")
    """
    run(NUMBERS + script)


@pytest.mark.long
def test_no_two_processes_of_a_program_share_a_number(run):
    script = """
        with otp.ProcessPool(2, maxtasksperchild=1, fork=True) as pool:
            with Executor(2, max_tasks_per_child=1) as executor:
                found = pool.map(who, range(8), 1) + list(executor.map(who, range(8)))
                other = shared.Process()
                found += pool.map(who, range(8), 1)
        numbers = [identity for _, identity, _ in found] + [other._identity]
        assert len(set(numbers)) == 25, numbers
    """
    run(NUMBERS + script)


@pytest.mark.parametrize(
    "end",
    [
        "crash(executor)",
        pytest.param("os.kill(call(executor, os.getpid), 9)", marks=pytest.mark.long),
    ],
)
def test_a_successor_that_waits_in_its_initializer_holds_up_nothing(run, end):
    script = f"""
        def finish():
            time.sleep(1.5)  # beyond the limit
            print("finalized")

        with Executor(2, initializer=take_device, finalizer=finish) as executor:
            while len(set(executor.map(pid, range(2)))) < 2:
                pass
            {end}
            wait_for_starts(3)
            assert len(set(executor.map(pid, range(8)))) == 1
    """
    done = run(DEVICES + script, is_quiet=False)

    assert done.stdout == "finalized\n"
    assert done.stderr == NOTICE


@pytest.mark.long
def test_the_exit_of_the_program_has_the_same_limit(run):
    script = """
        devices.get()
        executor = Executor(1, initializer=take_device)
        crash(executor)
        wait_for_starts(2)
    """
    assert run(DEVICES + script, is_quiet=False).stderr == NOTICE


@pytest.mark.long
def test_a_first_worker_that_waits_in_its_initializer_gives_up_its_calls(run):
    script = """
        with otp.ProcessPool(3, take_device, fork=True) as workers:
            assert len(set(workers.map(pid, range(9), 1))) <= 2
            devices.put(2)
            while len(set(workers.map(pid, range(9), 1))) < 3:
                pass
    """
    run(DEVICES + script)


@pytest.mark.long
def test_without_a_fork_the_others_take_over_too(run):
    run("""
        def take_device(devices):
            devices.get()

        if __name__ == "__main__":
            with shared.Manager() as manager:
                devices = manager.Queue()
                devices.put(0)
                devices.put(1)
                with Executor(2, None, take_device, (devices,), fork=False) as executor:
                    crash(executor)
                    assert list(executor.map(time.sleep, [0.1] * 12)) == [None] * 12
                    devices.put(2)
    """)


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        # A call needs the successor.
        "with Executor(1, None, start) as one: crash(one); last = one.submit(abs, 1)",
        # It has replaced a recycled worker.
        "with Executor(1, None, start, max_tasks_per_child=1) as one: "
        "call(one, abs, 1); wait_for_starts(2)",
        # It is no executor.
        "one = otp.ProcessPool(1, start, fork=True); one.apply_async(os._exit, [1]).wait(); "
        "wait_for_starts(2); one.close(); one.join()",
    ],
)
def test_other_slow_initializers_have_no_limit(run, case):
    script = f"""
        def start():
            began.release()
            time.sleep(1.2)
            print("started", flush=True)

        {case}
    """
    assert run(DEVICES + script).stdout == "started\n" * 2
