"""Links with delay, jitter, loss and a limited rate between the machines of `machines.py`.

Each site has a bridge of its own, and `wire.py` joins the bridges. Machines of one site have no
delay between them, and the program that measures has none to any machine. Like the machines, the
links exist only in the namespaces of that program, and end with it.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import re
import statistics
import struct
import subprocess
import sys
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import msgspec

from tests.chaos import machines
from tests.chaos.machines import Machine
from tests.chaos.wire import Conditions

PROGRAMS: Final = {"ping": "iputils-ping"}
"""Needed besides those of the machines, with their Debian packages."""
TUN: Final = "/dev/net/tun"
PINGS: Final = 15
TOLERANCE_MS, TOLERANCE_SHARE = 5.0, 0.05
"""The median of the pings may differ from the wanted time by the sum of these and the jitter."""
ROUND_TRIP_MS_MAX: Final = 2_000

_TUNSETIFF: Final = 0x400454CA
_TAP_WITHOUT_HEADER: Final = 0x1002


class WrongDelay(Exception):
    """The links do not have the wanted delay, so a measurement would be void."""


class Links:
    """Puts machines into sites. Create it before they are switched on."""

    def __init__(self, sites: Mapping[str, Iterable[Machine]]) -> None:
        self.conditions = Conditions()
        self._sites = {site: list(members) for site, members in sites.items()}

        devices = [_open_tap("tap-observer", "switch")]
        for site, members in self._sites.items():
            bridge = f"lan-{site}"
            subprocess.run(["ip", "link", "add", bridge, "up", "type", "bridge"], check=True)
            devices.append(_open_tap(f"tap-{site}", bridge))
            for machine in members:
                machine.bridge = bridge

        self._wire = subprocess.Popen(
            [sys.executable, "-m", "tests.chaos.wire", *map(str, devices)],
            pass_fds=devices,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        for device in devices:
            os.close(device)

    def set(self, conditions: Conditions) -> None:
        """Changes all links. Call `check` once the machines are on."""
        self.conditions = conditions
        self._exchange()

    def received_bytes(self, machine: Machine) -> int:
        """Returns how much a machine has received from other sites, with all headers."""
        return self._exchange().get(machine.address, 0)

    def _exchange(self) -> dict[str, int]:
        assert self._wire.stdin is not None
        assert self._wire.stdout is not None
        self._wire.stdin.write(msgspec.json.encode(self.conditions) + b"\n")
        self._wire.stdin.flush()
        return msgspec.json.decode(self._wire.stdout.readline(), type=dict[str, int])

    def check(self) -> float:
        """Returns the measured round trip between the sites in ms. Raises WrongDelay."""
        running = [[each for each in members if each.on] for members in self._sites.values()]
        return check_delay([members[0] for members in running if members], self.conditions)


def check_delay(sources: list[Machine], conditions: Conditions) -> float:
    """Pings from each machine to the next. Returns the median in ms. Raises WrongDelay."""
    targets = [*sources[1:], sources[0]]
    with ThreadPoolExecutor(len(sources)) as threads:
        medians = list(threads.map(ping_ms, sources, targets))

    wanted = conditions.round_trip_ms
    tolerance = TOLERANCE_MS + TOLERANCE_SHARE * wanted + conditions.jitter_ms
    for source, target, median in zip(sources, targets, medians, strict=True):
        if abs(median - wanted) > tolerance:
            raise WrongDelay(
                f"a round trip from {source} to {target} takes {median:.1f} ms instead of "
                f"{wanted:g} ms; if this computer is busy, repeat the run on a quiet one"
            )
    return statistics.median(medians)


def ping_ms(source: Machine, target: Machine) -> float:
    """Returns the median round trip between two machines. Raises WrongDelay without an answer."""
    ping = ["ping", "-n", "-c", str(PINGS), "-i", "0.01", "-W", "5", target.address]
    done = subprocess.run(
        ["ip", "netns", "exec", source.name, *ping], capture_output=True, text=True, check=False
    )
    times = [float(ms) for ms in re.findall(r"time=([\d.]+) ms", done.stdout)]
    if not times:
        raise WrongDelay(f"{target} answers no ping from {source}: {done.stderr or done.stdout}")
    return statistics.median(times)


def _open_tap(name: str, bridge: str) -> int:
    """Adds a device to a bridge. The device exists until the returned descriptor is closed."""
    device = os.open(TUN, os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _TAP_WITHOUT_HEADER))
    settings = ["master", bridge, "txqueuelen", "10000", "up"]
    subprocess.run(["ip", "link", "set", "dev", name, *settings], check=True)
    return device


def etcd_timers(conditions: Conditions, heartbeat_ms: int) -> dict[str, str]:
    """Returns the environment that raises etcd's timers, as four-communities.md advises."""
    heartbeat_ms = max(heartbeat_ms, round(conditions.round_trip_ms))
    return {
        "ETCD_HEARTBEAT_INTERVAL": str(heartbeat_ms),
        "ETCD_ELECTION_TIMEOUT": str(10 * heartbeat_ms),
    }


def reason_to_skip(**programs: str) -> str:
    """Returns why there can be no links here, or an empty text."""
    if reason := machines.reason_to_skip(**PROGRAMS, **programs):
        return reason
    try:
        os.close(os.open(TUN, os.O_RDWR))
    except OSError as error:
        return f"links with a delay need {TUN} ({error.strerror})"
    return ""


def enter_or_skip(module: str, conditions: Conditions | None, **programs: str) -> None:
    """Returns only inside the namespaces. With `conditions`, links must be possible there."""
    if conditions is None:
        machines.enter_or_skip(module, **programs)
    else:
        machines.enter_or_skip(module, reason_to_skip, **programs)


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Adds the flags that `conditions_of` reads."""
    about = "delay between data centres, there and back"
    parser.add_argument("--round-trip", type=float, default=0, metavar="MS", help=about)
    about = "a round trip takes up to this much more or less"
    parser.add_argument("--jitter", type=float, default=0, metavar="MS", help=about)
    about = "packets that are lost between data centres, in each direction"
    parser.add_argument("--loss", type=float, default=0, metavar="PERCENT", help=about)


def conditions_of(
    parser: argparse.ArgumentParser, options: argparse.Namespace
) -> Conditions | None:
    """Returns what the flags ask for, or None for a plain switch. Exits if a value is invalid."""
    if not 0 <= options.round_trip <= ROUND_TRIP_MS_MAX:
        parser.error(f"--round-trip must be from 0 to {ROUND_TRIP_MS_MAX} ms")
    if not 0 <= options.jitter <= options.round_trip:
        parser.error("--jitter must be from 0 to the value of --round-trip")
    if not 0 <= options.loss < 50:
        parser.error("--loss must be at least 0 and less than 50 percent")

    if not options.round_trip and not options.loss:
        return None
    return Conditions(options.round_trip, options.jitter, options.loss)
