"""Recognises release folders, and tracks a node that was started inside a link to one."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.core.protocol.frames import NodeConfig
from otp.core.system.typed_paths import absolute
from otp.core.tree import WireChild

_RELEASE = re.compile(
    r"""
      v?\d+                                               # 41, v7, 20261227093000
    | v?\d+(\.\d+)+                                       # v1.2
      ([-.]?((alpha|beta|rc|pre|post|dev)(\.?\d+)?|[ab]\d+))*  # 1.2.0-rc.1, 1.2b3
      ([-+]\d+)?                                          # 1.2.0-3, with the number of a build
    | v?\d{4}[-_.]?\d\d[-_.]?\d\d                         # 2026-12-27
      ([-_.T\ ]\d+([-_.:]\d+)*(Z|\+\d\d:?\d\d)?)?         # 2026-12-27T09:30:00Z
    """,
    re.VERBOSE | re.ASCII | re.IGNORECASE,
)
"""A version or a timestamp. Any other word may name a project, as in `01-shop` and `02-blog`."""


def are_releases(folder: str, other: str) -> bool:
    """Whether two folders have the same parent, and versions or timestamps as their whole names.

    They need not exist, since deploys delete old releases.
    """
    paths = _real(folder), _real(other)
    return paths[0].parent == paths[1].parent and all(_RELEASE.fullmatch(p.name) for p in paths)


def looks_like_release(folder: str) -> bool:
    """Whether the whole name of a folder is a version or a timestamp."""
    return bool(_RELEASE.fullmatch(os.path.basename(folder)))


def names_switched_link(arguments: Sequence[str], cwd: str, before: str) -> bool:
    """Whether `cwd` has left the folder `before` through a link that one of the arguments names.

    A folder of the release counts as well, such as `current/src`. A file does not: a program that
    only has its log or its settings there would keep running the old code.
    """
    switched = {
        link
        for link in _links(cwd)
        if _real(cwd).is_relative_to(_real(link)) and not Path(before).is_relative_to(_real(link))
    }
    paths = {os.path.normpath(os.path.join(before, path)) for path in _possible_paths(arguments)}
    return any(
        _real(path).is_relative_to(_real(link))
        for path in filter(os.path.isdir, paths)
        for link in switched & _links(path)
    )


def _possible_paths(arguments: Sequence[str]) -> Iterator[str]:
    """Yields PATH of `PATH`, `--dir=PATH`, `-dPATH` and `PATH:PATH`, also in a shell's script."""
    for argument in arguments:
        words = [argument]
        with suppress(ValueError):  # an unmatched quote, so it is no script
            words += shlex.split(argument)
        for word in words:
            value = re.sub(r"^([\w.-]+=|-\w)", "", word)
            yield value
            yield from re.split("[,:]", value)


def _links(path: str) -> set[Path]:
    """The symbolic links in a path, each spelled the same however its folder was reached."""
    steps = (Path(path), *Path(path).parents)
    return {_real(step.parent) / step.name for step in steps if os.path.islink(step)}


def _real(path: str | Path) -> Path:
    return Path(os.path.realpath(path))


# ---------------------------------------------------------------- node folder
# The folder of children without `cwd`, in a node that was started inside a link.


class NodeFolder(msgspec.Struct, frozen=True):
    """Gives children their working directory if the node was started inside a symbolic link.

    `typed` is the path with the link, and `real` is where it led. Both are empty without a link.
    """

    typed: str = ""
    real: str = ""

    @classmethod
    def of(cls, config: NodeConfig) -> NodeFolder:
        """Returns the folder of this process. Children of a script simply share its folder."""
        is_deployed = os.path.islink(config.release)  # then `ReleaseManager` chooses the folders
        if (config.folder or config.reload) and not is_deployed:
            with suppress(OSError):  # the folder was deleted
                real = os.getcwd()
                for typed in (absolute(), config.folder):  # a service has no $PWD
                    if typed and typed != real and os.path.realpath(typed) == real:
                        return cls(typed, real)
        return cls()

    def applied_to(self, spec: WireChild) -> WireChild:
        """Returns the spec with this folder as its `cwd`, unless it has its own."""
        if spec.cwd or not self.typed or not os.path.isdir(self.typed):
            return spec
        if spec.limits and spec.limits.user and os.path.realpath(self.typed) == self.real:
            return spec  # another user can inherit a folder that it could not reach by its path
        return msgspec.structs.replace(spec, cwd=self.typed)

    def has_left(self, spec: WireChild, folder: str) -> bool:
        """Whether the link has moved since a process of this spec started in `folder`."""
        cwd = spec.cwd or (self.typed if spec.kind == "program" else "")
        is_inside = self.typed and f"{cwd}/".startswith(f"{self.typed}/")
        return bool(is_inside and folder and os.path.realpath(cwd) != folder)
