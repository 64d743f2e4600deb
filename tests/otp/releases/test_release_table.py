"""Which release a child gets, what a node forgets, and how a link becomes a folder."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from otp.core.protocol.release import Code, Project
from otp.core.tree import EnvFile, HealthConfig, WireChild, WireProbe
from otp.releases.current_link import ReleaseLink
from otp.releases.table import HISTORY_MAX, Release, ReleaseTable

LINK = ReleaseLink("/shop/current", "/shop", "/shop/current/bin:/bin")


@pytest.fixture
def table() -> ReleaseTable:
    return ReleaseTable(Release("first", Code("first", "first", Project(()))))


def add(table: ReleaseTable, name: str, setup: str = "") -> Release:
    return table.add(Code(name, name, Project(())), (), (), setup)


def test_the_nearest_pin_counts(table: ReleaseTable) -> None:
    a = add(table, "a")
    b = add(table, "b")
    table.pin("pool", a)
    table.pin("pool/1", b)
    assert [*map(table.at, ("pool/0", "pool/1", "pool/10", "pools"))] == [a, b, a, table.first]
    table.pin("pool", a)
    assert table.at("pool/1") is a
    assert table.is_mixed
    table.unpin_removed(lambda address: False)
    assert not table.is_mixed


def test_only_the_first_release_the_history_and_running_code_stay(table: ReleaseTable) -> None:
    of_a_job = add(table, "job")
    deleted = []
    for number in range(200):
        table.commit(add(table, str(number)))
        deleted += table.forget_others(table.in_use([of_a_job]))
    oldest = 199 - HISTORY_MAX
    assert [*table.known] == ["first", "job", *map(str, range(oldest, 200))]
    assert [code.name for code in deleted] == [*map(str, range(oldest))]
    table.commit(table.history[-1], back=True)
    assert (table.current.name, table.history[-1].name) == ("198", "197")


def test_another_setup_is_another_release_of_the_same_file(table: ReleaseTable) -> None:
    assert add(table, "first", "app:prepare").name == "first.2"
    assert table.forget_others(table.in_use([])) == []
    assert [*table.known] == ["first"]


@pytest.mark.parametrize(
    ("word", "placed"),
    [
        ("/shop/current", "/r/1"),
        ("--chdir=/shop/current/app", "--chdir=/r/1/app"),
        ("-I/shop/current", "-I/r/1"),
        ("/shop/current:/shop/current/lib", "/r/1:/r/1/lib"),
        ("cd '/shop/current'; exec ./current/web", "cd '/r/1'; exec /r/1/web"),
        ("current/worker", "/r/1/worker"),
        ("current", None),
        ("/shop/current.log", None),
        ("/old/shop/current/web", None),
        ("../current/web", None),
    ],
)
def test_the_link_is_replaced_only_in_paths(word: str, placed: str | None) -> None:
    spec = WireChild("a", kind="program", command=("sh", word))
    assert LINK.placed(spec, "/r/1").command[1] == (placed or word)
    assert LINK.is_used_by(spec) == (placed is not None)


def test_the_search_path_env_files_and_probes_are_pinned() -> None:
    health = HealthConfig(liveness=WireProbe("exec", command=("/shop/current/check",)))
    env_file = EnvFile("/shop/current/.env", {})
    spec = WireChild("a", kind="program", command=("web",), env_file=env_file, health=health)
    placed: Any = LINK.placed(LINK.with_env_files(spec, "/r/1"), "/r/1")
    assert placed.env == {"PATH": "/r/1/bin:/bin"}
    assert placed.env_file.path == "/r/1/.env"
    assert placed.health.liveness.command == ("/r/1/check",)


def test_an_inherited_path_includes_only_the_programs_in_it(tmp_path: Path) -> None:
    (tmp_path / "web").touch()
    link = ReleaseLink(str(tmp_path), "/", f"{tmp_path}:/bin")
    assert link.is_used_by(WireChild("a", kind="program", command=("web",)))
    assert not link.is_used_by(WireChild("a", kind="program", command=("redis-server",)))
