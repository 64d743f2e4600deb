"""`make soak`: the random tests, with a new seed. A failure does not stop the later runs."""

import argparse
import secrets
import subprocess
import sys

from tests.release_check.runner import CANNOT_RUN

FAR_LINKS = "--round-trip 80 --jitter 20 --loss 1"

RUNS = {
    "properties": (
        "python -m pytest -n 2 --dist loadgroup -m hypothesis --hypothesis-profile thorough"
        " --hypothesis-seed {seed}"
    ),
    "votes": "python -m tests.ballot.oracle.random_votes --seed {seed} --votes 100000",
    "classes": "python -m tests.differential --seed {seed} --classes 2000",
    "scripts": "python -m tests.differential.scripts --seed {seed} --scripts 200",
    "top-levels": "python -m tests.differential.top_levels --seed {seed} --scripts 200",
    "logs": "python -m tests.differential.logs --seed {seed} --setups 500",
    "deploys": "python -m tests.system.releases.random_deploys --seed {seed} --steps 150",
    "going-back": "python -m tests.going_back --seed {seed} --seeds 2000",
    "commits": "python -m tests.system.releases.random_commits --seed {seed} --steps 500",
    "upgrade-kills": "python -m tests.otp.upgrade.random_kills --seed {seed} --kills 200",
    "upgrade-steps": "python -m tests.otp.upgrade.every_step --seed {seed}",
    "upgrade-exceptions": "python -m tests.otp.upgrade.planted_exceptions",
    "simulator": "make --no-print-directory simulate SEED={seed}",
    "fuzzer": "python -m tests.fuzz --seed {seed} --seconds 300",
    "readiness": "python -m tests.failures.readiness --seed {seed} --minutes 10",
    "shop": "python -m tests.shop --seed {seed} --minutes 5",
    "chaos": "python -m tests.chaos --seed {seed} --nodes 8 --minutes 5 " + FAR_LINKS,
    "durable-chaos": "python -m tests.chaos.durable --seed {seed} --minutes 5 " + FAR_LINKS,
}


def run(name: str, seed: int) -> int:
    command = RUNS[name].format(seed=seed)
    print(f"== {name}: {command}", flush=True)
    words = [sys.executable if word == "python" else word for word in command.split()]
    return subprocess.run(words, check=False).returncode


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument("runs", nargs="*", choices=RUNS, metavar="RUN", help=", ".join(RUNS))
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9))
    arguments = parser.parse_args()

    codes = {name: run(name, arguments.seed) for name in arguments.runs or RUNS}
    skipped = [name for name, code in codes.items() if code == CANNOT_RUN]
    failed = [name for name, code in codes.items() if code not in (0, CANNOT_RUN)]
    if skipped:
        print(f"skipped: {' '.join(skipped)} (root or a program is missing; see above)")
    if failed:
        print(f"failed; to repeat: make soak SEED={arguments.seed} ARGS='{' '.join(failed)}'")
        return 1
    return CANNOT_RUN if skipped else 0


if __name__ == "__main__":
    sys.exit(main())
