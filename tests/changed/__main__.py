"""Runs the tests that enter a changed function, in whichever process.

coverage.py misses what a killed worker has run, and pytest-testmon sees no worker. So each function
of the product sets one byte in a memory map, which a test shares with all its processes.
"""

import argparse
import fcntl
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.changed import hook, recorder, sources
from tests.changed.recorder import FOLDER, RUN, load, save
from tests.changed.selection import affected, mirror

OUTSIDE_CI = r"mark\.(very_long|sampled)"
KINDS = {"quick": ("not long", "quick"), "long": ("long and not very_long", "medium")}
READ_THE_SOURCE = (
    r"test_(pinned_\w+|tidy|promises|references|module_lists|marks|public|docstrings)\."
)
KNOWN = r".*\.md|(otp|ballot|tests)/(?!compat/).*\.py"
STARTUP = Path(sysconfig.get_path("purelib"), "test_changed.pth")
GOOD, INCOMPLETE = (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), 3


def git(*arguments: str) -> list[str]:
    done = subprocess.run(["git", *arguments], check=False, capture_output=True)
    return done.stdout.decode(errors="surrogateescape").split("\0")


def main(jobs: int, record: bool) -> int:
    new = git("ls-files", "-z", "--others", "--exclude-standard")
    files = {at: Path(at).read_bytes() for at in git("ls-files", "-z") + new if Path(at).is_file()}
    texts = {at: data.decode(errors="replace") for at, data in files.items() if at.endswith(".py")}
    tests = {at for at in texts if re.fullmatch(r"tests/(?!compat/)(.*/)?test_\w+\.py", at)}
    if not tests:
        sys.exit("git lists no tests here: use a clone of the repository, or run `make test`")
    numbers, modules = load("code")
    snapshot = sources.compile_all(files, numbers, modules, RUN)
    save("code", numbers, modules)
    parts = {path: modules[path][1] for path in files if path in modules}

    uncommitted = {*new, *git("diff", "-z", "--name-only", "--no-renames", "HEAD")} - {""}
    changed = {(path, "") for path in uncommitted}
    for path in uncommitted & set(parts):
        old = sources.split(path, git("show", f"HEAD:{path}")[0].encode(), {})[0]
        changed |= {(path, name) for name, part in parts[path].items() if old.get(name) != part}
    (snapshots, results), now = load("record"), sources.digest(snapshot)
    results = {test: result for test, result in results.items() if test[0] in tests}
    for before in {passed_on for passed_on, _ in results.values()} - {None}:
        changed |= (keys := {key for key, _ in snapshots[before].items() ^ snapshot.items()})
        found = affected(keys, parts, texts, tests)
        mask = sum(1 << numbers[function] for function in found & set(numbers))
        for (test, kind), (passed_on, entered) in results.items():
            reads = kind == "quick" and re.search(READ_THE_SOURCE, test)
            if passed_on == before and not (entered & mask or (test, "") in found or reads):
                results[test, kind] = now, entered
    snapshots = {on: snapshots.get(on, snapshot) for on, _ in results.values() if on}
    save("record", snapshots | {now: snapshot}, results)

    paths = {path for path, _ in changed}
    near = {"quick": set().union(*(mirror(path, tests) for path in paths)), "long": paths & tests}
    recorder.new_map(len(numbers))
    for kind, (marks, profile) in KINDS.items():
        due = {test for (test, of), (on, _) in results.items() if of == kind and on != now}
        due = sorted(due | (tests if record else near[kind]) - {t for t, k in results if k == kind})
        print(f"== {kind} tests: {len(due)} of {len(tests)} files", flush=True)
        options = [f"-n{max(jobs, 1)}", "--dist=loadgroup", f"--hypothesis-profile={profile}", "-q"]
        options += ["-m", marks, "-p", recorder.__name__, f"--maxfail={0 if record else 1}", *due]
        code = pytest.main(options, [recorder.Saver(now, kind, due)]) if due else 0
        if code not in GOOD and not (record and code == pytest.ExitCode.TESTS_FAILED):
            break

    results = load("record")[1]
    failed = " ".join(sorted({test for (test, _), (on, _) in results.items() if on is None}))
    if failed or code not in GOOD:
        print(f"== failed: {failed}" if failed else "== stopped: run it again to continue")
        return 1
    gaps = [
        f"no recorded test enters {name} in {path}"
        for path, name in sorted(changed & set(snapshot) & set(numbers))
        if not any(entered >> numbers[path, name] & 1 for _, entered in results.values())
    ]
    for path in sorted(paths):
        if not re.fullmatch(KNOWN, path) or re.search(OUTSIDE_CI, texts.get(path, "")):
            gaps.append(f"other tests may depend on {path}")
    if unknown := sum(any((test, kind) not in results for kind in KINDS) for test in tests):
        gaps.append(f"{unknown} of the test files have no record: add ARGS=--record to run them")
    print("== no test has failed, but" if gaps else "== passed", *gaps, sep="\n  ")
    return INCOMPLETE if gaps else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="make test-changed")
    parser.add_argument("--jobs", type=int, default=2, help="how many tests run at a time")
    parser.add_argument("--record", action="store_true", help="also run all unrecorded tests")
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("another `make test-changed` is running here: wait for it, or stop it")
        shutil.rmtree(RUN, ignore_errors=True)
        script = f"{Path(hook.__file__).read_text()}\ninstall{str(RUN), str(Path.cwd())!a}"
        STARTUP.write_text(f"import sys; exec({script!a}, {{}})\n")
        try:
            sys.exit(main(**vars(parser.parse_args())))
        except SyntaxError as error:
            sys.exit(f"{error.filename}:{error.lineno}: {error.msg}")
        finally:
            STARTUP.unlink()
