"""With `run_script=True`, the workers of an executor run the top level of the script."""

from __future__ import annotations

import pytest

import otp
from tests.otp.programs import run_python, write

TAXES = "RATE = 0\ndef gross(net): return net + net * RATE // 100\n"
SCRIPT = """
import dataclasses, os, sqlite3, sys
import otp, taxes

with open("runs", "a") as runs:
    runs.write(f"{__name__}\\n")
taxes.RATE = 19
db = sqlite3.connect(":memory:")
colour = "of the top level"

@dataclasses.dataclass
class Bill:
    amount: int

class Refused(Exception):
    pass

def gross(bill):
    db.execute("select 1")
    return Bill(taxes.gross(bill.amount))

def refuse():
    raise Refused("no")

def paint(new):
    global colour
    colour = new.amount

def get_colour():
    return colour

def bills():
    yield Bill(taxes.RATE)

def finish():
    print("finished", colour)

def nested():
    with otp.Executor(1) as inner:
        return inner.submit(gross, Bill(200)).result()
"""


@pytest.fixture
def run(tmp_path):
    def run(main, script=SCRIPT, command=("job.py",)):
        guarded = "".join(f"    {line}\n" for line in main.strip().splitlines())
        write(tmp_path, taxes_py=TAXES, job_py=f"{script}\nif __name__ == '__main__':\n{guarded}")
        return run_python("-W", "ignore::ResourceWarning", *command, cwd=tmp_path)

    return run


def runs_in(folder):
    return (folder / "runs").read_text().split()


def test_functions_and_variables_come_from_the_top_level(run, tmp_path):
    done = run("""
colour = "set below the guard"
with otp.Executor(1, run_script=True) as executor:
    assert executor.submit(gross, Bill(100)).result() == Bill(119)
    assert list(executor.map(gross, [Bill(100), Bill(200)], chunksize=2)) == [Bill(119), Bill(238)]
    assert list(executor.generate(bills)) == [Bill(19)]
    assert type(executor.submit(refuse).exception()) is Refused
    assert executor.submit(get_colour).result() == "of the top level"
    assert executor.submit(lambda: (colour, taxes.RATE)).result() == ("of the top level", 19)
""")

    [notice] = done.stderr.splitlines()
    assert done.returncode == 0 and "value of colour" in notice
    assert runs_in(tmp_path) == ["__main__", "__mp_main__"]


@pytest.mark.long
@pytest.mark.parametrize("command", [("job.py",), ("-m", "job")])
def test_a_replacement_runs_the_same_script_and_then_the_initializer(run, command):
    main = """
with otp.Executor(1, None, paint, (Bill(7),), finalizer=finish, run_script=True) as executor:
    print(executor.submit(get_colour).result(), flush=True)
    os.remove(__file__)
    assert isinstance(executor.submit(os._exit, 1).exception(), otp.TaskFailed)
    print(executor.submit(gross, Bill(100)).result(), flush=True)
"""
    done = run(main, command=command)

    assert (done.stdout, done.stderr) == ("7\nBill(amount=119)\nfinished 7\n", "")


@pytest.mark.long
def test_an_executor_inside_a_worker_runs_the_script_too(run):
    done = run("print(otp.Executor(1, run_script=True).submit(nested).result())")

    assert (done.stdout, done.stderr) == ("Bill(amount=238)\n", "")


@pytest.mark.long
def test_a_script_without_a_guard_starts_no_process(tmp_path):
    call = "otp.Executor(2, run_script=True).submit(get_colour)"
    write(tmp_path, taxes_py=TAXES, job_py=SCRIPT + call)

    done = run_python("-W", "ignore::ResourceWarning", "job.py", cwd=tmp_path)

    assert done.stderr.count("Traceback") == 1
    assert "job.py has no guard; move the code that starts the work below" in done.stderr
    assert runs_in(tmp_path) == ["__main__"]


@pytest.mark.long
@pytest.mark.parametrize(
    "call",
    [
        "[executor.submit(abs, n).exception() for n in range(9)][-1].args[0]",
        "list(executor.map(abs, range(9)))",
        "list(executor.map(abs, range(9), chunksize=2))",
        "list(executor.generate(bills))",
    ],
)
def test_a_call_above_the_guard_gets_one_error_with_its_line(run, tmp_path, call):
    above = f"""
executor = otp.Executor(1, max_tasks_per_child=1, run_script=True)
try:
    print({call})
except Exception as error:
    print(error)
"""
    done = run("pass", SCRIPT + above)

    line = len(SCRIPT.splitlines()) + 4
    assert done.stdout.count("\n") == 1
    assert f"(line {line} of {tmp_path}/job.py) calls an executor in each worker" in done.stdout
    assert done.stderr == done.stdout  # for a program that never reads its results
    assert runs_in(tmp_path) == ["__main__", "__mp_main__"]


@pytest.mark.long
@pytest.mark.parametrize(("line", "text"), [("1 / 0", "ZeroDivision"), ("sys.exit(3)", "exit(3)")])
def test_a_top_level_that_fails_in_a_worker_fails_the_call_but_not_the_next(run, line, text):
    main = """
open("broken", "w").close()
with otp.Executor(1, run_script=True) as executor:
    error = executor.submit(get_colour).exception()
    os.remove("broken")
    print(type(error).__name__, error)
    print(executor.submit(get_colour).result())
"""
    done = run(main, f"{SCRIPT}\nif os.path.exists('broken'): {line}")

    failure, second = done.stdout.splitlines()
    assert failure.startswith("BrokenProcessPool the script's top level")
    assert text in failure
    assert second == "of the top level"


@pytest.mark.long
def test_a_function_below_the_guard_is_named(run):
    done = run("""
def late(): pass
print(otp.Executor(1, run_script=True).submit(late).exception())
""")

    assert "'late' in its workers; with run_script=True, define it above the guard" in done.stdout


@pytest.mark.long
def test_without_a_file_the_variables_are_sent():
    code = "import otp; n = 7; print(otp.Executor(1, run_script=True).submit(lambda: n).result())"

    assert run_python("-c", code).stdout == "7\n"


def test_the_pool_of_a_node_cannot_run_the_script(on_shared_node):
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))

    with pytest.raises(ValueError, match="run_script"):
        otp.Executor(node, run_script=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ("", 1),
        ("run_script=False", 0),
        ("run_script=True", 0),
        ("initializer=get_colour", 0),
        ("preload=['taxes']", 0),
    ],
)
def test_an_executor_says_once_that_the_script_needs_the_option(run, options, lines):
    done = run(f"""
for _ in range(2):
    with otp.Executor(1, {options}) as executor:
        executor.submit(get_colour).result()
""")

    assert done.returncode == 0
    assert done.stderr.count("\n") == lines
    assert done.stderr.count("which changes taxes.RATE") == lines
    assert done.stderr.count("run_script=True") == lines


@pytest.mark.long
def test_no_variable_is_pickled_if_the_first_call_is_generate(run):
    noisy = """
class Noisy:
    def __reduce__(self):
        print("pickled")
        return Noisy, ()

noisy = Noisy()

def names():
    yield type(noisy).__name__
"""
    done = run("print(*otp.Executor(1, run_script=True).generate(names))", SCRIPT + noisy)

    assert (done.stdout, done.stderr) == ("Noisy\n", "")
