"""Children that stay stopped until somebody starts them: `otp stop --keep`."""

from __future__ import annotations

from pathlib import Path

import pytest

from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.kept import KeptStopped
from otp.supervisor.state_file import StateFile

POOL = WireSupervisor("pool", (WireChild("w1"), WireChild("w2")))


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OTP_RUNS_DIR", raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def test_kept_stops_survive_a_restart_of_the_node(tmp_path: Path) -> None:
    KeptStopped(StateFile("stopped", "a", "b")).add("pool/w1")
    again = KeptStopped(StateFile("stopped", "a", "b"))
    assert [child.autostart for child in again.without(POOL, "pool").children] == [False, True]
    assert again.without(POOL, "other") is POOL
    assert again.discard("pool/w1") and not again.discard("pool/w1")
    assert KeptStopped(StateFile("stopped", "a", "b")).without(POOL, "pool") is POOL
    assert not [*tmp_path.rglob("*.json")]


def test_nobody_is_told_what_the_node_cannot_remember(tmp_path: Path) -> None:
    (tmp_path / "otp").touch()
    kept = KeptStopped(StateFile("stopped", "a", "b"))
    errors: list[OSError | None] = []
    kept.add("pool/w1", errors.append)
    assert isinstance(errors[0], OSError)
    assert not kept.below("pool")


@pytest.mark.parametrize("content", ["", "{", "7", "[7]"])
def test_a_broken_file_keeps_no_node_from_starting(tmp_path: Path, content: str) -> None:
    file = StateFile("stopped", "a", "b")
    Path(file.path).parent.mkdir()
    Path(file.path).write_text(content)
    assert KeptStopped(file).below("pool") == set()


def test_each_tree_of_a_node_has_a_file_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STATE_DIRECTORY", "/var/lib/shop:/var/lib/other")
    assert StateFile("runs", "a", "of/b").path == "/var/lib/shop/runs-a@of%2Fb.json"


def kept_in(folder: Path | str) -> KeptStopped:
    return KeptStopped(StateFile("stopped", "local", "root", str(folder)))


def test_what_one_folder_keeps_counts_for_no_other(tmp_path: Path) -> None:
    kept_in("/a").add("pool/w1")
    assert kept_in("/a").below("pool") == {"w1"}
    assert kept_in("/b").below("pool") == kept_in("").below("pool") == set()
    assert kept_in("/a").discard("pool/w1")
    assert not [*tmp_path.rglob("*.json")]


def test_a_file_without_a_folder_counts_for_all_until_a_node_starts_the_child() -> None:
    kept_in("").add("pool/w1")
    first = kept_in("/a")
    kept_in("").add("later")
    first.add("pool/w2")
    assert (kept_in("/a").below("pool"), kept_in("/b").below("pool")) == ({"w1", "w2"}, {"w1"})
    assert first.discard("pool/w1")
    assert (kept_in("/a").below("pool"), kept_in("/b").below("pool")) == ({"w2"}, set())
    assert kept_in("/b").below("") == {"later"}


def test_times_of_jobs_stay_in_the_file_that_has_them() -> None:
    StateFile("runs", "local", "root").write({"old": 1})
    file = StateFile("runs", "local", "root", "/a")
    assert file.read(dict[str, int]) == {"old": 1}
    file.write({"old": 2, "new": 3})
    assert StateFile("runs", "local", "root", "/a").read(dict[str, int]) == {"old": 2, "new": 3}
    assert StateFile("runs", "local", "root", "/b").read(dict[str, int]) == {"old": 2}


def test_a_link_to_the_current_release_is_one_folder(tmp_path: Path) -> None:
    link = tmp_path / "current"
    link.symlink_to("1")
    kept_in(link).add("web")
    link.unlink()
    link.symlink_to("2")
    assert kept_in(link).below("") == kept_in(tmp_path / "2").below("") == {"web"}
