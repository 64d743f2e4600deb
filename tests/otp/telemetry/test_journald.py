"""The real journald takes what we send. It runs alone, in namespaces with a /run of its own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

JOURNALD = "/lib/systemd/systemd-journald"
SECONDS_MAX = 60
SCRIPT = """
set -e
mount -t tmpfs tmpfs /run
mkdir -p /run/log/journal /run/systemd/journal /run/systemd/journald.conf.d /run/dev
for name in null zero urandom; do touch /run/dev/$name; mount --bind /dev/$name /run/dev/$name; done
mount --rbind /run/dev /dev  # without the log of the kernel
cat > /run/systemd/journald.conf.d/test.conf <<END
[Journal]
Storage=volatile
Audit=no
ReadKMsg=no
ForwardToWall=no
END
SYSTEMD_LOG_TARGET=console timeout 60 {journald} &
until [ -S /run/systemd/journal/socket ]; do sleep 0.05; done
{python} -m tests.otp.telemetry.test_journald
shown="journalctl -D /run/log/journal -q --all -t web -t pool/w1 -o"
until [ "$($shown cat | wc -l)" = 4 ]; do sleep 0.05; done
$shown json
"""


def send() -> None:
    """Sends three lines to journald, and one to the socket on which it takes those for syslog."""
    from otp.core.loop.reactor import Reactor
    from otp.telemetry.log_daemons import LogDaemon, journal_prefix, syslog_prefix

    reactor = Reactor()
    journal, syslog = (
        LogDaemon(reactor, name, address, drained=lambda: None, report=sys.exit)
        for name, address in (
            ("journald", "/run/systemd/journal/socket"),
            ("syslog", "/run/systemd/journal/dev-log"),
        )
    )
    lines = f"größer\n\n{'x' * 900_000}\n".encode()
    journal.write(journal_prefix("shop", "shop/pool/w1", "stderr"), lines)
    syslog.write(syslog_prefix(0.0, "shop/web", "stdout"), b"hello\n")
    journal.finish(10)
    syslog.finish(10)


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make the namespaces")
@pytest.mark.skipif(not os.path.exists(JOURNALD), reason="journald is not installed")
def test_the_real_journald_understands_our_entries() -> None:
    names = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if subprocess.run([*names, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this machine allows no namespaces")
    script = SCRIPT.format(journald=JOURNALD, python=sys.executable)
    done = subprocess.run(
        [*names, "sh", "-c", script],
        cwd=Path(__file__).parents[3],
        stdout=subprocess.PIPE,
        timeout=SECONDS_MAX,
        check=True,
    )
    entries = [json.loads(line) for line in done.stdout.splitlines()]
    entries.sort(key=lambda entry: entry["PRIORITY"])  # journald reads its sockets in any order
    assert [(entry["PRIORITY"], entry["SYSLOG_IDENTIFIER"]) for entry in entries] == [
        *[("4", "pool/w1")] * 3,
        ("6", "web"),
    ]
    assert [entry["MESSAGE"] for entry in entries] == ["größer", "", "x" * 900_000, "hello"]
    assert {entry.get("OTP_CHILD") for entry in entries} == {"shop/pool/w1", None}


if __name__ == "__main__":
    send()
