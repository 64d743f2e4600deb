"""The files in deploy/: examples for real machines and containers."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import pytest
import yaml

from ballot.cli.command_line import main
from otp.cli import certificates
from tests.support.systemd_units import verify_unit

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"


@pytest.mark.parametrize("file", sorted(DEPLOY.glob("*.yaml")), ids=lambda file: file.name)
def test_the_yaml_is_valid(file: Path) -> None:
    assert isinstance(yaml.safe_load(file.read_text()), dict)


@pytest.mark.parametrize(
    ("file", "keys"),
    [("node.yaml", "."), ("compose-node.yaml", "keys")],
    ids=["machine", "container"],
)
def test_the_examples_of_a_node_are_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, keys: str
) -> None:
    shutil.copy(DEPLOY / file, tmp_path / "node.yaml")
    certificates.make(tmp_path / keys, ["MI-A-1"], days=1, hosts=[])
    (tmp_path / keys / "officer.token").write_text("secret")
    for kind in ("pem", "key"):  # those of a machine do not have the name of the node
        shutil.copy(tmp_path / keys / f"MI-A-1.{kind}", tmp_path / f"node.{kind}")
    monkeypatch.setenv("NODE", "MI-A-1")
    monkeypatch.setenv("HOST", "mi-a-1")
    monkeypatch.setenv("BALLOT_CONFIG", str(tmp_path / "node.yaml"))
    assert main(["node", "--check"]) == 0


def test_the_members_of_etcd_are_those_that_nodes_use() -> None:
    member = yaml.safe_load((DEPLOY / "etcd.yaml").read_text())
    members = dict(pair.split("=") for pair in member["initial-cluster"].split(","))
    node = yaml.safe_load((DEPLOY / "node.yaml").read_text())
    clients = [url.replace("2380", "2379") for url in members.values()]
    assert clients == node["etcd"]["endpoints"]
    assert members[member["name"]] == member["initial-advertise-peer-urls"]


def test_both_recipes_for_etcd_turn_on_pre_vote() -> None:
    assert yaml.safe_load((DEPLOY / "etcd.yaml").read_text())["pre-vote"] is True
    assert "\nETCD_PRE_VOTE=true\n" in (ROOT / "docs/otp/several-machines.md").read_text()


@pytest.mark.parametrize("file", ["alerts.yaml", "dashboard.json"])
def test_alerts_and_dashboard_use_metrics_that_exist(file: str) -> None:
    used = set(re.findall(r"\b(?:ballot|otp)_\w+", (DEPLOY / file).read_text()))
    sources = [*ROOT.glob("ballot/**/*.py"), ROOT / "otp/telemetry/exporter.py"]
    text = "".join(source.read_text() for source in sources)
    served = set(re.findall(r'"((?:ballot|otp)_\w+)"', text))
    assert len(used) >= 5
    assert used <= served


def promtool(*arguments: str | Path) -> None:
    """Runs promtool of the Debian package prometheus. Skips the test without it."""
    if shutil.which("promtool") is None:
        pytest.skip("needs promtool")
    done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_accepts_its_file_and_the_alerts() -> None:
    promtool("check", "config", DEPLOY / "prometheus.yaml")
    promtool("check", "rules", DEPLOY / "alerts.yaml")


def test_each_alert_comes_when_it_should() -> None:
    file = ROOT / "tests/promtool/alerts.yaml"
    rules = yaml.safe_load((DEPLOY / "alerts.yaml").read_text())["groups"][0]["rules"]
    cases = [case for test in yaml.safe_load(file.read_text())["tests"] for case in test.values()]
    tested = {
        alert["alertname"]
        for case in cases
        if isinstance(case, list)
        for alert in case
        if alert.get("exp_alerts")
    }
    assert tested == {rule["alert"] for rule in rules}
    promtool("test", "rules", file)


def test_prometheus_reaches_all_nodes_of_the_guide() -> None:
    job = yaml.safe_load((DEPLOY / "prometheus.yaml").read_text())["scrape_configs"][0]
    targets = [name for group in job["static_configs"] for name in group["targets"]]
    places = [f"{centre}-{zone}" for centre in ("CA", "MI", "NY", "TX") for zone in "AB"]
    assert targets == [f"{place}-{number}" for place in places for number in range(1, 5)]
    node = yaml.safe_load((DEPLOY / "node.yaml").read_text())
    host, port = node["metrics"].split(":")
    assert host == "127.0.0.1"  # they name unlisted votes, so the firewall comes first
    assert (
        f"metrics: 0.0.0.0:{port}" in (DEPLOY.parent / "docs/elections/maintenance.md").read_text()
    )
    address = job["relabel_configs"][-1]["replacement"].replace("$1", node["name"])
    assert address == node["address"].replace("7400", port)


def test_no_panel_is_empty_if_nodes_are_scraped_once_a_minute(tmp_path: Path) -> None:
    panels = json.loads((DEPLOY / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    names = set(re.findall(r"\b(?:ballot|otp)_\w+", " ".join(queries))) - {"ballot_writer"}
    series = [f'{name}{{job="ballot", node="MI-A-1"}}' for name in sorted(names | {"up"})]
    needs_writer = "sum by (node) (ballot_writer)"  # empty if no election has a writer
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": "0+1x20"} for name in series],
        "promql_expr_test": [
            {
                "expr": f"group({query})",
                "eval_time": "10m30s",
                "exp_samples": [{"labels": "{}", "value": 1}] if query != needs_writer else [],
            }
            for query in queries
        ],
    }
    file = tmp_path / "panels.yaml"
    file.write_text(yaml.safe_dump({"tests": [test]}))
    promtool("test", "rules", file)


@pytest.mark.parametrize("file", sorted(DEPLOY.glob("*.service")), ids=lambda file: file.name)
def test_systemd_never_gives_up(file: Path) -> None:
    """By default, it leaves a service down that could not start five times in ten seconds."""
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read_string(file.read_text())
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"
    assert unit["Service"]["Restart"] == "always"


@pytest.mark.parametrize("name", sorted(file.name for file in DEPLOY.glob("*.service")))
def test_the_unit_is_valid(tmp_path: Path, name: str) -> None:
    text = (DEPLOY / name).read_text()
    unit = tmp_path / name
    unit.write_text(re.sub("^ExecStart=[^ ]+", f"ExecStart={sys.executable}", text, flags=re.M))
    verify_unit(unit)


@pytest.mark.long
@pytest.mark.parametrize("own", ["ours.service", "ours.service.d/more.conf"])
def test_only_warnings_about_our_own_unit_count(tmp_path: Path, own: str) -> None:
    valid = "[Service]\nExecStart=/bin/true\n"
    unit = tmp_path / "ours.service"
    unit.write_text(f"[Unit]\nWants=yours.service\n{valid}")
    (tmp_path / "yours.service").write_text(f"{valid}NewerKey=1\n")
    verify_unit(unit)

    (tmp_path / "ours.service.d").mkdir()
    with (tmp_path / own).open("a") as file:
        file.write("[Service]\nMisspelt=1\n")
    with pytest.raises(AssertionError, match="Misspelt"):
        verify_unit(unit)


def test_systemd_lets_the_first_member_of_etcd_wait_for_the_others(tmp_path: Path) -> None:
    """It is ready when most members run, and people start the machines one after the other."""
    guide = (ROOT / "docs/elections/four-communities.md").read_text(encoding="utf-8")
    (command,) = re.findall(r"^printf .* > /etc/systemd/system/etcd\.service\.d/.*$", guide, re.M)
    unit = tmp_path / "etcd.service"
    unit.write_text("[Service]\nType=notify\nExecStart=/bin/true\n")
    (tmp_path / "etcd.service.d").mkdir()
    subprocess.run(command.replace("/etc/systemd/system", str(tmp_path)), shell=True, check=True)
    (drop_in,) = (tmp_path / "etcd.service.d").glob("*.conf")
    assert drop_in.read_text() == "[Service]\nTimeoutStartSec=infinity\n"
    verify_unit(unit, SYSTEMD_UNIT_PATH=f"{tmp_path}:")


def test_the_image_has_all_files_that_the_package_needs() -> None:
    copied = re.findall(r"^COPY (.+) \S+$", (DEPLOY / "Containerfile").read_text(), re.M)
    files = {name for line in copied for name in line.split()}
    assert files == {"pyproject.toml", "README.md", "LICENSE", "supervisors.yaml", "otp", "ballot"}


@pytest.mark.long
def test_no_node_of_the_compose_file_gets_the_key_of_the_authority(tmp_path: Path) -> None:
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    assert "authority:/var/lib/ballot" in services["keys"]["volumes"]
    assert [name for name, one in services.items() if "authority" in str(one["volumes"])] == [
        "keys"
    ]
    (tmp_path / "authority").mkdir()
    *shell, script = services["keys"]["command"]
    script = script.replace("/var/lib/ballot", "authority")
    env = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    for _ in range(2):
        subprocess.run([*shell, script], cwd=tmp_path, env=env, check=True, capture_output=True)
        assert [*tmp_path.glob("*/ca.key")] == [tmp_path / "authority/ca.key"]
        assert (tmp_path / "keys/MI-A-1.key").exists()
