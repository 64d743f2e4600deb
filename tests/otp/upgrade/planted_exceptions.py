"""Plants an exception in each step of `otp upgrade`, one at a time.

    python -m tests.otp.upgrade.planted_exceptions [PATTERN]

A step is a function of the feature that an undisturbed upgrade enters. It fails in one of three
places: in the `old` version, in the `new` one, or `late`, which is the new version outside the
rehearsal. PATTERN selects plants by a regular expression, such as "late .*take_over".
"""

from __future__ import annotations

import argparse
import ast
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

import otp
from tests.otp.upgrade.rounds import Kill, Round, started_round
from tests.otp.upgrade.shops import Shop
from tests.support.versions import NEXT_VERSION

STEPS = {
    "cli/upgrade.py": "",
    "cli/upgrade_job.py": "",
    "client/control/upgrade.py": "",
    "cli/upgrade_rehearsal.py": "",
    "jobs/schedules.py": "pause|resume",
    "node/logger.py": "pipes|inherit",
    "node/node.py": "open|own_environ|prepare_exec",
    "node/resume.py": "",
    "supervisor/sockets.py": "descriptors|inherit",
    "supervisor/spawner.py": "set_aside|hold_zygote|inherit|stop_aside|_take_back|announce",
    "upgrade/handover.py": "",
    "upgrade/output.py": "",
    "upgrade/refusals.py": "",
    "upgrade/upgrader.py": "",
    "zygote/zygote.py": "_hold",
}
"""The functions in each file of otp. An empty pattern stands for all."""

# Only the rehearsal has a state folder of its own. The files exist once the old node has started.
PLANTER = """\
import os, sys

def enter(step):
    base = os.environ["TMPDIR"]
    if not os.path.exists(base + "/plant"):
        return
    places = [os.path.basename(sys.prefix)]
    if places == ["new"] and os.environ["XDG_STATE_HOME"] == base:
        places.append("late")
    elif places == ["new"]:
        places.append("rehearsed")
    plants = [f"{place} {step}" for place in places]
    with open(base + "/entered", "a") as file:
        file.write("\\n".join([*plants, ""]))
    with open(base + "/plant") as file:
        if file.read() in plants:
            raise RuntimeError("planted")
"""


def _with_planter(source: str, file: str, pattern: str) -> str:
    """Makes each step call the planter first."""
    tree = ast.parse(source)
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef):
            continue
        is_property = "property" in map(ast.unparse, function.decorator_list)
        if re.fullmatch(pattern or ".*", function.name) and not is_property:
            call = f"__import__('planter').enter('{file}:{function.name}')"
            function.body[:0] = ast.parse(call).body
    return ast.unparse(tree)


class Plants:
    """Two installations in which any step can be made to fail."""

    def __init__(self, base: Path) -> None:
        shop = Shop(base)
        self._old = shop.install("old", otp.__version__)
        self._new = shop.install("new", NEXT_VERSION)
        for site in base.glob("*/lib/*/site-packages"):
            (site / "planter.py").write_text(PLANTER)
            for file, pattern in STEPS.items():
                path = site / "otp" / file
                path.write_text(_with_planter(path.read_text("utf-8"), file, pattern), "utf-8")

        with self._upgraded("") as round_:
            assert not round_.faults(None), round_.said
            self._entered = set((round_.shop.base / "entered").read_text().splitlines())

    def all(self) -> list[str]:
        """A `new` plant that the rehearsal does not meet would only repeat the `late` one."""
        plants = (one for one in self._entered if not one.startswith("new "))
        return sorted(plant.replace("rehearsed ", "new ", 1) for plant in plants)

    @contextmanager
    def _upgraded(self, plant: str) -> Iterator[Round]:
        with started_round(self._old) as round_:
            (round_.shop.base / "plant").write_text(plant)
            round_.upgrade(python=self._new)
            (round_.shop.base / "plant").unlink()
            yield round_

    def outcome(self, plant: str) -> tuple[str, list[str]]:
        """Returns what has become of the node, and the faults."""
        assert plant in self._entered, f"an upgrade does not enter {plant}"
        with self._upgraded(plant) as round_:
            victim = self._victim(round_)
            faults = round_.damage(Kill(victim, "", 0) if victim else None)
            outcome = f"the {victim} exited" if victim else f"{self._version(round_)} runs"
            if victim and self._must_keep_programs(plant):
                faults.append("the programs have stopped")
            if not self._is_told(round_, outcome):
                faults.append(f"exit code {round_.code} is wrong: {round_.said.strip()}")
            return outcome, faults + round_.stop()

    def _must_keep_programs(self, plant: str) -> bool:
        """The rehearsal meets every `new` plant, and the command only watches the node."""
        return bool(re.match(r"new |\w+ (cli|client)/", plant))

    def _victim(self, round_: Round) -> str:
        if round_.has_reported_exit:
            return "node"
        return "zygote" if "the zygote exited" in round_.said else ""

    def _version(self, round_: Round) -> str:
        with suppress(psutil.Error):
            return {self._old: "old", self._new: "new"}[round_.node.cmdline()[0]]
        return "nothing"

    def _is_told(self, round_: Round, outcome: str) -> bool:
        if round_.code == 0:
            return outcome == "new runs"
        if "nothing was changed" in round_.said and "stopping" in round_.seen:
            return False
        if "has returned to" in round_.said and outcome != "old runs":
            return False
        if outcome == "new runs" and not re.search("stays on|Traceback", round_.said):
            return False
        return round_.code == 1


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("pattern", nargs="?", default="")
    pattern = parser.parse_args().pattern
    count = 0
    with tempfile.TemporaryDirectory(prefix="otp") as base:
        plants = Plants(Path(base))
        chosen = [plant for plant in plants.all() if re.search(pattern, plant)]
        for plant in chosen:
            outcome, faults = plants.outcome(plant)
            print(f"{plant}: {outcome}", *faults, sep="\n    FAULT: ", flush=True)
            count += len(faults)
    print(f"plants: {len(chosen)}; faults: {count}")
    sys.exit(count > 0 or not chosen)


if __name__ == "__main__":
    main()
