"""The values that a tree file has in every shell."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from otp.client.projects.tree_identity import LiteralTree, read
from otp.spec.yaml_nodes import FILE_BYTES_MAX

SHOP = LiteralTree("shop")


@pytest.mark.parametrize(
    ("text", "trees"),
    [
        (b"id: shop\nnode: {name: eu}", [LiteralTree("shop", "eu")]),
        (b"id: 007\nnode: {name: ~}", [LiteralTree("007")]),
        (b"id: shop\nnode: {name: 'eu-${SET}', release: '${UNSET:-current}'}", [SHOP]),
        (b"id: ${SET}\nnode: {<<: {name: eu}}", [LiteralTree("", "eu")]),
        (b"id: shop\nnode: [name]", [SHOP]),
        (b"id: shop\nchildren: [{start: 'missing:Class', typo: '${'}, {include: x}]", [SHOP]),
        (b"id: shop\n---\n---\nid: blog", [SHOP, LiteralTree("blog")]),
        (b"", []),
        (b"- id: shop", []),
        (b"id: shop\nchildren: [", []),
        (b"id: shop\n# \xff", []),
        (b"id: shop\nchildren: &all [*all]", []),
        pytest.param(b"id: shop\nx: " + b"[" * 5000, [], id="deep"),
        pytest.param(b"id: shop\n" + b"#" * FILE_BYTES_MAX, [], id="huge"),
    ],
)
def test_only_literal_values_are_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: bytes, trees: list[LiteralTree]
) -> None:
    monkeypatch.setenv("SET", "value")
    (tmp_path / "tree.yaml").write_bytes(text)
    assert read(str(tmp_path / "tree.yaml")) == trees


def test_the_release_is_relative_to_the_file_and_stays_a_link(tmp_path: Path) -> None:
    (tmp_path / "1").mkdir()
    (tmp_path / "1/tree.yaml").write_text("node: {release: .}")
    (tmp_path / "current").symlink_to("1")

    [tree] = read(str(tmp_path / "current/tree.yaml"))

    assert tree.release == str(tmp_path / "current")


@pytest.mark.parametrize("name", ["missing", "fifo", "."])
def test_only_a_regular_file_has_trees(tmp_path: Path, name: str) -> None:
    os.mkfifo(tmp_path / "fifo")
    assert read(str(tmp_path / name)) == []
