"""Libraries run on our pools, although they rely on the inside of the standard ones."""

import textwrap
from importlib.util import find_spec

import pytest

from tests.otp.programs import run_python, write

pytestmark = [pytest.mark.long, pytest.mark.parametrize("fork", [True, False])]

SECONDS_MAX = 300
PROGRAM = """
import concurrent.futures, io, multiprocessing, os, warnings
from functools import partial
import otp

warnings.simplefilter("default")  # the libraries' own warnings are no failures
Pool = partial(otp.ProcessPool, fork={fork})
Executor = partial(otp.ProcessPoolExecutor, fork={fork})

def double(row):
    if row["n"] < 0:
        os._exit(1)
    return {{"n": row["n"] * 2, "pid": os.getpid()}}

if __name__ == "__main__":
    multiprocessing.set_start_method("fork" if {fork} else "spawn")
"""


def needs(library):
    reason = f"needs {library}: run `make test-libraries`"
    return pytest.mark.skipif(not find_spec(library), reason=reason)


@pytest.fixture
def run(tmp_path, monkeypatch, fork):
    monkeypatch.setenv("HF_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    monkeypatch.setenv("HF_HUB_DISABLE_TELEMETRY", "1")

    def run(main):
        main = textwrap.indent(textwrap.dedent(main), "    ")
        write(tmp_path, job_py=PROGRAM.format(fork=fork) + main)
        done = run_python("job.py", cwd=tmp_path, timeout=SECONDS_MAX)
        assert done.returncode == 0, done.stderr

    return run


@needs("tqdm")
def test_the_bar_of_process_map_counts_as_with_the_standard_pool(run):
    run("""
        from tqdm.contrib.concurrent import process_map

        def outcome(chunksize):
            screen = io.StringIO()
            bar = {"file": screen, "bar_format": "{n}/{total}"}
            values = process_map(abs, range(-20, 0), max_workers=2, chunksize=chunksize, **bar)
            return values, screen.getvalue().split()[-1]

        standard = outcome(1), outcome(5)
        concurrent.futures.ProcessPoolExecutor = Executor
        assert (outcome(1), outcome(5)) == standard
        assert standard[0][1] == "20/20"
    """)


@needs("dask")
def test_dask_computes_on_both_pools_also_after_a_crash(run):
    run("""
        import dask, dask.bag

        def total(numbers):
            rows = dask.bag.from_sequence([{"n": n} for n in numbers], npartitions=4)
            return rows.map(double).pluck("n").sum().compute()

        for make in (Pool, Executor):
            with make(2) as pool, dask.config.set(scheduler="processes", pool=pool):
                try:
                    total([-1])
                except otp.TaskFailed:
                    assert total(range(20)) == 380
                else:
                    raise AssertionError("the crash was not reported")
    """)


@needs("torch")
def test_a_worker_writes_to_a_shared_tensor_in_its_arguments(run):
    run("""
        import operator, torch, torch.multiprocessing

        tensor = torch.zeros(2).share_memory_()
        with Pool(1) as pool:
            pool.apply(operator.setitem, (tensor, 0, 1))
        with Executor(1) as executor:
            executor.submit(operator.setitem, tensor, 1, 2).result()
        assert tensor.tolist() == [1, 2]
    """)


@needs("datasets")
def test_datasets_maps_and_notices_a_crash(run):
    run("""
        import datasets, multiprocess

        multiprocess.Pool = Pool
        rows = datasets.Dataset.from_dict({"n": range(20)}).map(double, num_proc=2)
        assert list(rows["n"]) == list(range(0, 40, 2))
        assert os.getpid() not in rows["pid"]

        try:
            datasets.Dataset.from_dict({"n": [1, -1]}).map(double, num_proc=2)
        except (RuntimeError, otp.TaskFailed) as error:  # whichever it sees first
            assert isinstance(error, otp.TaskFailed) or "abruptly died" in str(error)
        else:
            raise AssertionError("the crash was not reported")
    """)
