"""Celery beat, as in docs/otp/several-machines.md, moves away from a killed node and returns."""

from __future__ import annotations

import ast
import os
import re
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml

from otp.testing import eventually
from tests.system.singletons.nodes import three_nodes

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("redbeat"), reason="needs RedBeat: run `make test-libraries`"),
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server"),
]

PAGE = Path(__file__).parents[2] / "docs/otp/several-machines.md"
SECTION = PAGE.read_text("utf-8").partition("\n## Run Celery beat\n")[2].partition("\n## ")[0]
SECONDS_MAX = 120
"""Less than the 25 minutes for which RedBeat's own lock would outlive a killed beat."""
TASKS = """
import datetime, os, pathlib
import celery, celery.signals

class App(celery.Celery):
    def now(self):
        return super().now() + datetime.timedelta(days=pathlib.Path("../tomorrow").exists())

app = App(broker={url!r})
app.conf.redbeat_redis_url = {url!r}
app.conf.redbeat_lock_key = {lock_key!r}
app.conf.beat_schedule = {{
    "invoices": {{"task": "invoices", "schedule": 86400}},
    "tick": {{"task": "tick", "schedule": 0.5}},
}}

@celery.signals.after_task_publish.connect
def record(sender, **_):
    with open("../sent", "a") as file:
        file.write(f"{{sender}} {{os.environ['NAME']}}\\n")
"""


@pytest.mark.parametrize("as_shown", [True, False], ids=["RedBeat", "default scheduler"])
def test_a_beat_that_returns_to_its_node_sends_no_task_again(
    otp_disk_path, redis_url, monkeypatch, as_shown
):
    """The default scheduler does send it again, which shows that the test can fail."""
    (tree,) = re.findall(r"^```yaml\n(.*?)^```$", SECTION, re.M | re.S)
    (beat,) = yaml.safe_load(tree)["children"]
    if not as_shown:
        del beat["command"][beat["command"].index("--scheduler") :]
    (lock_key,) = re.findall(r"^\| `redbeat_lock_key` \| `(.+?)`", SECTION, re.M)
    tasks = TASKS.format(url=redis_url, lock_key=ast.literal_eval(lock_key))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    sent = otp_disk_path / "sent"
    sent.touch()

    def wait_for(line, times=1):
        eventually(lambda: sent.read_text().count(line) >= times, within=SECONDS_MAX, what=line)

    with three_nodes(otp_disk_path, beat, lease=30, start="") as nodes:
        for name in "ab":
            (otp_disk_path / name / "tasks.py").write_text(tasks)
        nodes.start("a")
        wait_for("tick a")
        nodes.start("b")
        if as_shown:
            nodes.kill("a")
        else:
            nodes.stop("a")  # with `dbm.ndbm`, a killed scheduler has saved nothing
        wait_for("tick b")
        (otp_disk_path / "tomorrow").touch()
        wait_for("invoices b")

        ticks = sent.read_text().count("tick a")
        nodes.start("a")
        nodes.kill("b")
        wait_for("tick a", ticks + 3)
    senders = re.findall(r"invoices (\w)", sent.read_text())
    assert senders == (["b"] if as_shown else ["b", "a"])
