"""What `otp run --only` and `--watch` change in a tree."""

from __future__ import annotations

import pytest

import otp
from otp.cli.run_options import only_paths
from otp.client.control.run_options import GIVE_UP, RunOptions, watched
from otp.spec.tree import paths

TREE = otp.loads("""
id: shop
children:
  - id: app
    parallel: true
    children:
      - {id: db, command: [x], autostart: false}
      - {id: cache, command: [x], depends_on: [db]}
      - {id: web, command: [x], depends_on: [cache], name: site}
  - {id: backup, command: [x], schedule: "0 3 * * *", watch: [/a]}
  - id: pool
    parallel: true
    children:
      - {id: db, command: [x]}
      - {id: w1, command: [x], depends_on: [db], watch: [/b]}
      - {id: w2, command: [x], replicas: 2}
      - {id: manual, command: [x], autostart: false}
""")


@pytest.mark.parametrize(
    ("words", "starting"),
    [
        (["app/web"], "app app/db app/cache app/web"),
        (["site"], "app app/db app/cache app/web"),
        (["shop/pool/w1"], "pool pool/db pool/w1"),
        (["pool"], "pool pool/db pool/w1 pool/w2"),
        (["pool,pool/manual"], "pool pool/db pool/w1 pool/w2 pool/manual"),
        (["app/db,backup", "pool/w2"], "app app/db backup pool pool/w2"),
    ],
)
def test_only_these_start_with_all_that_they_depend_on(words: list[str], starting: str) -> None:
    tree = RunOptions(only_paths(TREE, words)).applied_to(TREE)
    off = tuple(f"{path}/" for path, spec in paths(tree) if not spec.autostart)
    assert [path for path, _ in paths(tree) if not f"{path}/".startswith(off)] == starting.split()


def test_a_supervisor_that_is_left_out_keeps_its_children_for_otp_start() -> None:
    pool = RunOptions(("app/web", "removed")).applied_to(TREE).children[-1]
    assert not pool.autostart and pool.children == TREE.children[-1].children


def test_only_supervisors_of_watched_programs_wait() -> None:
    tree = RunOptions(watch=True).applied_to(TREE)
    assert (tree.give_up, tree.children[-1].give_up) == (None, GIVE_UP)
    assert watched(tree) == {"shop/pool/w1": ("/b",)}


def test_a_node_without_run_options_changes_no_tree() -> None:
    assert RunOptions.of({}).applied_to(TREE) is TREE
