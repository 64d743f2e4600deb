"""Releases in warnings, notices, tables and the output of a deploy."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from otp.cli.deploy import Progress
from otp.cli.top import layout
from otp.client.control import view
from otp.client.control.running_code import old_code_notes
from otp.client.control.snapshot import NodeSnapshot
from otp.client.control.updates import describe
from otp.core.requests import DeployedChild, DeployInfo, ProcessInfo, ReleaseInfo, UpdateInfo
from otp.telemetry.health import COMPARE_SECONDS, Facts, LastComparison, judge
from otp.web import pages


def row(path, type="worker", **fields):
    return ProcessInfo(path, type, "running", 7, "", 0, 1.0, **fields)


OLD, NEW = "41@0ld0ld00", "42@e3e3e3e3"
CARTS = row("shop/carts", release=NEW)
MODEL = row("shop/model", release=OLD, last_exit="killed")
ROWS = (row("local", "node"), row("shop", "supervisor"), CARTS, MODEL)


@pytest.mark.parametrize(
    ("fields", "kinds"),
    [
        ({}, []),
        ({"on_disk": OLD}, []),
        ({"on_disk": NEW}, ["undeployed_code"]),
        ({"on_disk": NEW, "is_deploying": True}, []),
        ({"link": "/current", "folder": "/41", "link_target": "/42"}, ["undeployed_code"]),
        ({"mixed": {"shop/carts": NEW}}, ["mixed_releases"]),
    ],
)
def test_mixed_releases_and_other_code_on_disk_are_warnings(fields, kinds):
    assert [
        one.kind for one in judge(Facts(9, ROWS, releases=ReleaseInfo(OLD, running=OLD, **fields)))
    ] == kinds


def test_changed_files_do_not_concern_a_tree_of_programs():
    rows = (*ROWS[:2], row("shop/web", "program"))
    assert judge(Facts(9, rows, releases=ReleaseInfo(OLD, on_disk=NEW))) == []
    assert "RELEASE" not in view.table(rows, 9)[0]


def test_a_comparison_is_reused_until_it_is_old_or_the_release_changes():
    last = LastComparison()
    assert [last.take_turn(1 + at) for at in (0, 1, COMPARE_SECONDS)] == [True, False, True]
    last.completed(ReleaseInfo(OLD, on_disk=OLD))
    assert last.completed(ReleaseInfo(OLD)).on_disk == OLD
    assert last.completed(ReleaseInfo(NEW)).on_disk == ""
    assert last.take_turn(2 + COMPARE_SECONDS)


def test_a_restart_has_a_note_unless_its_workers_run_the_code_on_disk():
    releases = ReleaseInfo(OLD, on_disk=NEW)
    assert old_code_notes(releases, [CARTS]) == []
    assert OLD in old_code_notes(releases, [CARTS, MODEL])[0]
    assert "no sources" in old_code_notes(ReleaseInfo(), [CARTS])[0]


def test_ps_top_and_the_dashboard_show_releases():
    head, *_, carts, model = view.table(ROWS, 9)
    assert head.index("RELEASE") == carts.index(NEW) == model.index(OLD)
    assert model.split()[6] == "killed"
    snapshot = NodeSnapshot(9, ROWS, releases=ReleaseInfo(OLD, running=OLD))
    for columns in (80, 130):
        screen = layout.render(layout.State(view.ASCII_LINES, snapshot), columns, 12, 9)
        lines = ["".join(text for text, _ in line) for line in screen]
        assert OLD in lines[0] and NEW in lines[4]
    assert f">{NEW}</td>" in pages.render(snapshot, None, 9)


def test_the_shared_trial_names_no_child():
    deploy = DeployInfo("deploy", release=NEW, step="trial")
    info = UpdateInfo("", ("shop",), "running", 2, 2, "shop", "on trial", 7, 5, deploy=deploy)
    assert describe(info, 9) == f"shop: deploy to {NEW}, the new processes are on trial (2s of 5s)"


def test_progress_prints_each_child_once_when_it_has_finished(capsys):
    carts = DeployedChild("shop/carts", "replace", 1, 1, 1)
    keys = DeployedChild("shop/keys", "replace", 4, 3, 3)
    progress = Progress(is_silent=False)
    printed = []
    for children in ((carts, keys), (carts, replace(keys, done=4))):
        progress.show(UpdateInfo("", (), "running", deploy=DeployInfo("deploy", children=children)))
        printed.append(capsys.readouterr().out)
    assert printed == [
        "shop/carts     replaced, state handed over\n",
        "shop/keys      4 of 4 replaced, state handed over by 3\n",
    ]


@pytest.mark.parametrize(
    ("changed", "advice"),
    [("package redis", "use `otp deploy`"), ("package ballot_otp_only", "restart the node")],
)
def test_a_new_version_of_otp_needs_a_restart(changed, advice):
    releases = ReleaseInfo(OLD, running=OLD, on_disk=NEW, changed=changed)
    (warning,) = judge(Facts(9, ROWS, releases=releases))
    assert f"({changed}); restore them, or {advice}" in warning.text
