"""A node that is deployed again and again stops growing. OTP_DEPLOYS sets how often."""

from __future__ import annotations

import os
from pathlib import Path

import psutil
import pytest

from otp.core.node_files.run_marker import LOGS
from otp.testing import eventually
from tests.support.ports import free_ports
from tests.system.help import PATIENCE_SECONDS, family
from tests.system.releases import busy_shop

DEPLOYS = int(os.environ.get("OTP_DEPLOYS", "16"))
WARM_UP = DEPLOYS * 5 // 8
"""Fills the history of 5 releases and, with 200 deploys, the node's list of 100 ended updates."""
MEMORY_SLACK = (256 if WARM_UP > 100 else 1024) * 1024
SLACK = {"memory": MEMORY_SLACK, "descriptors": 3, "processes": 2, "files": 2, "bytes": 4096}
"""Spares come and go. One descriptor, process or file for each deploy is more than this."""


def usage(project, lasting):
    run_dir = Path(project.run_dir)
    files = [file for file in run_dir.rglob("*") if not file.is_relative_to(run_dir / LOGS)]
    memories = [process.memory_info() for process in lasting]
    return {
        "memory": sum(memory.rss - memory.shared for memory in memories),
        "descriptors": sum(process.num_fds() for process in lasting),
        "processes": len(family(lasting[0].pid)),
        "files": len([*run_dir.rglob("*")]),
        "bytes": sum(file.stat().st_size for file in files if file.is_file()),  # logs rotate
    }


@pytest.mark.long
@pytest.mark.very_long
def test_memory_descriptors_and_the_run_directory_stop_growing(project, otp_disk_path):
    def deploy(versions):
        for version in versions:
            fault = "pool" if version % 4 == 3 else ""
            info = project.deploy(busy_shop.write(project, version, fault))
            assert info.state == ("failed" if fault else "done"), info.problem
            assert project.actor("rooms", "a").next()[0] == version - bool(fault)

    def has_not_grown():
        now = usage(project, lasting)
        assert all(now[name] <= warm[name] + SLACK[name] for name in SLACK), (warm, now)
        return now

    project.folder = otp_disk_path
    busy_shop.write(project, 0)
    node = busy_shop.start(project, free_ports(1)[0])
    first = {row.pid for row in node.processes() if row.pid}
    deploy(range(1, WARM_UP + 1))
    lasting = [psutil.Process(row.pid) for row in node.processes() if row.pid in first]
    warm = eventually(lambda: usage(project, lasting), ignoring=(OSError,))
    deploy(range(WARM_UP + 1, DEPLOYS + 1))
    last = eventually(has_not_grown, within=PATIENCE_SECONDS, ignoring=(AssertionError, OSError))
    print(f"after {WARM_UP} deploys: {warm}\nafter {DEPLOYS}: {last}")
