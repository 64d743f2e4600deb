"""Runs random scripts to compare `run_script=True` with "spawn", and `fork=True` with "fork".

    python -m tests.differential.top_levels --seed 7 --scripts 1000

Each script has setup at its top level, and changes some of it below its guard. No difference is
intended. If one is found, this prints the smallest script that still has a difference.
"""

import argparse
import os
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import product, zip_longest
from pathlib import Path
from textwrap import indent
from typing import NamedTuple

from tests.differential.top_level_parts import LIBRARY, PARTS, Part

SCRIPT_SECONDS_MAX = 120
SHRUNK_MAX = 3
"""Shrinking runs a script dozens of times. Later differences are printed without their script."""
OPTIONS = {"spawn": "run_script=True", "fork": "fork=True"}
"""Our option for each start method."""
OURS = "from otp import Executor\nnew_pool = partial(Executor, 1, {option})"
STANDARD = """
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
new_pool = partial(ProcessPoolExecutor, 1, get_context("{method}"))
"""

HEAD = '''"""A job."""
import os, sys
from pools import new_pool
from {package} import registry, taxes
STATE = None
def note(*values): print(sys._getframe(1).f_lineno, *map(repr, values))
def same(value): return value
def prepare(probe):
    global STATE
    STATE = probe()
def state(): return STATE
'''
CALLS = [
    "note(pool.submit({probe}).result())",
    "note(pool.submit({probe}).result())",
    "note(*pool.map({probe}, [1, 2]))",
    "note(*pool.map({probe}, [1, 2, 3], chunksize=2))",
    "note(pool.submit(taxes.call, {probe}).result())",
]
COMMANDS = [["job.py"], ["job.py"], ["./kit/../job.py"], ["-m", "job"], ["-m", "kit.job"]]


class Step(NamedTuple):
    """A line below the guard, and the number of the part that it needs."""

    part: int
    line: str


class Pool(NamedTuple):
    before: list[Step]
    options: list[Step]
    steps: list[Step]


class Script(NamedTuple):
    command: list[str]
    parts: dict[int, Part]
    pools: list[Pool]
    method: str = "spawn"

    def source(self) -> str:
        lines = [HEAD.format(package="." if "kit.job" in self.command else "kit")]
        for number, part in self.parts.items():
            lines += [part.top, f"def probe_{number}(_=None): return {part.probe}"]

        main = []
        for pool in self.pools:
            main += self._lines(pool.before)
            main.append(f"with new_pool({', '.join(self._lines(pool.options))}) as pool:")
            calls = [*self._lines(pool.steps), "note(pool.submit(state).result())"]
            main.append(indent("\n".join(calls), "    "))
        return "\n".join(
            [*lines, 'if __name__ == "__main__":', indent("\n".join(main), "    "), ""]
        )

    def _lines(self, steps: list[Step]) -> list[str]:
        return [line for part, line in steps if line and part in self.parts]

    def smaller(self) -> Iterator[Script]:
        """Yields this script without one of its parts, pools, options or lines."""
        for number in self.parts:
            yield self._replace(parts={n: part for n, part in self.parts.items() if n != number})
        for place, pool in enumerate(self.pools):
            earlier, later = self.pools[:place], self.pools[place + 1 :]
            if earlier or later:
                yield self._replace(pools=earlier + later)
            for field, steps in pool._asdict().items():
                for n in range(len(steps)):
                    if self._lines([steps[n]]):
                        shorter = pool._replace(**{field: steps[:n] + steps[n + 1 :]})
                        yield self._replace(pools=[*earlier, shorter, *later])


def draw(seed: int, method: str) -> Script:
    chance = random.Random(seed)
    # "spawn" then starts a process for each call, so such a script is short. "fork" refuses it.
    has_fresh_workers = chance.random() < 0.1 and method == "spawn"
    usable = [part for part in PARTS if part.can_fork or method == "spawn"]
    chosen = chance.sample(usable, 2 if has_fresh_workers else chance.randrange(4, 12))
    parts = {number: _filled(part, number, chance) for number, part in enumerate(chosen)}

    pools = []
    for _ in range(chance.choice([1, 1, 1, 1, 1, 2])):
        before = [Step(n, part.before) for n, part in parts.items() if chance.random() < 0.8]
        options = []
        if chance.random() < 0.3:
            number = chance.choice([*parts])
            options.append(Step(number, f"initializer=prepare, initargs=(probe_{number},)"))
        if has_fresh_workers:  # with a greater number, the standard pool can hang
            options.append(Step(0, "max_tasks_per_child=1"))

        steps = []
        for number, part in parts.items():
            calls = chance.choices(CALLS, k=1 if has_fresh_workers else 2)
            steps += [Step(number, call.format(probe=f"probe_{number}")) for call in calls]
            steps += [Step(number, part.during), Step(number, part.calls)]
        chance.shuffle(steps)
        pools.append(Pool(before, options, steps))
    return Script(chance.choice(COMMANDS), parts, pools, method)


def _filled(part: Part, number: int, chance: random.Random) -> Part:
    def fill(code: str) -> str:
        code = re.sub(r"\b([A-Za-z]+_)\b", rf"\g<1>{number}", code)
        return re.sub(r"(?<![A-Z])K\b", lambda _: str(chance.randrange(1, 1000)), code)

    return Part(*map(fill, part[:-1]), part.can_fork)


def output_of(script: Script, pools: str, folder: Path) -> tuple[list[str], str]:
    """Runs a script with this source of `new_pool`. Returns its results, and why it has failed."""
    (folder / "pools.py").write_text(f"from functools import partial\n{pools}", encoding="utf-8")
    command = [sys.executable, "-B", *script.command, "--n=3"]
    environment = os.environ | {"ROOT": str(folder), "PYTHONUNBUFFERED": "1"}
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=SCRIPT_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return [], "it hangs"
    failure = f"exit code {done.returncode}\n{done.stderr}" if done.returncode else ""
    return done.stdout.splitlines(), failure


def differences(script: Script) -> tuple[list[str], int]:
    """Returns the differences, and the number of compared results."""
    source = script.source()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "kit").mkdir()
        for file, content in (LIBRARY | {"job.py": source, "../job.py": source}).items():
            (folder / "kit" / file).write_text(content, encoding="utf-8")
        standard, failure = output_of(script, STANDARD.format(method=script.method), folder)
        if failure:
            return [f'the script fails with "{script.method}": {failure}'], 0
        ours, failure = output_of(script, OURS.format(option=OPTIONS[script.method]), folder)

    if failure:
        return [f"the script fails with otp: {failure}"], 0
    found = [
        f"line {got}, not {right}" for got, right in zip_longest(ours, standard) if got != right
    ]
    return found, len(standard)


def shrink(script: Script, found: list[str]) -> tuple[Script, list[str]]:
    """Returns a script that has a difference, but has none without any one of its pieces."""
    while True:
        for smaller in script.smaller():
            still_found, _ = differences(smaller)
            if still_found:
                script, found = smaller, still_found
                break
        else:
            return script, found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=0, help="that of the first script")
    parser.add_argument("--scripts", type=int, default=100)
    parser.add_argument("--method", choices=OPTIONS, help="compare only this (default: both)")
    options = parser.parse_args()
    methods = [options.method] if options.method else [*OPTIONS]

    failed = compared = 0
    for seed, method in product(range(options.seed, options.seed + options.scripts), methods):
        script = draw(seed, method)
        found, count = differences(script)
        compared += count
        if not found:
            continue

        failed += 1
        if failed <= SHRUNK_MAX:
            script, found = shrink(script, found)
            found.insert(0, script.source())
        title = f"seed {seed}, {method}, python {' '.join(script.command)}:"
        print(title, *found, sep="\n", flush=True)
    total = options.scripts * len(methods)
    print(f"{failed} of {total} scripts differ; {compared} results were compared")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
