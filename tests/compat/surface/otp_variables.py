"""Runs each kind of child and command once, and collects the environment variables that it gets."""

import json
import os
import pwd
import re
import sys
from pathlib import Path
from unittest import mock

from otp.testing import eventually
from tests.compat.sandbox import sandbox
from tests.compat.surface import files
from tests.compat.surface.files import Surface
from tests.compat.surface.otp_runner import SECONDS_MAX, Runner
from tests.otp.programs import ROOT, run_otp, write

PAGE = ROOT / "docs/otp/environment.md"
SAVE = """\
import json, os, sys

def save(name):
    with open(f"{os.getpid()}.part", "w") as file:
        json.dump({**os.environ, "pid": str(os.getpid())}, file)
    os.replace(file.name, f"seen/{name}")

if __name__ == "__main__":
    name, *then = sys.argv[1:]
    if name == "alerts.command":
        name += f": {os.environ.get('OTP_ALERT')}"
    save(name)
    if then == ["notify"]:
        import socket
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as node:
            node.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"].replace("@", "\\0", 1))
    if then == ["stop"]:
        sys.exit(1)  # then the node sends its signal
    if then:
        os.execvp("sleep", ["sleep", "1000"])
"""
WORKER = """\
import otp
from save import save

class Worker(otp.Actor):
    def __init__(self, name: str) -> None:
        save(name)

class Room(otp.Actor):
    def __init__(self) -> None:
        save("key of a singleton")

    def enter(self) -> None:
        pass
"""
TREE = """\
id: root
node:
  name: compat
  on_give_up: [SAVE, on_give_up]
  alerts: {command: [SAVE, alerts.command], every: 1s, grace: 1ms}
children:
  - {id: worker, start: "worker:Worker", args: {name: worker}, env: {FROM_ENV: child}}
  - {id: workers, start: "worker:Worker", args: {name: "replica of a worker"}, replicas: 1}
  - {id: leader, start: "worker:Worker", args: {name: "singleton worker"}, singleton: true}
  - {id: rooms, start: "worker:Room", per_key: {idle: 1d}, singleton: true}
  - id: program
    command: [SAVE, program, stay]
    env: {FROM_ENV: child}
    env_file: program.env
    ready: {exec: [SAVE, ready.exec], timeout: 90s}
    liveness: {exec: [SAVE, liveness.exec], interval: 1s, timeout: 90s}
    stop_command: [SAVE, stop_command, stop]
    shutdown: 90s
  - {id: many, command: [SAVE, "replica {replica} of a program", stay], replicas: 2}
  - {id: single, command: [SAVE, singleton program, stay], singleton: true}
  - id: server
    command: [SAVE, program with socket and notify, notify]
    socket: server.sock
    ready: {notify: true, timeout: 90s}
  - {id: other, command: [SAVE, program with user, stay], user: "UID"}
  - {id: job, command: [SAVE, job], schedule: "@yearly", env: {FROM_ENV: child}}
  - id: shop
    give_up: wait 1d
    max_restarts: 0
    children:
      - {id: web, command: [sleep, "1000"]}
"""
AT_THE_START = (
    *("worker", "replica of a worker", "singleton worker", "singleton program", "program"),
    *("ready.exec", "liveness.exec", "replica 0 of a program", "replica 1 of a program"),
    *("program with socket and notify", "program with user"),
)
OF_THE_NODE = dict.fromkeys(
    ("FROM_NODE", "FROM_ENV", "HOME", "USER", "LOGNAME", "LISTEN_FDNAMES", "LISTEN_PIDFDID"), "node"
)
"""The node starts with these variables, so that the record shows which of them it passes on."""
OWN = ("FROM_NODE", "FROM_ENV", "FROM_FILE")
NEVER_FOR_PROGRAMS = ("LISTEN_FDNAMES", "LISTEN_PIDFDID")
OF_THE_USER = {"HOME": "pw_dir", "USER": "pw_name", "LOGNAME": "pw_name"}
FREE_TEXTS = ("OTP_REASON", "OTP_SUBJECT")


def documented_variables() -> set[str]:
    """Returns the names in the tables of what children and commands receive."""
    page = PAGE.read_text(encoding="utf-8")
    tables = page.partition("## Variables that children")[2].partition("## Standard variables")[0]
    first_cells = re.findall(r"^\| (`.*?) \|", tables, re.MULTILINE)
    return set(re.findall(r"\w+", " ".join(first_cells)))


def variables() -> Surface:
    # Others are internal. A released variable counts even if it has left the docs.
    released = {name[1] for name in files.read("otp-variables")}
    watched = {*documented_variables(), *released, *OWN}

    with sandbox() as folder, mock.patch.dict(os.environ):
        for name in watched:
            os.environ.pop(name, None)
        os.environ.update(OF_THE_NODE)
        _run_everything(folder)
        seen = {file.name: json.loads(file.read_text()) for file in (folder / "seen").iterdir()}

    found: Surface = {}
    for receiver, environ in seen.items():
        for name in watched:
            if value := _describe(receiver, name, environ, seen["program"]["pid"]):
                found[receiver, name] = {"value": value}
    return found


def _run_everything(folder: Path) -> None:
    def wait_for(*receivers: str) -> None:
        for receiver in receivers:
            file = folder / "seen" / receiver
            eventually(file.exists, within=SECONDS_MAX, what=f"a run of {receiver}")

    otp = Runner(folder)
    save = [sys.executable, "-S", "save.py"]
    tree = TREE.replace("UID", str(os.geteuid())).replace("SAVE", json.dumps(save)[1:-1])
    write(folder, save_py=SAVE, worker_py=WORKER, tree_yaml=tree, program_env="FROM_FILE=child\n")
    (folder / "seen").mkdir()

    with otp.node("tree.yaml"):
        wait_for(*AT_THE_START)
        otp.ask("kill shop/web")
        otp.ask("start job")
        otp.ask("call via:rooms:a enter")
        otp.ask("test-alert")
        run_otp("exec", "program", "--", *save, "otp exec", cwd=folder, timeout=SECONDS_MAX)
        wait_for("on_give_up", "job", "key of a singleton", "otp exec")
        wait_for("alerts.command: test", "alerts.command: problem")

        otp.ask("restart shop")
        wait_for("alerts.command: recovery")


def _describe(receiver: str, name: str, environ: dict[str, str], program: str) -> str | None:
    """Returns a value without anything of this run or machine, or None if nothing is promised."""
    value = environ.get(name)
    if name in NEVER_FOR_PROGRAMS:
        return (value or "<not set>") if "program" in receiver else None
    if name in OF_THE_USER and receiver == "program with user":
        return "<of the user>" if value == _of_the_user(name, value) else value
    if not value or (value == "node" and name != "FROM_NODE"):  # one inherited variable is enough
        return None
    if name == "OTP_NODE_DIR" and receiver.startswith(("alerts", "on_give_up")):
        return None  # only children are promised it

    if name in FREE_TEXTS:
        return "<text>"
    if value == environ["pid"] and name.endswith("_PID"):
        return "<its own pid>"
    if value == program and name.endswith("_PID"):
        return "<the program's pid>"
    if value.startswith(("/", "@")):
        return "<path>"
    return value


def _of_the_user(name: str, value: str | None) -> str | None:
    try:
        return getattr(pwd.getpwuid(os.geteuid()), OF_THE_USER[name])
    except KeyError:  # a container can run as a user without a name, for whom any value is right
        return value
