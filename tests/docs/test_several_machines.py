"""The recipe, steps 3 and 4 and the fence of docs/otp/several-machines.md.

`tests.chaos` follows the rest.
"""

from __future__ import annotations

import re
import socket
import sqlite3
import subprocess
import tempfile
from contextlib import closing

import pytest
import yaml

from otp.cli.main import main
from otp.core.text import split_host_port
from otp.testing import eventually
from tests.docs.pages import BLOCKS, TEXTS, blocks
from tests.shop.deployment import shell_environment
from tests.support.ports import free_ports

PAGE = "docs/otp/several-machines.md"
SECONDS_MAX = 120


@pytest.fixture
def shell(otp_disk_path):
    def run(script):
        done = subprocess.run(
            ["bash", "-ec", script],
            cwd=otp_disk_path,
            env=shell_environment(runs),
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    with tempfile.TemporaryDirectory(prefix="otp") as runs:
        yield run
        run("for name in a b c d e; do otp stop --name $name & done; wait")


@pytest.mark.long
def test_one_paste_starts_three_nodes_that_answer_as_shown(shell):
    def wait_for_output(command, text):
        eventually(lambda: text in shell(f"({command}\n) || true"), within=SECONDS_MAX, what=text)

    section = TEXTS[PAGE].split("\n## ")[1]
    recipe, *sessions = [block.code for block in blocks(section)]
    ports = free_ports(3)
    shell(re.sub(r"\b700(\d)\b", lambda found: str(ports[int(found[1]) - 1]), recipe))
    steps = "".join(sessions).split("$ ")[1:]
    assert steps
    for step in steps:
        command, _, shown = step.partition("\n")
        if shown.startswith("..."):
            wait_for_output(command, shown.strip(". \n"))
        else:
            # A busy machine may need more than the default timeout.
            output = shell(command.replace("otp call", f"otp call --timeout {SECONDS_MAX // 2}"))
            assert output == shown or not shown, command


def code_with(text):
    return next(block.code for block in BLOCKS if block.page == PAGE and text in block.code)


@pytest.mark.long
def test_step_4_passes_only_with_the_right_ports_names_and_certificates(
    shell, otp_disk_path, capsys
):
    """Nodes a, b and c follow the guide. Node d has wrong peers, and e has another authority."""
    a, b, c, d, e, closed, silent = (f"127.0.0.1:{port}" for port in free_ports(7))
    right = {"a": a, "b": b, "c": c}
    # Resolving fails before it asks any server, since a label is too long.
    unknown = f"{'x' * 64}.test:7000"
    wrong = {"a": a, "b": closed, "c": a, "d": closed, "e": e, "f": unknown, "g": silent}
    advice_for = {
        "b": "Connection refused",
        "g": "no handshake within 2 s",
        "f": "cannot be resolved",
        "c": "the certificate at",
        "e": "certificate refused",
        "a": "connection lost",  # a calls back at d's own entry
    }
    assert re.findall(r"^\| `(.+?)` ", TEXTS[PAGE].split("| check |")[1], re.M)[:6] == [
        *advice_for.values()
    ]

    shell("otp certs certs --node a --node b --node c --node d; otp certs other --node e")
    starts = []
    for name, listen in {**right, "d": d, "e": e}.items():
        tree = yaml.safe_load(code_with("0.0.0.0:7000"))
        tree["node"] |= {"listen": listen, "peers": wrong if name == "d" else right}
        (otp_disk_path / name).mkdir()
        (otp_disk_path / name / "bank.yaml").write_text(yaml.safe_dump(tree))
        certs = "../other" if name == "e" else "../certs"
        start = code_with("NAME=a otp run").replace("NAME=a", f"NAME={name}")
        starts.append(f"(cd {name}; cp {certs}/{{ca.pem,{name}.pem,{name}.key}} .; {start})")
    shell("\n".join(starts))

    steps = [step.split("\n", 1) for step in code_with(":node@b").split("$ ")[1:]]
    for name, (command, shown) in [("a", steps[0]), ("a", steps[1]), ("b", steps[1])]:
        # On a busy machine, a handshake can time out.
        eventually(
            lambda: shell(f"{command} --name {name} || true") == shown,  # noqa: B023
            within=SECONDS_MAX,
            what=command,
        )

    run_dir = shell("otp shell --name d -c 'print(node.run_dir)'").strip()

    def explains_each_failure():
        # In this process, since each command takes a while to start.
        for peer in advice_for:
            words = steps[0][0].replace("@b", f"@{peer}").split()[1:]
            assert main([*words, "--run-dir", run_dir]) == 1
        assert main(["events", "-n", "1000", "--run-dir", run_dir]) == 0
        events = capsys.readouterr().out
        for peer, text in advice_for.items():
            assert re.search(f"node {peer}: .*{text}", events), events
        return True

    with socket.create_server(split_host_port(silent)):
        eventually(explains_each_failure, within=SECONDS_MAX, ignoring=(AssertionError,))


def test_the_fence_refuses_a_late_write(monkeypatch):
    (code,) = [block.code for block in BLOCKS if block.page == PAGE and "OTP_FENCE" in block.code]
    example = {}
    exec(code, example)
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE rates (currency, rate, fence BIGINT NOT NULL DEFAULT 0)")
        db.execute("INSERT INTO rates (currency) VALUES ('EUR')")
        for fence, rate in [("9", 1), ("10", 2), ("10", 3)]:
            monkeypatch.setenv("OTP_FENCE", fence)
            example["save_rate"](db, "EUR", rate)
        monkeypatch.setenv("OTP_FENCE", "9")
        with pytest.raises(RuntimeError):
            example["save_rate"](db, "EUR", 4)
        assert db.execute("SELECT rate FROM rates").fetchall() == [(3,)]
