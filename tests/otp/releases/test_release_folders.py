"""Release folders, links to them, and the state that they share."""

from __future__ import annotations

import json

import pytest

from otp.core.tree import WireChild, WireSupervisor
from otp.releases.folders import are_releases, names_switched_link
from otp.supervisor.kept import KeptStopped
from otp.supervisor.state_file import StateFile

VERSIONS = ["42", "v7", "v1.2", "1.10.3", "1.2.0-rc.1", "1.2b3", "0.3.0.dev0", "1.2.0-3"]
TIMES = ["20261227093000", "20261227-0930", "2026-12-27", "2026-12-27T09:30:00Z", "2026_12_27_2"]
PROJECTS = ["shop", "01-shop", "2fa", "3b", "v2ray", "1.2-blog", "shop-42", "2026-12-27-talk", "v"]


@pytest.mark.parametrize("name", [*VERSIONS, *TIMES, *PROJECTS])
def test_the_whole_name_of_a_release_is_a_version_or_a_timestamp(name):
    folders = "/shop/41", f"/shop/{name}"
    assert are_releases(*folders) == are_releases(*reversed(folders)) == (name not in PROJECTS)


def test_releases_lie_side_by_side_once_links_are_followed(tmp_path):
    (tmp_path / "current").symlink_to("releases/41")
    assert are_releases(f"{tmp_path}/current", f"{tmp_path}/releases/42")
    assert not are_releases("/shop/41", "/blog/42")
    assert not are_releases("/home/1001/app", "/home/1002/app")


@pytest.mark.parametrize(
    ("argument", "names_it"),
    [
        ("TOP/current", True),
        ("TOP/current/", True),
        ("TOP/current/src", True),
        ("--chdir=TOP/current", True),
        ("-pTOP/current", True),
        ("/lib,TOP/current", True),
        ("exec server --chdir 'TOP/current' app", True),
        ("TOP/alias/current", True),
        ("../../current", True),
        (".", False),
        ("current", False),
        ("it's", False),
        ("TOP/42", False),
        ("TOP/alias", False),
        ("TOP/current-docs", False),
        ("TOP/current/settings.py", False),
        ("TOP/current/logs", False),
    ],
)
def test_which_arguments_name_the_switched_link(tmp_path, argument, names_it):
    top = tmp_path.resolve() / "my shop"
    for folder in ("42/src", "current-docs", "logs"):
        (top / folder).mkdir(parents=True)
    (top / "42/settings.py").touch()
    for link, target in (("current", "42"), ("alias", "."), ("42/logs", "../logs")):
        (top / link).symlink_to(target)
    arguments = [argument.replace("TOP", str(top))]
    assert names_switched_link(arguments, f"{top}/alias/current/src", f"{top}/41/src") == names_it


# ---------------------------------------------------------------- saved state


@pytest.fixture
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))
    return tmp_path


def kept(release, root="shop"):
    return KeptStopped(StateFile("stopped", "local", root, f"/shop/{release}"))


def save_as_0_2_0(state, kind, release, content):
    file = state / f"{kind}-local@shop@{release:08}.json"
    file.write_text(json.dumps({"folder": f"/shop/{release}", "content": content}))
    return file


def test_only_releases_with_the_same_root_share_kept_children(state):
    kept(41).add("billing")
    assert kept(42).below("") == {"billing"}
    assert kept(42, root="blog").below("") == kept("staging").below("") == set()


def test_files_of_earlier_versions_count_until_any_release_starts_the_child(state):
    (state / "stopped-local@shop.json").write_text('["web"]')
    first = save_as_0_2_0(state, "stopped", 41, ["billing", "import"])
    save_as_0_2_0(state, "stopped", 42, ["billing", "mail"])
    assert kept(42).below("") == kept(43).below("") == {"web", "billing", "import", "mail"}
    assert kept(43).discard("billing")
    assert kept(41).below("") == {"web", "import", "mail"}
    assert json.loads(first.read_text()) == {"folder": "/shop/41", "content": ["import"]}
    for id in ("web", "import", "mail"):
        assert kept(43).discard(id)
    assert not [*state.glob("*.json")]


def test_releases_that_run_at_once_keep_the_entries_of_each_other(state):
    kept(41).add("billing")
    old = kept(41)
    new = kept(42)
    old.add("mail")
    new.add("web")
    new.discard("billing")
    assert kept(43).below("") == {"mail", "web"}


def test_the_latest_run_of_a_job_counts_whichever_release_saved_it(state):
    save_as_0_2_0(state, "runs", 41, {"backup": 9, "report": 1})
    save_as_0_2_0(state, "runs", 42, {"backup": 5, "report": 7})
    file = StateFile("runs", "local", "shop", "/shop/42")
    assert file.read(dict[str, int]) == {"backup": 9, "report": 7}
    file.write({"backup": 12})
    assert StateFile("runs", "local", "shop", "/shop/41").read(dict[str, int]) == {"backup": 12}


def test_a_child_is_kept_elsewhere_only_if_the_tree_has_it_and_does_not_keep_it(state):
    for id in ("billing", "mail", "legacy"):
        kept("blue").add(id)
    kept("green").add("mail")
    tree = WireSupervisor("shop", (WireChild("web"), WireChild("billing"), WireChild("mail")))
    assert [*kept("green").elsewhere(tree)] == [("billing", "/shop/blue")]
