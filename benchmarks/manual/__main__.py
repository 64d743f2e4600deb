"""Measures and writes all tables of the benchmark pages, and the pictures of recovery times.

Each step saves a line of JSON. If a figure is missing, no page changes. benchmarks/README.md lists
what to install.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import msgspec
import psutil

from benchmarks.__main__ import BENCHMARK_S_MAX, BENCHMARK_S_MAX_QUICK, saved_lines
from benchmarks.manual import pages, picture
from benchmarks.manual.steps import SEPARATE, STEPS, Run
from benchmarks.manual.tables import separate_tables, tables
from benchmarks.report import last_lines

LOAD_S: Final = 0.5


def processor() -> str:
    """The model of the CPU, or its architecture if the kernel names no model."""
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    return model[1] if model else platform.machine()


def measure(step: str, *, quick: bool, peers_python: Path) -> bytes:
    """Runs a step and returns its JSON line. A failure also has one, to replace older results."""
    benchmark, _, part = step.partition(":")
    python = str(peers_python.absolute()) if benchmark == "peers" else sys.executable
    command = [python, "-m", f"benchmarks.{benchmark}", "--json"]
    if part:
        command += ["--part", part]
    if STEPS[step] == "quick" or (quick and STEPS[step] == "either"):
        command.append("--quick")
    conditions = {
        "step": step,
        "mode": "quick" if quick else "full",
        "processor": processor(),
        "busy_percent": psutil.cpu_percent(LOAD_S),
    }
    environ = os.environ | {"PATH": f"{Path(python).parent}{os.pathsep}{os.environ['PATH']}"}
    timeout = BENCHMARK_S_MAX_QUICK if quick else BENCHMARK_S_MAX
    start = time.monotonic()
    try:
        line = subprocess.check_output(command, cwd=pages.ROOT, env=environ, timeout=timeout)
        output = msgspec.json.decode(line)
    except (OSError, subprocess.SubprocessError, msgspec.DecodeError) as error:
        print(f"{step} has failed: {error}", file=sys.stderr)
        return msgspec.json.encode(conditions | {"missing": [step]})
    remarks = last_lines(output["missing"], output["notes"])
    print(f"{step} took {time.monotonic() - start:.0f} s.", *remarks, file=sys.stderr)
    return msgspec.json.encode(conditions | output)


def main() -> None:
    """Measures, saves and writes."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.manual", description=__doc__)
    parser.add_argument("file", type=Path, help="the file for the JSON lines")
    parser.add_argument("--quick", action="store_true", help="fewer rounds and smaller sizes")
    parser.add_argument(
        "--peers-python",
        type=Path,
        default=pages.ROOT / ".venv-peers/bin/python",
        metavar="PATH",
        help="a Python that has the peers (default: that of .venv-peers)",
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--saved", action="store_true", help="measure nothing, and use the file")
    choice.add_argument(
        "--only",
        nargs="+",
        choices=STEPS,
        metavar="STEP",
        help=f"measure these, and take the others from the file: {', '.join(STEPS)}",
    )
    parser.add_argument(
        "--alone",
        nargs="+",
        choices=SEPARATE,
        metavar="STEP",
        help=f"renew only the tables of these, and keep all others: {', '.join(SEPARATE)}",
    )
    options = parser.parse_args()
    steps = options.only or options.alone or STEPS
    needs_peers = not options.saved and any(step.startswith("peers") for step in steps)
    if needs_peers and not options.peers_python.exists():
        sys.exit(f"{options.peers_python} does not exist; benchmarks/README.md shows the setup")
    try:
        if not options.saved:
            with options.file.open("ab" if options.only or options.alone else "wb") as file:
                for step in steps:
                    line = measure(step, quick=options.quick, peers_python=options.peers_python)
                    file.write(line + b"\n")
                    file.flush()
        lines = saved_lines(options.file)
        if options.alone:
            kept = {name: text.strip() for name, text in pages.read().items()}
            pages.write(kept | separate_tables(Run(lines, options.alone)))
        else:
            pages.write(tables(Run(lines)))
        pages.PICTURE.write_text(picture.draw_recovery(pages.recovery_times()), encoding="utf-8")
        pages.SIZES_PICTURE.write_text(picture.draw_sizes(pages.times_by_size()), encoding="utf-8")
    except (OSError, ValueError, msgspec.DecodeError) as error:
        sys.exit(f"cannot write the pages: {error}")
    print(*pages.PAGES, pages.PICTURE, pages.SIZES_PICTURE, sep="\n")


if __name__ == "__main__":
    main()
