"""What a user learns of other users' nodes, and which of them keep a tree from starting."""

import os
from contextlib import ExitStack

import msgspec
import pytest

from otp.client.projects import other_copies
from otp.core.errors import OtpError
from otp.core.node_files import announcement, run_marker
from tests.support.errors import raises

MATE = 200_123


@pytest.fixture
def announce(home, tmp_path, monkeypatch):
    """Lets a node of some user run a file. The announcement passes through the kernel."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PWD", str(tmp_path))

    def run(uid, file, **fields):
        mark = run_marker.Marker("shop", file=str(file), started_in=b"/nowhere", **fields)
        run_marker.write(str(tmp_path), mark)
        with ExitStack() as stack:
            before = announcement.announced()
            announcement.announce(str(tmp_path), stack)
            [node] = [
                n for n in announcement.announced() if n.pid == os.getpid() and n not in before
            ]
        assert node.uid == os.geteuid()
        assert node not in announcement.announced()

        nodes = [msgspec.structs.replace(node, uid=uid)]
        monkeypatch.setattr(other_copies, "announced", lambda: nodes)
        return nodes

    return run


@pytest.mark.parametrize(
    ("uid", "file_mode", "folder_mode", "blocks"),
    [
        (0, 0o644, 0o755, True),
        (os.geteuid(), 0o444, 0o755, True),
        (MATE, 0o644, 0o755, False),
        (MATE, 0o664, 0o775, False),
        (MATE, 0o666, 0o755, True),
        (MATE, 0o644, 0o777, True),
        (MATE, 0o644, 0o1777, False),
    ],
)
def test_only_a_user_who_can_change_the_tree_blocks_its_start(
    announce, project, uid, file_mode, folder_mode, blocks
):
    file = project / "supervisors.yaml"
    file.chmod(file_mode)
    project.chmod(folder_mode)
    announce(uid, file)

    if blocks:
        with raises(OtpError, "already running as node shop", "--name"):
            other_copies.check_start(str(file), "shop", is_project=False)
    else:
        [warning] = other_copies.check_start(str(file), "shop", is_project=False)
        assert f"of user {MATE}" in warning


def test_another_file_or_another_node_of_the_file_is_no_copy(announce, project):
    file = project / "supervisors.yaml"
    announce(0, file)

    assert other_copies.check_start(str(project / "counter.py"), "shop", is_project=False) == []
    assert other_copies.check_start(str(file), "green", is_project=False) == []


def test_a_node_is_still_found_after_a_deploy(announce, tmp_path):
    for number in "12":
        (tmp_path / "releases" / number).mkdir(parents=True)
        (tmp_path / "releases" / number / "supervisors.yaml").touch()
    link = tmp_path / "current"
    link.symlink_to("releases/1")
    nodes = announce(0, link / "supervisors.yaml", release=str(link))
    link.unlink()
    link.symlink_to("releases/2")

    for folder in (tmp_path, link):
        os.chdir(folder)
        assert other_copies.meant(nodes, None, "") == nodes
    for folder in (link, tmp_path / "releases/2"):
        with raises(OtpError, "already running"):
            other_copies.check_start(str(folder / "supervisors.yaml"), "local", is_project=False)


@pytest.mark.parametrize("fields", [b"", b"x/0/a/b/c/d/e/shop", b"1/0/a/b/c/d/e/\x1b[2J", b"1/0/a"])
def test_a_malformed_announcement_is_ignored(fields):
    assert announcement.parse(fields, MATE) is None
