"""Nodes with files and certificates of their own, started by the commands of the guide."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

import otp
from ballot.cli.command_line import main
from otp.copies.coordination import open_records
from otp.testing import eventually
from tests.support.ports import ports_in_a_row

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
ALL_MACHINES = "{CA,MI,NY,TX}-{A,B}-{1..4}"
MACHINES = ("CA-A-1", "MI-A-1", "NY-A-1", "TX-A-1", "CA-B-1")
"""Five copies of an election need five nodes."""
WITH_SITE = "MI-A-1"
READY_SECONDS_MAX = 60.0


def blocks(language: str, page: str = "four-communities.md") -> list[str]:
    """Returns the code blocks of a page that are in this language."""
    text = (ROOT / "docs/elections" / page).read_text(encoding="utf-8")
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


class Machines:
    """Five machines on this one: each has its folder of the guide, and a port."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.nodes: dict[str, subprocess.Popen[str]] = {}
        for file in ("node.yaml", "etcd.yaml"):
            shutil.copy(ROOT / "deploy" / file, folder)
        (prepare,) = [block for block in blocks("bash") if ALL_MACHINES in block]
        script = prepare.replace(ALL_MACHINES, " ".join(MACHINES))
        subprocess.run(["bash", "-ec", script], cwd=folder, check=True, capture_output=True)
        first_port = ports_in_a_row(len(MACHINES))
        for number, name in enumerate(MACHINES):
            self._adapt(name, f"127.0.0.1:{first_port + number}")

    def config(self, name: str) -> Path:
        return self.folder / "machines" / name / "node.yaml"

    def _adapt(self, name: str, address: str) -> None:
        """Makes the file fit for one machine: loopback, SQLite, and folders of the test."""
        text = self.config(name).read_text()
        assert f"name: {name}\naddress: {name}.ballot.example.org:7400" in text
        text = text.replace(f"{name}.ballot.example.org:7400", address)
        text = text.replace("0.0.0.0:7400", address)
        text = text[: text.index("etcd:")] + "records_file: ../records.sqlite\n"
        text = re.sub("^metrics:.*\n", "", text, flags=re.M)  # one port is not enough for all
        # Hidden from the guide's `chmod 600 machines/*/*`, after which only root could enter them.
        folders = "disk_dir: .disk\nmemory_dir: .memory\nsocket_dir: ../../s\nlog: none\n"
        (site,) = blocks("yaml")
        self.config(name).write_text(text + folders + (site if name == WITH_SITE else ""))

    def start(self, *names: str) -> None:
        """Starts nodes as systemd does: it waits until they report that they are ready."""
        path = str(self.folder / "notify")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notified:
            notified.bind(path)
            notified.settimeout(READY_SECONDS_MAX)
            for name in names:
                self.nodes[name] = self.run(name, NOTIFY_SOCKET=path)
            for _ in names:
                assert notified.recv(100) == b"READY=1"
        os.unlink(path)

    def run(self, name: str, when: str = "Start", **environ: str) -> subprocess.Popen[str]:
        """Runs a command of the systemd unit."""
        (command,) = re.findall(
            f"^Exec{when}=-?/opt/ballot/bin/ballot (.*)$",
            (ROOT / "deploy/ballot-node.service").read_text(),
            re.MULTILINE,
        )
        words = shlex.split(command.replace("/etc/ballot/node.yaml", str(self.config(name))))
        return subprocess.Popen(
            [sys.executable, "-m", "ballot", *words],
            env={**os.environ, **environ},
            stderr=subprocess.PIPE,
            text=True,
        )

    def stop(self, *names: str) -> None:
        """`systemctl stop`."""
        nodes = [self.nodes.pop(name) for name in names]
        for node in nodes:
            node.send_signal(signal.SIGTERM)
        errors = [node.communicate(timeout=READY_SECONDS_MAX)[1] for node in nodes]
        assert [(node.returncode, error) for node, error in zip(nodes, errors, strict=True)] == [
            (0, "") for _ in nodes
        ]

    def restart_machines(self) -> None:
        """Stops all machines in order, and starts them with empty memory."""
        self.stop(*self.nodes)
        saves = [self.run(name, "StopPost") for name in MACHINES]
        assert [(save.communicate()[1], save.returncode) for save in saves] == [("", 0)] * 5
        for name in MACHINES:
            shutil.rmtree(self.config(name).parent / ".memory")
        self.start(*MACHINES)


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    made = Machines(tmp_path_factory.mktemp("guide"))
    try:
        made.start(*MACHINES)
        yield made
    finally:
        made.stop(*made.nodes)


def test_the_commands_of_the_guide(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(machines.folder)
    election, _with_links = blocks("yaml", "command-line.md")
    Path("site.yaml").write_text(election)
    Path("voters.txt").write_text("k7rd-x2mq\nq4tw-9hbn\n")
    home, off = machines.config("NY-A-1").parent, "MI-A-1"
    output = ""
    *setup, officer, _grow = blocks("sh")
    (switch_off,) = blocks("sh", "maintenance.md")
    assert main([*shlex.split(officer)[1:], "--config", str(machines.config(WITH_SITE))]) == 0
    assert "https://mi.example.org/office#" in capsys.readouterr().out
    _, *vote = blocks("sh", "command-line.md")[0].splitlines()
    for line in [*"".join(setup).splitlines(), *vote[:4], *switch_off.splitlines(), *vote[4:]]:
        command, *words = shlex.split(line.replace("/etc/ballot", str(home)))
        if command == "ballot":
            assert main(words) == 0, f"{line}\n{capsys.readouterr().err}"
            output += capsys.readouterr().out
        elif command == "export":
            monkeypatch.setenv(*words[0].split("="))
        elif words[0] == "stop":
            machines.stop(off)
        else:
            assert line == "systemctl enable --now ballot-node"
    assert all(name in output for name in MACHINES)
    assert "Heron Island" in output and "2 ballots" in output


def test_elections_survive_a_restart_of_all_machines(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("BALLOT_CONFIG", str(machines.config("CA-A-1")))
    monkeypatch.chdir(machines.folder)
    Path("later.yaml").write_text(
        "key: lake/later\ntitle: t\nmethod: irv\ncandidates: {a: A, b: B}\n"
    )
    for words in ("create later.yaml", "open lake/later", "cast lake/later --credential ann b"):
        assert main(words.split()) == 0, capsys.readouterr().err
    machines.restart_machines()
    for words in ("cast lake/later --credential bob b", "close lake/later", "results lake/later"):
        assert main(words.split()) == 0, capsys.readouterr().err
    assert "2 ballots" in capsys.readouterr().out
    assert main(["node", "--config", str(machines.config("CA-A-1")), "--save"]) == 1
    assert "CA-A-1 is running, or is being saved: stop it first" in capsys.readouterr().err
    assert not [*machines.folder.glob("machines/*/.disk/copies-*")]  # they would be outdated soon


def test_certificates_are_renewed_while_people_vote(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Machines load the files that `maintenance.md` makes, and can restart with them."""
    monkeypatch.chdir(machines.folder)
    (renew,) = [one for one in blocks("bash", "maintenance.md") if one.startswith("domain=")]
    files = [Path("machines/MI-A-1", name) for name in ("ca.pem", "node.pem")]
    old = [file.read_bytes() for file in files]
    script = renew.replace(ALL_MACHINES, " ".join(MACHINES))
    subprocess.run(["bash", "-ec", script], check=True, capture_output=True)
    assert not {*old} & {file.read_bytes() for file in files}
    text = "key: lake/renewed\ntitle: t\nmethod: irv\ncandidates: {a: A, b: B}\n"
    Path("renewed.yaml").write_text(text)

    def run(name: str, *words: str) -> None:
        config = str(machines.config(name))
        assert main([*words, "--config", config]) == 0, capsys.readouterr().err

    def warns() -> bool:
        main(["status", "--config", str(machines.config("CA-A-1"))])
        return "the certificate of MI-A-1" in "".join(capsys.readouterr())

    for commands, expected in ((script.replace("-days 825", "-days 9"), True), (script, False)):
        subprocess.run(["bash", "-ec", commands], check=True, capture_output=True)
        eventually(lambda expected=expected: warns() == expected, within=60)

    run("CA-A-1", "create", "renewed.yaml")
    run("CA-A-1", "open", "lake/renewed")
    for name in MACHINES[:3]:
        run(name, "nodes", "drain")  # needs the copies on all others
        machines.stop(name)
        machines.start(name)
        run(name, "cast", "lake/renewed", "--credential", name, "b")
    run("CA-A-1", "close", "lake/renewed")
    run("CA-A-1", "results", "lake/renewed")
    assert "3 ballots" in capsys.readouterr().out


def test_a_second_machine_with_the_same_name_does_not_join(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(otp, "become", lambda *_, **__: pytest.fail("it has joined"))
    config = machines.config("TX-A-1")
    second = config.with_name("second.yaml")
    second.write_text(config.read_text().replace("disk_dir: .disk", "disk_dir: other"))
    assert main(["node", "--config", str(second)]) == 1
    errors = capsys.readouterr().err
    assert errors.startswith("ballot: the name TX-A-1 is in use: another machine answers at 127.")


def test_of_two_machines_that_join_with_one_name_the_first_one_stops(machines: Machines) -> None:
    """The second one saw no answer, since the first one was still starting."""
    records = open_records(str(machines.folder / "machines/records.sqlite"))
    nodes = records.changes(0).members
    assert nodes is not None
    ids = {**nodes.ids, "CA-B-1": "of another machine"}
    assert records.change_members(nodes, replace(nodes, version=nodes.version + 1, ids=ids))[0]
    node = machines.nodes.pop("CA-B-1")
    node.communicate(timeout=READY_SECONDS_MAX)
    assert node.returncode == 1
    machines.start("CA-B-1")


def test_the_certificate_of_another_node_is_refused(
    machines: Machines, capsys: pytest.CaptureFixture[str]
) -> None:
    config = machines.config("MI-A-1")
    text = config.read_text()
    wrong = config.with_name("wrong.yaml")
    wrong.write_text(text.replace("node.", "../NY-A-1/node."))
    assert main(["node", "--check", "--config", str(wrong)]) == 1
    assert "the certificate is for NY-A-1, not for MI-A-1" in capsys.readouterr().err
