"""Finds the texts of an election file from which YAML's own syntax would silently drop a part.

`!Xam` is a tag, `&More` is an anchor, ` #3` begins a comment, and a comma ends a text in
`{..}`. In other fields, such a loss gives an invalid value or does no harm.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import yaml

_SHOWN_TO_VOTERS = ("title", "about", "candidates")
_PROPERTY = re.compile(r"!(?!!str\s)\S*|&(?P<anchor>[\w-]+)\S*")
_UNLIKE_A_COMMENT = re.compile(r"[ \t]+#(?:\S|[ \t]+\d)")


def cut_texts(source: str) -> Iterator[tuple[int, str]]:
    """Yields the line and the description of each loss in a valid YAML text."""
    events = yaml.parse(source, yaml.BaseLoader)
    aliases = {event.anchor for event in events if isinstance(event, yaml.AliasEvent)}
    seen = set[yaml.Node]()  # aliases can repeat a node very often

    def losses(node: yaml.Node, *, is_shown: bool) -> Iterator[tuple[int, str]]:
        if isinstance(node, yaml.ScalarNode):
            if is_shown and (loss := _loss(node, source, aliases)):
                yield node.start_mark.line + 1, loss
            return
        if node in seen:
            return
        seen.add(node)

        if isinstance(node, yaml.SequenceNode):
            for item in node.value:
                yield from losses(item, is_shown=is_shown)
            return
        assert isinstance(node, yaml.MappingNode)
        for key, value in node.value:
            between = source[key.end_mark.index : value.start_mark.index]
            if node.flow_style and value.value == "" and ":" not in between:
                text = f"{key.value!r} has no value, or a comma has cut it from the text before it"
                yield key.start_mark.line + 1, f"{text}; put quotes around text with a comma"
            yield from losses(value, is_shown=is_shown or key.value in _SHOWN_TO_VOTERS)

    if (root := yaml.compose(source, yaml.BaseLoader)) is not None:
        yield from losses(root, is_shown=False)


def _loss(node: yaml.ScalarNode, source: str, aliases: set[str | None]) -> str:
    first = _PROPERTY.match(source, node.start_mark.index)
    if first and first["anchor"] not in aliases:
        return f"YAML would drop {first[0]!r}; put quotes around the text"
    if node.style is None and _UNLIKE_A_COMMENT.match(source, node.end_mark.index):
        return (
            "YAML would drop the text from # onwards; put quotes around the text, also if a "
            "comment follows it"
        )
    return ""
