"""Three nodes of the previous release are upgraded one by one, while callers keep them busy."""

import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count

import pytest

import otp
from otp.testing import eventually
from tests.otp.durable import money
from tests.otp.durable.backup.test_random_backups import settled_sum
from tests.otp.durable.commands import durable, on
from tests.otp.durable.nodes import WAIT_SECONDS
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of
from tests.support.ports import free_ports
from tests.system.help import key_file

NAMES = "abc"
wait_for = partial(eventually, within=WAIT_SECONDS, ignoring=(otp.OtpError,))


@pytest.fixture
def start(tmp_path):
    """Starts a node with the `otp` in a folder."""
    peers = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
    network = {"peers": peers, "authkey_file": str(key_file(tmp_path))}
    (project := tmp_path / "project").mkdir()
    shutil.copy(money.__file__, project)

    def start(name, code):
        def child(id):
            options = {"dir": f"{name}/{id}", "shards": 3, "copies": 3, "records_file": id}
            return {"id": id, "start": "money:Purse", "durable": options}

        options = {"name": name, "listen": peers[name], "run_dir": f"{runs}/{name}", **network}
        tree = {"id": "bank", "node": options, "children": [*map(child, money.CHILDREN)]}
        (project / f"{name}.yaml").write_text(json.dumps(tree))
        environ = os.environ | {"PYTHONPATH": str(code), "OTP_RUNS_DIR": runs}
        command = [sys.executable, "-m", "otp", "run", "-d", f"{name}.yaml"]
        subprocess.run(command, cwd=project, env=environ, check=True, timeout=WAIT_SECONDS)
        node = cleanup.enter_context(otp.connect(run_dir=options["run_dir"]))
        cleanup.callback(on, node, "stop")
        return node

    with tempfile.TemporaryDirectory() as runs, ExitStack() as cleanup:
        yield start


@pytest.mark.long
def test_no_change_is_lost_or_doubled(start, tmp_path, threads):
    older = code_of(PREVIOUS_RELEASE, tmp_path)
    nodes = {name: start(name, older) for name in NAMES}
    counted = dict.fromkeys(NAMES, 0)
    done = threading.Event()

    def add(name, number):
        return nodes[name].ref(money.Purse, "accounts", key=name, request_id=str(number)).add()

    def work(name):
        draw = random.Random(name)
        for number in count(1):
            assert wait_for(partial(add, name, number)) == number
            counted[name] = number
            with suppress(otp.OtpError, TypeError):
                money.transfer(nodes[name], draw)
            if done.is_set():
                return

    def await_progress():
        before = dict(counted)
        wait_for(lambda: all(counted[name] > before[name] + 20 for name in NAMES))
        wait_for(lambda: nodes["a"].status().ok)

    callers = [threads.submit(work, name) for name in NAMES]
    try:
        await_progress()
        for name in NAMES:
            assert on(nodes[name], "stop").returncode == 0
            nodes[name] = start(name, ROOT)
            await_progress()
    finally:
        done.set()
        for caller in callers:
            caller.result()
    assert settled_sum(nodes["a"]) == sum(counted.values())
    durable(nodes["a"], "--backup", tmp_path / "b")
