"""Requests that fail, and the longest gap between answers, while a supervisor renews itself.

`otp upgrade` is compared with a stop and a start of `otp`, and of supervisord if it is installed.
Four clients send requests to gunicorn, and four more call an actor.
"""

from __future__ import annotations

import contextlib
import shlex
import shutil
import subprocess
import tempfile
from importlib.util import find_spec
from pathlib import Path
from time import sleep
from typing import Final

import msgspec

import otp
from benchmarks.deploys import COMMAND_S_MAX, SUPERVISORD, during, gunicorn, run_command
from benchmarks.report import Results, Row, at_most, not_installed, repeats, run
from benchmarks.support import caller
from benchmarks.support.programs import PEERS, PYTHON, installed
from benchmarks.support.web_clients import ANSWER_S_MAX, Outcome, Requests, with_clients
from tests.support.ports import ports_in_a_row

CHANGES, CHANGES_QUICK = 10, 2
CALL_PAUSE_S: Final = 0.01  # as long as a request to gunicorn takes
OTP: Final = (*PYTHON, "otp")
TITLES: Final = {
    "upgrade": "`otp upgrade`",
    "restart": "stop and start `otp`",
    "supervisord": "stop and start supervisord",
}


class ActorClient:
    """Calls the actor over a connection of its own, which reconnects by itself."""

    def __init__(self, run_dir: str) -> None:
        self._node = otp.connect(run_dir=run_dir)
        self._actor = self._node.ref(caller.Plain, "actor", timeout=ANSWER_S_MAX)

    def get(self) -> Outcome:
        """Makes one call."""
        try:
            self._actor.echo(1)
        except otp.OtpError:
            return "failed"
        sleep(CALL_PAUSE_S)
        return "answered"

    def close(self) -> None:
        self._node.close()


def write_project(folder: Path, port: int, run_dir: str) -> None:
    """Writes a tree of gunicorn and the actor."""
    # With the actor's own file, any edit in the repository would make `otp upgrade` refuse.
    shutil.copy(caller.__file__, folder / "app.py")
    actor = {"id": "actor", "start": "app:Plain"}
    web = {
        "id": "web",
        "command": [*gunicorn(), "--bind", "fd://{socket}"],
        "socket": f"127.0.0.1:{port}",
        "ready": "notify",
    }
    tree = {"id": "shop", "node": {"run_dir": run_dir}, "children": [web, actor]}
    (folder / "supervisors.yaml").write_bytes(msgspec.yaml.encode(tree))


def with_otp(times: int, *, upgrades: bool) -> dict[str, Requests]:
    """Upgrades a node, or stops and starts it. Returns the requests to each child."""
    port = ports_in_a_row(1)
    found = {}
    with tempfile.TemporaryDirectory(prefix="bench") as name:
        folder, run_dir = Path(name), f"{name}/run"
        write_project(folder, port, run_dir)
        start = [*OTP, "run", "-d"]
        stop = [*OTP, "stop", "--run-dir", run_dir]
        upgrade = [*OTP, "upgrade", "--run-dir", run_dir]

        def change() -> None:
            for command in [upgrade] if upgrades else [stop, start]:
                run_command(command, cwd=folder)

        def changes() -> None:
            found["program"] = during(port, change, times, replaces=not upgrades)

        run_command(start, cwd=folder)
        try:
            found["actor"] = with_clients(lambda: ActorClient(run_dir), changes)
        finally:
            run_command(stop, cwd=folder)
    return found


def with_supervisord(times: int) -> dict[str, Requests]:
    """Stops and starts supervisord, which has no actors."""
    command, name, _ = PEERS["supervisord"]
    port = ports_in_a_row(1)
    with tempfile.TemporaryDirectory(prefix="bench") as folder, contextlib.ExitStack() as running:
        file = Path(folder, name)
        file.write_text(
            SUPERVISORD.format(folder=folder, port=port, command=shlex.join(gunicorn()))
        )

        def stop_and_start() -> None:
            running.close()
            process = subprocess.Popen([*command, str(file)], stdout=subprocess.DEVNULL)
            running.callback(process.wait, COMMAND_S_MAX)
            running.callback(process.terminate)

        stop_and_start()
        return {"program": during(port, stop_and_start, times)}


def rows(found: dict[str, dict[str, Requests]]) -> list[Row]:
    """Two rows for each kind of change and child. Only a program in an upgrade has a target."""
    result = []
    for change, children in found.items():
        for child, requests in children.items():
            title = f"{TITLES[change]}, {child}"
            lost = f"{title}: refused or failed, of {requests.sent:,}"
            if (change, child) == ("upgrade", "program"):
                result.append(at_most(lost, "requests", requests.lost, 0))
            else:
                result.append(Row(lost, "requests", requests.lost))
            result.append(Row(f"{title}: the longest gap", "ms", requests.gap_ms))
    return result


def measure(quick: bool) -> Results:
    """Each kind of change, several times in a row."""
    if find_spec("gunicorn") is None:
        not_installed("gunicorn")
        return {}, []

    times = repeats(CHANGES_QUICK) if quick else CHANGES
    found = {"upgrade": with_otp(times, upgrades=True), "restart": with_otp(times, upgrades=False)}
    if installed("supervisord"):
        found["supervisord"] = with_supervisord(times)
    else:
        not_installed("supervisord")
    return {"changes": times, "renewals": found}, rows(found)


if __name__ == "__main__":
    run("upgrades", __doc__, measure)
