"""Machines made of Linux namespaces: each has its own network, processes, mounts and memory.

Each also has its own host name and monotonic clocks, so a time that is sent to another machine
means nothing there. The time of day is the same on all of them.

All machines are in the namespaces of the program that starts them (`enter`). They end with its
first process, however it ends, and nothing outside sees their names: there is nothing to clean up.
"""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Final, NoReturn

import psutil

NAMESPACES: Final = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
OWN_NAME_AND_CLOCKS: Final = ("--uts", "--time")
PROGRAMS: Final = {
    "etcd": "etcd-server",
    "ip": "iproute2",
    "nft": "nftables",
    "unshare": "util-linux",
}
"""With their Debian packages."""
DISKS: Final = Path("/run/chaos")
"""What the machines have on disk. All see the same folder, but use only their own parts."""
NICE: Final = 10
"""The machines share the processors, and leave them to the program that measures."""
OWN_ADDRESS: Final = "10.0.255.1"

SWITCH: Final = f"""
mount -t tmpfs tmpfs /run
mkdir {DISKS}
ip link set lo up
ip link add switch type bridge
ip link set switch up
ip addr add {OWN_ADDRESS}/16 dev switch
nft 'table bridge test {{ chain forward {{ type filter hook forward priority 0; }}; }}'
"""
"""All machines are connected to one switch. The last line only checks that it can drop packets."""

BOOT: Final = """
hostname "$0"
mount -t tmpfs tmpfs /dev/shm
while :; do "$@"; sleep 0.2; done
"""
"""The first process of a machine. It starts its program again, as systemd does."""
UPTIME_SECONDS_MAX: Final = 400 * 86_400
"""A machine has been running for up to this long when it is first switched on."""
BOOT_SECONDS: Final = 5
"""Its uptime when it is switched on again, so its clocks go back."""


EXIT_FAILED: Final = 1
EXIT_SKIPPED: Final = 77
INSIDE: Final = "CHAOS_INSIDE"
"""Set in the namespaces."""

_numbers = count(1)


def reason_to_skip(**more: str) -> str:
    """Returns why there can be no machines here, or an empty text."""
    if missing := [
        package for name, package in (PROGRAMS | more).items() if shutil.which(name) is None
    ]:
        return f"a program is missing: apt-get install {' '.join(missing)}"
    command = [*NAMESPACES, *OWN_NAME_AND_CLOCKS, "--net", "sh", "-ec", SWITCH]
    tried = subprocess.run(command, capture_output=True, text=True, check=False)
    if tried.returncode == 0:
        return ""
    return f"no permission for namespaces and networks ({tried.stderr.strip().splitlines()[0]})"


def enter(module: str, arguments: Sequence[str]) -> NoReturn:
    """Runs a module in new namespaces with a switch, instead of this program."""
    script = f'{SWITCH}\n"$@"\nexit $?'  # the shell stays: it reaps the processes of dead machines
    command = [*NAMESPACES, "--net", "sh", "-ec", script, "sh"]
    os.execvp(command[0], [*command, sys.executable, "-m", module, *arguments])


def enter_or_skip(
    module: str, why_not: Callable[..., str] = reason_to_skip, /, **programs: str
) -> None:
    """Returns only inside the namespaces. `programs` are needed besides `PROGRAMS`."""
    if INSIDE in os.environ:
        return
    if reason := why_not(**programs):
        print(f"{module} skipped: {reason}", file=sys.stderr)
        sys.exit(EXIT_SKIPPED)
    os.environ[INSIDE] = "1"
    enter(module, sys.argv[1:])


def copy_logs(folder: Path) -> None:
    """Saves the output of all machines, which otherwise ends with the namespaces."""
    folder.mkdir(parents=True, exist_ok=True)
    for log in DISKS.glob("*.log"):
        shutil.copy(log, folder)


class Machine:
    """A machine that runs one program. What it has in /run/chaos survives a power cut."""

    def __init__(self, name: str, address: str, program: Sequence[str], **environ: str) -> None:
        self.name, self.address = name, address
        self.bridge = "switch"
        """Where its cable is plugged in. `Links` gives each site a bridge."""
        self._program, self._environ = program, environ
        self._shell: subprocess.Popen[bytes] | None = None
        self._uptime = random.Random(name).randrange(BOOT_SECONDS, UPTIME_SECONDS_MAX)

    def __repr__(self) -> str:
        return self.name

    @property
    def on(self) -> bool:
        """Whether it has power."""
        return self._shell is not None

    def switch_on(self) -> None:
        """Starts it with empty memory."""
        name = self.name
        commands = (
            f"netns add {name}",
            f"link add name {name} type veth peer name eth0 netns {name}",
            f"link set dev {name} master {self.bridge} up",
        )
        _ip("-batch", "-", text="\n".join(commands))
        inside = (f"addr add {self.address}/16 dev eth0", "link set eth0 up", "link set lo up")
        _ip("-netns", name, "-batch", "-", text="\n".join(inside))

        clocks = [
            f"--monotonic={self._uptime - int(time.monotonic())}",
            f"--boottime={self._uptime - int(time.clock_gettime(time.CLOCK_BOOTTIME))}",
        ]
        self._uptime = BOOT_SECONDS
        with (DISKS / f"{name}.log").open("ab") as log:
            machine = ["nice", "-n", str(NICE), "ip", "netns", "exec", name, *NAMESPACES]
            self._shell = subprocess.Popen(
                [*machine, *OWN_NAME_AND_CLOCKS, *clocks, "sh", "-c", BOOT, name, *self._program],
                env={**os.environ, **self._environ},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def switch_off(self) -> None:
        """Cuts its power: others get no packet that says so."""
        assert self._shell is not None
        _ip("link", "del", "dev", self.name)
        self._shell.kill()  # and so all processes of the machine
        self._shell.wait()
        _ip("netns", "del", self.name)
        self._shell = None

    def memory(self) -> Path:
        """Its /dev/shm."""
        assert self._shell is not None
        return Path(f"/proc/{self._shell.pid}/root/dev/shm")

    def processes(self) -> list[psutil.Process]:
        """Its processes, beginning with the first one."""
        assert self._shell is not None
        return psutil.Process(self._shell.pid).children(recursive=True)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs a shell script on the machine. `stdout` includes the errors."""
        enter = ["nsenter", "--mount", "--net", "--pid", f"--target={self.processes()[0].pid}"]
        return subprocess.run(
            [*enter, *OWN_NAME_AND_CLOCKS, "sh", "-ec", script],
            env={**os.environ, **self._environ},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )

    def signal(self, number: int, *, all: bool = True) -> None:
        """Sends a signal to all processes of the machine, or only to its program."""
        assert self._shell is not None
        with suppress(psutil.NoSuchProcess):
            (first,) = psutil.Process(self._shell.pid).children()
            for process in first.children(recursive=all):
                with suppress(psutil.NoSuchProcess):
                    process.send_signal(number)

    @contextmanager
    def without_restarts(self) -> Iterator[None]:
        """If its program ends during this block, it starts again only afterwards."""
        first = self.processes()[0]
        first.suspend()
        try:
            yield
        finally:
            first.resume()


def cut(sources: Iterable[Machine], targets: Iterable[Machine], *, one_way: bool) -> str:
    """Drops all packets from some machines to others; unless `one_way`, also the answers.

    Returns the name of this partition, for `heal`.
    """
    name = f"partition{next(_numbers)}"
    one, other = (", ".join(m.address for m in machines) for machines in (sources, targets))
    rules = [f"ip saddr {{ {one} }} ip daddr {{ {other} }} drop"]
    if not one_way:
        rules.append(f"ip saddr {{ {other} }} ip daddr {{ {one} }} drop")
    hook = "type filter hook forward priority 0"
    nft(f"table bridge {name} {{ chain forward {{ {hook}; {'; '.join(rules)}; }}; }}")
    return name


def heal(partition: str) -> None:
    """Ends a partition."""
    nft(f"delete table bridge {partition}")


def nft(command: str) -> None:
    """Changes the rules of the switch."""
    subprocess.run(["nft", command], check=True)


def _ip(*arguments: str, text: str = "") -> None:
    subprocess.run(["ip", *arguments], input=text.encode(), check=True)
