"""Plants small bugs in a copy of pure modules, and prints those that the quick tests miss.

    make mutants MODULE=ballot/election/counting/stv.py
    make mutants MODULE=otp/replication ARGS="--sample 300 --seed 1"

mutmut changes only functions, so constants and the defaults of fields get no mutants. Nor do the
arguments of `len` and `isinstance`. A test counts only if it calls the function in its own process,
and not just while it is imported. Survivors are no error, since many are harmless.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.changed.selection import mirror
from tests.mutants.decorators import expose_properties, left_out
from tests.release_check.runner import KEEPER

BUILD = Path("build/mutants")
TRIAL = Path(__file__).with_name("trial.py")
PACKAGES = ("otp", "ballot")
NOT_COPIED = shutil.ignore_patterns(".*", "__pycache__", "_build", "build", "dist", "node_modules")
# A mutant may take (the usual time of its tests + SPARE_SECONDS) * SLOWDOWN_MAX.
SPARE_SECONDS = 4.0
SLOWDOWN_MAX = 5.0
PYTEST_OPTIONS = [
    "-m=not long",
    "--tb=line",  # nobody reads the traceback of a mutant, and formatting it is slow
    # mutmut runs pytest several times in one process. Each run would escape the backslashes in the
    # id of a test again, and then not find that test.
    "--override-ini=disable_test_id_escaping_and_forfeit_all_rights_to_community_support=true",
]


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text} is not a positive whole number")
    return int(text)


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="make mutants",
        usage='make mutants MODULE="PATH ..." [ARGS="OPTION ..."]',
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("modules", nargs="+", metavar="MODULE", help="files or folders in otp/ or ballot/")
    add("--tests", nargs="+", metavar="PATH", help="default: the folder that mirrors each module")
    add("--only", nargs="+", default=["*"], metavar="NAME", help="names of mutants, or patterns")
    add("--sample", type=positive, metavar="N", help="try only N mutants, drawn at random")
    add("--seed", type=int, default=0, help="the seed of the sample (default: 0)")
    add("--jobs", type=positive, default=1, help="how many mutants run at a time (default: 1)")
    return parser.parse_args(arguments)


def find_modules(names: list[str]) -> list[str]:
    modules = set()
    for name in names:
        path = Path(os.path.relpath(name))
        found = [path] if path.is_file() and path.suffix == ".py" else list(path.rglob("*.py"))
        if not found or not any(path.is_relative_to(package) for package in PACKAGES):
            sys.exit(f"MODULE: {name} is not a Python file or a folder in otp/ or ballot/")
        modules.update(map(str, found))
    return sorted(modules)


def find_tests(names: list[str] | None, modules: list[str]) -> list[str]:
    if names:
        paths = [os.path.relpath(name) for name in names]
        for path in paths:
            if not Path(path).is_relative_to("tests") or not Path(path).exists():
                sys.exit(f"--tests: {path} is not a file or a folder in tests/")
        return paths

    all_tests = {str(path) for path in Path("tests").rglob("test_*.py")}
    tests = set()
    for module in modules:
        found = mirror(module, all_tests)
        if not found:
            sys.exit(f'no folder of tests mirrors {module}: add ARGS="--tests PATH"')
        tests |= found
    return sorted(tests)


def prepare(folder: Path, modules: list[str], tests: list[str]) -> None:
    """Fills a folder for mutmut, which reads the modules there and runs the tests in `mutants/`."""
    shutil.copytree(".", folder / "mutants", symlinks=True, ignore=NOT_COPIED)
    for module in modules:
        try:
            source = expose_properties(Path(module).read_text("utf-8"))
        except SyntaxError as error:
            sys.exit(f"{module}, line {error.lineno}: {error.msg}")
        for name in left_out(source):
            print(f"left out because of its decorator: {name} in {module}", flush=True)
        (folder / module).parent.mkdir(parents=True, exist_ok=True)
        (folder / module).write_text(source, "utf-8")
        (folder / "mutants" / module).unlink()

    settings = {
        "source_paths": modules,
        "pytest_add_cli_args_test_selection": tests,
        "pytest_add_cli_args": PYTEST_OPTIONS,
        "timeout_constant": SPARE_SECONDS,
        "timeout_multiplier": SLOWDOWN_MAX,
        "track_dependencies": False,
        "use_git_change_detection": False,
        "use_setproctitle": False,
    }
    lines = [Path("pyproject.toml").read_text("utf-8"), "[tool.mutmut]"]
    lines += [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
    (folder / "pyproject.toml").write_text("\n".join(lines), "utf-8")


def run_trial(folder: Path, options: argparse.Namespace) -> int:
    """Runs the mutants under a keeper, which stops all their processes, even if we are killed."""
    # Processes that a test starts must import the copy, too.
    path = f"{folder / 'mutants'}:{os.environ.get('PYTHONPATH', '')}".rstrip(":")
    trial = [sys.executable, "-P", str(TRIAL), json.dumps(vars(options))]
    keeper = subprocess.Popen(
        [sys.executable, "-P", KEEPER, shlex.join(["env", f"PYTHONPATH={path}", *trial])],
        cwd=folder,
        stdin=subprocess.PIPE,
        start_new_session=True,
    )
    try:
        return keeper.wait()
    finally:
        keeper.stdin.close()
        keeper.wait()


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    modules = find_modules(options.modules)
    tests = find_tests(options.tests, modules)

    BUILD.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BUILD.resolve()) as folder:
        prepare(Path(folder), modules, tests)
        return run_trial(Path(folder), options)


if __name__ == "__main__":
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, lambda number, _: sys.exit(128 + number))  # removes the copy
    sys.exit(main(sys.argv[1:]))
