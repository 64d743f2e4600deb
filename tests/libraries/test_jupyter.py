"""A notebook in a real kernel, in which functions and data change between the cells."""

import json
import subprocess

import pytest

pytestmark = pytest.mark.long
nbformat = pytest.importorskip("nbformat")
pytest.importorskip("nbclient")
pytest.importorskip("ipykernel")

CELLS = {
    "import otp, pandas\ndf = pandas.DataFrame({'x': [1.0] * 10_000})": "",
    "def mean(): return float(df['x'].mean())": "",
    "executor = otp.Executor(1)\nprint(executor.submit(mean).result())": "1.0\n",
    "def mean(): return float(df['x'].mean()) + 1": "",
    "print(executor.submit(mean).result())": "2.0\n",
    "df['x'] = df['x'] * 100": "",
    "with otp.Executor(1) as new:\n    print(new.submit(mean).result())": "101.0\n",
    "%run counter.py": "",
    "print([executor.submit(count).result() for _ in range(2)])": "[1, 2]\n",
    "executor.shutdown()": "",
}
COUNTER = "calls = 0\ndef count():\n    global calls\n    calls += 1\n    return calls\n"


def test_workers_get_redefined_functions_and_changed_data(installed, tmp_path):
    (tmp_path / "counter.py").write_text(COUNTER)
    cells = [*map(nbformat.v4.new_code_cell, CELLS)]
    nbformat.write(nbformat.v4.new_notebook(cells=cells), tmp_path / "book.ipynb")
    command = [installed.command("jupyter-execute"), "--inplace", "--timeout=120", "book.ipynb"]
    subprocess.run(command, cwd=tmp_path, env=installed.environ, check=True)
    ran = json.loads((tmp_path / "book.ipynb").read_text())["cells"]
    printed = ["".join("".join(one["text"]) for one in cell["outputs"]) for cell in ran]
    assert printed == [*CELLS.values()]
