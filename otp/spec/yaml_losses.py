"""Finds the places where YAML's own syntax would silently change a command or a variable.

A lone `!` is a tag, `&x` is an anchor, ` #3` begins a comment, and `1.10` is the number 1.1. In
other fields, such a loss gives an invalid value or does no harm.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

import yaml

from otp.spec.child_checks import start_facts
from otp.spec.field_checks import LocatedProblem, walk
from otp.spec.tree import ChildSpec, Supervisor, TopologySpec
from otp.spec.yaml_nodes import ListNode, MappingNode, Mark, Node, ScalarNode, events, is_null

_PASSED_ON = frozenset({"command", "stop_command", "check", "exec", "on_give_up", "env", "args"})
"""The fields whose values reach the user's program."""
_TIGHT_COMMENT = re.compile(r"[ \t]+#\S")
_TIGHT_ITEM = re.compile(r"[ \t]*,[ \t]+#\S")
_LINE_BREAK = re.compile("\r\n|[\n\r\x85\u2028\u2029]")
_QUOTE = "put the value in quotes"


def find_losses(text: str, file: str) -> dict[Mark, str]:
    """Returns what each scalar of a valid YAML text loses, if anything, by its place."""
    lines = _LINE_BREAK.split(text.removeprefix("\ufeff"))
    all_events = list(events(text))
    aliases = {event.anchor for event in all_events if isinstance(event, yaml.AliasEvent)}
    return {
        Mark.of(event, file): loss
        for event in all_events
        if isinstance(event, yaml.ScalarEvent) and (loss := _loss(event, lines, aliases))
    }


def _loss(event: yaml.ScalarEvent, lines: list[str], aliases: set[str | None]) -> str:
    """The messages leave out the value, since it may be a password."""
    if event.tag == "!":
        return f"YAML would drop this `!`: {_QUOTE}"
    if event.anchor and event.anchor not in aliases:
        return f"YAML would drop the word with `&`, as an anchor that nothing uses: {_QUOTE}"
    end = event.end_mark
    if not event.style and end and _TIGHT_COMMENT.match(lines[end.line], end.column):
        return f"YAML would cut this value at `#`: {_QUOTE}, or a space after the `#` of a comment"
    if end and _TIGHT_ITEM.match(lines[end.line], end.column):
        return "YAML would drop the next item: put it in quotes, or a space after a comment's `#`"
    return ""


def lost_words(
    node: Node, losses: Mapping[Mark, str], *, is_passed_on: bool = False
) -> Iterator[tuple[Mark, str]]:
    """Yields those of the `losses` that would reach a program."""
    if isinstance(node, ListNode):
        for item in node.items:
            yield from lost_words(item, losses, is_passed_on=is_passed_on)
    elif isinstance(node, MappingNode):
        for key, (_, value) in node.entries.items():
            if is_passed_on or not is_null(value):  # `env: #none` is only a comment
                yield from lost_words(value, losses, is_passed_on=is_passed_on or key in _PASSED_ON)
    elif is_passed_on and isinstance(node, ScalarNode) and node.mark in losses:
        yield node.mark, losses[node.mark]


def lost_texts(tree: Supervisor) -> Iterator[LocatedProblem]:
    """Yields the numbers and booleans in `args` whose parameters want text. The tree is valid."""
    topologies = tree.node.topologies if tree.node else {}
    places = [(place.where, place.spec) for place in walk(tree, (), "")]
    places += [(("node", "topologies", group), spec) for group, spec in topologies.items()]
    for where, spec in places:
        if isinstance(spec, ChildSpec | TopologySpec) and spec.args:
            start = start_facts(spec, imports=True)
            for name in start.text_parameters if start else ():
                for value in _numbers_in(spec.args.get(name)):
                    problem = f"`{name}` is annotated as text, but YAML reads {value!r} here"
                    yield (*where, "args", name), f"{problem}: {_QUOTE}"


def _numbers_in(value: object) -> Iterator[int | float]:
    if isinstance(value, int | float):
        yield value
    elif isinstance(value, Mapping | list | tuple):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _numbers_in(item)
