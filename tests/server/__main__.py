"""Builds a Debian server, boots it, and follows the guides. Exits with 77 where it cannot run."""

from __future__ import annotations

import argparse
import fcntl
import os
import shutil
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.server import image
from tests.server.guest import Guest, has_kvm
from tests.server.steps import STEPS

CANNOT_RUN = 77
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ballot-otp", "server")
FOLDER = CACHE / "guest"
VERSIONS = (
    "echo Debian $(</etc/debian_version), Linux $(uname -r), "
    "$(systemctl --version | sed -n 1p), $(python3 --version)"
)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.server", description=__doc__)
    about = f"run only these; later ones need the services of earlier ones: {', '.join(STEPS)}"
    parser.add_argument("steps", nargs="*", metavar="STEP", help=about)
    parser.add_argument("--keep", action="store_true", help="leave the guest running")
    parser.add_argument("--reuse", action="store_true", help="continue on the last run's guest")
    parser.add_argument("--stop", action="store_true", help="only stop a guest that was kept")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.steps if name not in STEPS]:
        parser.error(f"there is no step {unknown[0]}; choose from {', '.join(STEPS)}")
    if arguments.reuse and not (FOLDER / "volume.img").exists():
        parser.error("there is no guest yet: leave out --reuse")
    try:
        image.check_host()
        CACHE.mkdir(parents=True, exist_ok=True, mode=0o700)
        with (CACHE / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise image.CannotRun(f"another run is using {CACHE}: wait for it") from None
            return _run(arguments)
    except image.CannotRun as error:
        print(f"skipped: {error}", file=sys.stderr)
        return CANNOT_RUN


def _run(arguments: argparse.Namespace) -> int:
    began = time.monotonic()
    guest = Guest(FOLDER, keep=arguments.keep)
    if arguments.stop:
        guest.cut_power()
        return 0
    print(f"using {'KVM' if has_kvm() else 'emulation'}; the logs are in {FOLDER}", flush=True)
    if not arguments.reuse:
        guest.cut_power()
        shutil.rmtree(FOLDER, ignore_errors=True)
        FOLDER.mkdir()
        with _timed("build"):
            image.build(FOLDER, cache=CACHE)
    try:
        if guest.process() is None:
            with _timed("boot"):
                guest.boot()
        versions = guest.root.run(VERSIONS)
        for name in arguments.steps or STEPS:
            with _timed(name):
                STEPS[name](guest)
    except Exception:
        traceback.print_exc()
        with suppress(AssertionError, subprocess.TimeoutExpired):  # the guest may be down
            guest.root.run("journalctl --boot --lines 200")
        print(f"failed: the commands and the journal are in {FOLDER}/transcript.log")
        return 1
    finally:
        if arguments.keep:
            print(f"to log in: ssh -F {FOLDER}/ssh_config admin@server; to stop the guest: --stop")
        else:
            guest.cut_power()
    print(f"{', '.join(arguments.steps) or 'all steps'} passed on {versions}")
    if not arguments.keep and not arguments.reuse:  # otherwise QEMU's CPU time is not counted
        print(f"{time.monotonic() - began:.0f} s, with {sum(os.times()[:4]):.0f} s of CPU time")
    return 0


@contextmanager
def _timed(name: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{name:<24}", end="", flush=True)
    yield
    print(f"ok {time.monotonic() - began:4.0f} s", flush=True)


if __name__ == "__main__":
    sys.exit(main())
