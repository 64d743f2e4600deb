"""Three machines with TLS and etcd, set up with the commands and files of the guide.

Paths and the lease are changed, and singletons are added. `apt` and `systemctl` do nothing, since
each machine runs its own services.
"""

import os
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil
import yaml

import otp
from otp.core.system.disks import TEST_FOLDER_VARIABLE
from otp.testing import eventually
from tests.chaos.durable import bank
from tests.chaos.links import Links, etcd_timers
from tests.chaos.machines import DISKS, Machine
from tests.system.singletons import witness
from tests.system.singletons.nodes import KEYS, PROGRAM

HERE = Path(__file__).parent
ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/otp/several-machines.md").read_text("utf-8")
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate("abcd", 1)}
INIT_SECONDS_MAX = 120
HEAL_SECONDS_MAX = 120
ETCD_HEARTBEAT_MS = 100
"""The default of etcd."""
WITNESS_DIR = DISKS / "witness"
JOB = {"id": "job", "command": ["sh", "job.sh"], "schedule": "* * * * *", "singleton": True}
CLOCK_ERRORS = {"a": 0, "b": 20, "c": 40, "d": 0}
"""In seconds. After a move, a due time of the job can thus arrive a second time."""
SERVICES = """
cd "$HOME"
[ -f etc/default/etcd ] && while :; do
    env $(cat etc/default/etcd) etcd; sleep 1
done >> etcd.log 2>&1 &
while :; do LD_PRELOAD=../disk.so otp run bank.yaml; sleep 0.2; done
"""
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"

wait_for = partial(eventually, within=HEAL_SECONDS_MAX, ignoring=(otp.OtpError,))


def block(text):
    """Returns the guide's first block of code that has this text."""
    return next(code for code in re.findall(r"```\w+\n(.*?)```", GUIDE, re.S) if text in code)


def type_in(folder, commands):
    commands = re.sub(r"/(etc|var)/", rf"{folder}/\1/", commands).replace("-o etcd ", "")
    script = f"apt() {{ :; }}; systemctl() {{ :; }}\n{commands}"
    done = subprocess.run(
        ["bash", "-ec", script],
        cwd=folder,
        env={"PATH": PATH, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{commands}{done.stderr}"


class Server(Machine):
    """A machine with a node, and perhaps a member of etcd."""

    def __init__(self, name, lease, conditions=None):
        self.lease = lease
        self.clock_error = CLOCK_ERRORS[name]
        self.home = DISKS / name
        self.data = self.home / "data"
        self.run_dir = str(self.home / "run")
        environ = {"NAME": name, "HOME": str(self.home), "PATH": PATH, "NO_PROXY": "*"}
        environ |= {key: str(self.home / key) for key in ("SICK_DISK", "CLOCK", "OTP_RUNS_DIR")}
        environ |= {TEST_FOLDER_VARIABLE: str(DISKS), "WITNESS_DIR": str(WITNESS_DIR)}
        environ["PYTHONPATH"] = f"{ROOT}:{HERE / 'site'}"
        if conditions is not None:
            environ |= etcd_timers(conditions, ETCD_HEARTBEAT_MS)
        super().__init__(name, ADDRESSES[name], ["sh", "-c", SERVICES], **environ)

    def install(self, *, with_etcd=True):
        shutil.rmtree(self.home, ignore_errors=True)
        (self.home / "etc/default").mkdir(parents=True)
        for file in ("ca.pem", f"{self.name}.pem", f"{self.name}.key"):
            shutil.copy(DISKS / "certs" / file, self.home)
        for file in (bank.__file__, witness.__file__, HERE / "job.sh"):
            shutil.copy(file, self.home)
        tree = yaml.safe_load(block("0.0.0.0:7000")) | yaml.safe_load(block("heartbeat:"))
        tree["node"]["run_dir"] = self.run_dir
        tree["node"]["cluster"]["lease"] = self.lease
        tree["children"] += [PROGRAM, JOB, KEYS | {"per_key": {"idle": 2 * self.lease}}]
        (self.home / "bank.yaml").write_text(yaml.safe_dump(tree))
        self.set("CLOCK", self.clock_error)
        if with_etcd:
            type_in(self.home, block("ETCD_NAME").replace("name=a", f"name={self.name}"))

    def set(self, link, value):
        """Changes `SICK_DISK` or `CLOCK`."""
        (new := self.home / "new").symlink_to(str(value))
        new.replace(self.home / link)

    def advance_clock(self, seconds):
        self.clock_error += seconds
        self.set("CLOCK", self.clock_error)

    def find(self, text):
        """Returns the highest process with this text in its command line, apart from shells."""
        for process in self.processes():
            with suppress(psutil.NoSuchProcess):
                if process.name() != "sh" and text in " ".join(process.cmdline()):
                    return process
        return None

    def runs_program(self):
        """Whether the singleton program has recorded its start here, and is still alive."""
        return self.find(f"sleep {PROGRAM['command'][-1]}") is not None

    def client(self):
        return otp.Client(f"{self.run_dir}/mailroom.sock")

    def complaints(self):
        """Returns all that `otp status --strict` objects to."""
        with otp.connect(run_dir=self.run_dir) as node:
            status = node.status()
        found = [*map(str, status.durable), *(one.text for one in status.warnings)]
        return found if found or status.ok else ["a process is not running"]


def three_servers(lease, conditions):
    """Returns three running servers, a fourth one that is off, and their links or None."""
    WITNESS_DIR.mkdir()
    (WITNESS_DIR / "runs").touch()
    hosts = DISKS / "hosts"
    hosts.write_text("".join(f"{at} {name}.example.org\n" for name, at in ADDRESSES.items()))
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)  # in our namespace
    source = ROOT / "tests/otp/durable/sick_disk.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", DISKS / "disk.so", source], check=True)
    type_in(DISKS, block("for name in a b c; do otp certs"))

    *servers, spare = (Server(name, lease, conditions) for name in ADDRESSES)
    links = None
    if conditions is not None:
        links = Links({server.name: [server] for server in (*servers, spare)})
        links.set(conditions)

    for server in servers:
        server.install()
        server.switch_on()
    init = [sys.executable, "-m", "otp", "durable", "accounts", "--init"]
    init += ["--run-dir", servers[0].run_dir]
    eventually(lambda: subprocess.call(init, cwd=ROOT) == 0, within=INIT_SECONDS_MAX, what="--init")
    if links is not None:
        links.check()
    return servers, spare, links
