"""What `alerts` costs an idle node: the CPU time of one check with its ping, and memory.

The node checks far more often than by default, so that a run is short. The CPU share is that of one
check a minute. It includes the idle time of the node, and so is an upper bound.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
from pathlib import Path
from typing import Final

import psutil

import otp
from benchmarks.report import Results, at_most, run
from benchmarks.support.cpu import seconds_with_children
from tests.otp.alerts.monitor import Monitor

PROGRAMS: Final = 10
CHECKS, CHECKS_QUICK = 100, 5
EVERY_S: Final = 0.1
WARM_UP_CHECKS: Final = 2
CORE_PERCENT_MAX: Final = 0.5
MEGABYTES_MAX: Final = 25


def measure(quick: bool) -> Results:
    """Counts the CPU time of all the node's processes between two pings."""
    checks = CHECKS_QUICK if quick else CHECKS
    children = [{"id": f"p{n}", "command": ["sleep", "100000"]} for n in range(PROGRAMS)]
    with tempfile.TemporaryDirectory() as folder, Monitor() as monitor:
        alerts = {"ping": monitor.url, "command": ["true"], "every": EVERY_S, "grace": "1h"}
        file = Path(folder, "supervisors.yaml")
        file.write_text(
            json.dumps({"id": "shop", "node": {"alerts": alerts}, "children": children})
        )
        environ = {**os.environ, "no_proxy": "127.0.0.1", "OTP_RUNS_DIR": f"{folder}/runs"}
        command = [sys.executable, "-m", "otp", "run"]
        with psutil.Popen(command, cwd=folder, env=environ, stdout=sys.stderr) as node:
            try:
                monitor.wait_for_pings()
                file.touch()  # the expensive case: from now on, each check loads the file
                monitor.wait_for_pings(WARM_UP_CHECKS)
                processes = [node, *node.children(recursive=True)]
                before = sum(map(seconds_with_children, processes))
                monitor.wait_for_pings(checks)
                seconds = (sum(map(seconds_with_children, processes)) - before) / checks
                (own,) = (one for one in processes if one.name() == "alerts")
                megabytes = own.memory_full_info().pss / 1e6
            finally:
                node.terminate()
    percent = 100 * seconds / float(otp.AlertOptions().every)
    rows = [
        at_most("alerts: CPU of an idle node, in one core", "%", percent, CORE_PERCENT_MAX),
        at_most("alerts: memory of their process (PSS)", "MB", megabytes, MEGABYTES_MAX),
    ]
    return {"check_cpu_ms": 1000 * seconds, "core_percent": percent, "pss_mb": megabytes}, rows


if __name__ == "__main__":
    run("alerts", __doc__, measure)
