"""Folder names that are not UTF-8, and a user without a home folder."""

import os
import pwd
import re

import pytest

import ballot.cli
import otp
from ballot.cluster.embedded import running_clusters
from ballot.server.folder import announce
from otp.client.nodes.run_dir import RUNS_DIR
from otp.client.service import state_folders, systemd_unit
from otp.core.system.file_systems import not_utf8

LATIN_1 = "caf\udce9"
NAMED = re.escape("caf\\xe9") + " is not valid UTF-8"


@pytest.fixture
def latin_1(otp_disk_path):
    (otp_disk_path / LATIN_1).mkdir(mode=0o700)
    return otp_disk_path / LATIN_1


@pytest.fixture
def homeless(monkeypatch):
    def no_entry(uid):
        raise KeyError(uid)

    monkeypatch.setattr(pwd, "getpwuid", no_entry)
    for name in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)


def test_a_start_names_its_run_directory(latin_1):
    with pytest.raises(otp.StartError, match=NAMED):
        otp.start(otp.Supervisor("root", []), run_dir=str(latin_1))


def test_a_start_names_the_folder_of_a_child_and_leaves_nothing(latin_1, monkeypatch):
    runs = latin_1.with_name("runs")
    monkeypatch.setenv(RUNS_DIR, str(runs))
    child = otp.ChildSpec("idle", command=["sleep", "infinity"], cwd=str(latin_1))

    with pytest.raises(otp.StartError, match=NAMED):
        otp.start(otp.Supervisor("root", [child]))
    assert os.listdir(runs) == []


@pytest.mark.parametrize("password", ["hunter2\udce9", "hunter2\ud83d", "hunter2/\udce9"])
def test_a_variable_that_is_not_utf8_is_never_shown(password):
    child = otp.ChildSpec("idle", command=["sleep", "infinity"], env={"PASSWORD": password})

    with pytest.raises(UnicodeEncodeError) as raised:
        otp.start(otp.Supervisor("root", [child]))
    assert "hunter2" not in str(raised.value) + not_utf8(password)


@pytest.mark.long
def test_a_deploy_names_its_folder(latin_1, otp_start):
    first, link = latin_1.with_name("first"), latin_1.with_name("current")
    first.mkdir()
    link.symlink_to(first)
    child = otp.ChildSpec("idle", command=["sleep", "infinity"], cwd=str(link))
    node = otp_start(otp.Supervisor("root", [child]), release=str(link))

    with pytest.raises(otp.OtpError, match=NAMED):
        node.deploy(latin_1)

    link.unlink()
    link.symlink_to(latin_1)
    with pytest.raises(otp.OtpError, match=NAMED):
        node.deploy()


@pytest.mark.long
def test_a_cluster_names_its_folder(latin_1, capsys):
    folders = ["--run-dir", str(latin_1), "--data-dir", str(latin_1.with_name("ram"))]

    assert ballot.cli.main(["demo", *folders]) == 1
    assert re.search(NAMED, capsys.readouterr().err)


def test_the_demo_asks_for_a_home(homeless, capsys):
    assert ballot.cli.main(["demo"]) == 1
    assert "set HOME" in capsys.readouterr().err


def test_a_server_needs_no_home(homeless, tmp_path):
    assert not announce(tmp_path)
    assert running_clusters() == []


def test_a_user_without_a_home_has_no_services(homeless, tmp_path, monkeypatch):
    monkeypatch.setattr(systemd_unit, "SYSTEM_FOLDER", tmp_path)

    assert len(state_folders.places()) == 1
    with pytest.raises(otp.OtpError, match="set HOME"):
        systemd_unit.user_folder()
