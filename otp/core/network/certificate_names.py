"""The nodes that a certificate is for. Unlike `node_tls`, this module does not load `ssl`."""

from __future__ import annotations

import msgspec


class NodeNames(msgspec.Struct, frozen=True):
    """The `names` in a certificate, and the `prefixes` of its patterns, such as `otp://web-*`.

    Nodes that share a pattern can impersonate each other, so only those with `discover` accept one.
    """

    names: frozenset[str] = frozenset()
    prefixes: frozenset[str] = frozenset()
    accepts_patterns: bool = False

    def covers(self, node: str) -> bool:
        """Returns whether the certificate proves this name."""
        return node in self.names or (self.accepts_patterns and self._matches(node))

    def pattern_advice(self, node: str) -> str:
        """Returns the end of the error message for a name that only a pattern would cover."""
        if not self._matches(node):
            return ""
        return "; a pattern counts only on a node with `discover: true` in `cluster`"

    def _matches(self, node: str) -> bool:
        return node.startswith(tuple(self.prefixes))

    def __str__(self) -> str:
        return ", ".join(sorted(self.names)) or "no node"
