"""Remembers where the symbolic links in a program's paths led, so that a rollback can go there.

A path may be anywhere in a word: `--config=current/app.ini`, `A:B`, or the script of `sh -c`. Only
a link that has moved is replaced. Resolving the others would change what the program does: the
`python` of a virtual environment is a link, too.
"""

from __future__ import annotations

import functools
import itertools
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from otp.core.system.inheritance import inherited
from otp.core.tree import WireChild, WireProbe

PATHS_MAX = 500
"""How many possible links of one program the node checks before each start."""
_BEGIN = re.compile(r"""(?:^|(?<=[\s=:,;'"`(<>|&@]))(?:-\w|//(?=/))?(?=[^\s=:,;'"`()<>|&])""")
_END = re.compile(r"""[/\s:,;'"`)<>|&]|$""")
_SEPARATOR = re.compile(r"""[\s:,;'"`)<>|&]|$""")
_QUOTE = re.compile(r"""[:'"\n]|$""")
_FOLDER_OPTION = re.compile(r"(^|\W)(cd|-C|[\w-]*(dir|directory|path|root|prefix|home))\W+$", re.I)
_INHERITED = ("PATH", "PYTHONPATH", "NODE_PATH", "CLASSPATH", "LD_LIBRARY_PATH", "VIRTUAL_ENV")
"""The node's own variables through which a program finds its code."""
_SYSTEM = re.compile(r"(/usr(/local)?)?(/s?bin|/games)?")
"""Folders that are in every PATH and never move. Checking them would slow down each restart."""


def links_of(spec: WireChild, folder: str) -> dict[str, str]:
    """Returns the links that a program in this folder names, each with the place it leads to."""
    if spec.kind != "program":
        return {}
    paths = _candidates(_texts(spec, _INHERITED), folder)
    return {path: os.path.realpath(path) for path in paths if os.path.islink(path)}


def own_paths(spec: WireChild, folder: str) -> tuple[str, ...]:
    """Returns the possible links in the spec itself, without those in the node's variables."""
    return _candidates(_texts(spec, ()), folder)


def pinned(spec: WireChild, folder: str, links: Mapping[str, str]) -> WireChild:
    """Returns the spec with the earlier targets of those `links` that have moved since."""
    moved = {
        link: target
        for link, target in links.items()
        if os.path.lexists(link) and os.path.realpath(link) != target
        # A rotated log or certificate is no release: once the old file is gone, the new one counts.
        if os.path.exists(target) or not os.path.isfile(link)
    }

    def pin(before: str, text: str) -> str:
        parts = []
        done = 0
        for begin, end in _spans(before, text):
            if begin >= done and (target := moved.get(os.path.join(folder, text[begin:end]))):
                if not os.path.isabs(text[begin:end]):  # the folders above may need quotes
                    target = os.path.join(os.curdir, os.path.relpath(target, folder or os.curdir))
                parts += [text[done:begin], target]
                done = end
        return "".join((*parts, text[done:]))

    return _with_texts(spec, pin, _INHERITED) if moved else spec


def forget_paths() -> None:
    """Empties the cache of paths, which would otherwise fill up with those of old releases."""
    _candidates.cache_clear()


@functools.lru_cache(maxsize=256)
def _candidates(texts: tuple[tuple[str, str], ...], folder: str) -> tuple[str, ...]:
    paths = (text[begin:end] for before, text in texts for begin, end in _spans(before, text))
    found = {os.path.join(folder, path) for path in itertools.islice(paths, PATHS_MAX)}
    return tuple(sorted(itertools.filterfalse(_SYSTEM.fullmatch, found)))


def _spans(before: str, text: str) -> Iterator[tuple[int, int]]:
    """Yields where each possible path and the folders above it begin and end, outermost first.

    `before` is the previous argument, or the name of the variable.
    """
    for match in itertools.islice(_BEGIN.finditer(text), PATHS_MAX):
        begin = match.end()
        may_have_spaces = begin == 0 or text[begin - 1] in "=:'\""
        last = (_QUOTE if may_have_spaces else _SEPARATOR).search(text, begin)
        assert last is not None, "the end of the text matches"
        # A plain word is seldom a path, as in `alembic current`.
        is_path = bool(_FOLDER_OPTION.search(f"{before} {text[:begin]}"[-40:]))
        for end in _END.finditer(text, begin + 1, last.start()):
            if is_path or {"/", "."} & {*text[begin : end.end()]}:
                yield begin, end.start()


def _texts(spec: WireChild, variables: Sequence[str]) -> tuple[tuple[str, str], ...]:
    texts: list[tuple[str, str]] = []

    def collect(before: str, text: str) -> str:
        texts.append((before, text))
        return text

    _with_texts(spec, collect, variables)
    return tuple(texts)


def _with_texts(
    spec: WireChild, change: Callable[[str, str], str], variables: Sequence[str]
) -> WireChild:
    """Passes every text that may contain a path through `change`, with the word before it.

    That includes these `variables` of the node, if the program inherits them.
    """

    def words(command: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(map(change, ("", *command), command, strict=False))

    def probe(check: WireProbe | None) -> WireProbe | None:
        return check and replace(check, command=words(check.command))

    command = words(spec.command)
    env = {}
    of_node = inherited(spec)
    for name in variables:
        value = "" if name in spec.env else of_node.get(name, "")
        if value and (changed := change(name, value)) != value:
            env[name] = changed
    env |= {name: change(name, value) for name, value in spec.env.items()}
    health = spec.health
    if health is not None:
        health = replace(health, ready=probe(health.ready), liveness=probe(health.liveness))
    limits = spec.limits and replace(spec.limits, stdin=change("", spec.limits.stdin))
    stop = words(spec.stop_command)
    return replace(spec, command=command, stop_command=stop, env=env, health=health, limits=limits)
