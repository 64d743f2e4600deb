"""Reads the few values of a tree file that lead to its node, releases and logs.

It imports none of the project's modules, follows no `include`, and ignores this shell's variables,
which may differ from those of the node. So it also works if the tree cannot be loaded.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping

import msgspec

from otp.core.errors import SpecError
from otp.core.system.safe_paths import NO_BLOCK, regular
from otp.core.system.typed_paths import absolute
from otp.spec import yaml_nodes
from otp.spec.yaml_nodes import MappingNode, Node, ScalarNode

_UNKNOWN = "\0"
"""Stands for the value of each variable. No id, name or path can contain it."""


class LiteralTree(msgspec.Struct, frozen=True):
    """The root's `id`, `node.name` and `node.release`. Each is empty if missing or not literal.

    `release` is an absolute path, with its links unresolved. `log_dir` is `node.logs.dir` as
    written.
    """

    id: str = ""
    name: str = ""
    release: str = ""
    log_dir: str = ""


def read(file: str) -> list[LiteralTree]:
    """Returns the trees in a YAML file. There are none if it cannot be read or parsed."""
    reader = yaml_nodes.Reader(_UnknownVariables())
    try:
        descriptor = os.open(file, os.O_RDONLY | NO_BLOCK)  # a FIFO would block
        with open(regular(descriptor, file), "rb") as stream:
            text = stream.read(yaml_nodes.FILE_BYTES_MAX + 1).decode()
        roots = [reader.read(document, file) for document in yaml_nodes.parse(text, file)]
    except OSError, ValueError, SpecError:
        return []

    trees = []
    for root in roots:
        if not isinstance(root, MappingNode):
            continue
        release = _literal(root, "node", "release")
        if release:
            release = absolute(os.path.join(os.path.dirname(file), release))
        name = _literal(root, "node", "name")
        log_dir = _literal(root, "node", "logs", "dir")
        trees.append(LiteralTree(_literal(root, "id"), name, release, log_dir))
    return trees


def _literal(node: Node, *keys: str) -> str:
    """Returns the text that these keys lead to, unless it contains a variable."""
    for key in keys:
        if not isinstance(node, MappingNode) or key not in node.entries:
            return ""
        node = node.entries[key].value

    if not isinstance(node, ScalarNode) or yaml_nodes.is_null(node) or _UNKNOWN in node.text:
        return ""
    return node.text


class _UnknownVariables(Mapping[str, str]):
    """An environment in which every variable is set, to `_UNKNOWN`.

    With an empty one, `${NAME:-default}` would become its default and look like a literal value,
    although the node may have had that variable.
    """

    def __getitem__(self, name: str) -> str:
        return _UNKNOWN

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0
