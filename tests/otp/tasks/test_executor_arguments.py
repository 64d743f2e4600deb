"""`Executor` takes the arguments of the standard pool, and `preload`."""

import importlib
import multiprocessing
import os

import numpy
import pytest

import otp
from tests.support.errors import raises

COUNTS_IMPORTS = """
with open(__file__ + ".imports", "a") as file:
    file.write("x")
"""


@pytest.mark.parametrize(
    "context", [multiprocessing.get_context("fork"), pytest.param(None, marks=pytest.mark.long)]
)
def test_the_positional_arguments_of_the_standard_pool(context, tmp_path):
    with otp.Executor(numpy.int64(1), context, os.chdir, (tmp_path,)) as executor:
        assert executor.submit(os.getcwd).result() == str(tmp_path)


@pytest.mark.long
def test_numpy_integers_as_keywords():
    one, two = numpy.int32(1), numpy.uint8(2)
    with otp.Executor(max_workers=one, max_tasks_per_child=one) as executor:
        assert executor.submit(os.getpid).result() != executor.submit(os.getpid).result()
        assert [*executor.map(abs, [-1, -2, -3], chunksize=two, buffersize=one)] == [1, 2, 3]


@pytest.mark.long
def test_a_preloaded_module_is_imported_once_despite_a_crash(tmp_path, monkeypatch):
    (tmp_path / "heavy.py").write_text(COUNTS_IMPORTS)
    monkeypatch.syspath_prepend(tmp_path)
    with otp.Executor(1, None, importlib.import_module, ("heavy",), preload=["heavy"]) as executor:
        assert isinstance(executor.submit(os._exit, 1).exception(), otp.TaskFailed)
        assert executor.submit(abs, -1).result() == 1
    assert (tmp_path / "heavy.py.imports").read_text() == "x"


@pytest.mark.long
@pytest.mark.parametrize("name", ["no_such_module", "json.no_such_module", "scipy.optimise"])
def test_an_unknown_module_gets_one_error(name, capfd):
    with otp.Executor(2, preload=[name]) as executor, raises(otp.StartError, "preload", name):
        executor.submit(abs, 0)
    assert capfd.readouterr().err == ""


def test_preload_is_a_list_for_a_node_of_its_own():
    for wrong in ("numpy", [numpy]):
        with raises(TypeError, "preload", "numpy"):
            otp.Executor(preload=wrong)
    with raises(ValueError, "otp.start"):
        otp.Executor(object(), preload=["scipy"])
