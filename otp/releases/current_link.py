"""Resolves and switches the symbolic link that points to the current release.

A process gets its release's folder in place of the link, so it never follows a later deploy.
"""

from __future__ import annotations

import ctypes
import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress

from msgspec.structs import replace

from otp.core.protocol.release import is_within
from otp.core.system.files import sync
from otp.core.system.linux import libc
from otp.core.tree import EnvFile, WireChild, WireProbe

_BEFORE = r"""(?:^|(?<=[\s=:,;'"(<>|&])|(?<=^-\w)|(?<=://)|(?<=:///))"""
"""A path may begin in an option, a list, a URL or the script of a shell."""
_AFTER = r"""(?=$|[/\s:,;'")|&])"""
_BEFORE_RELATIVE = r"""(?:^|(?<=[\s=:,;'"(<>|&]))(?:\./)?"""


class ReleaseLink:
    """Rewrites the paths of a child that lead through the link of the option `release`.

    `cwd` and `search_path` are the working directory and the PATH that children inherit.
    """

    def __init__(self, link: str, cwd: str, search_path: str) -> None:
        parent, self._name = os.path.split(link)
        self._spellings = (link, os.path.join(os.path.realpath(parent), self._name))
        self._absolute = f"{_BEFORE}(?:{'|'.join(map(re.escape, self._spellings))}){_AFTER}"
        self._cwd = cwd
        self._search_path = search_path

    def _contains(self, path: str) -> bool:
        return any(is_within(path, link) for link in self._spellings)

    def in_text(self, text: str, folder: str, cwd: str = "") -> str:
        """Replaces the link in all paths of a text. Relative paths count only with a `cwd`."""
        if self._name not in text:
            return text
        pattern = self._absolute
        if cwd and not self._contains(cwd):
            relative = os.path.relpath(self._spellings[1], os.path.realpath(cwd))
            # Without a slash, it may be any word, as in `alembic current`.
            end = _AFTER if "/" in relative else "(?=/)"
            pattern += f"|{_BEFORE_RELATIVE}{re.escape(relative)}{end}"
        return re.sub(pattern, lambda _: folder, text)

    def is_used_by(self, program: WireChild) -> bool:
        """Whether the folder, the command or the variables of a program lead through the link."""
        cwd = program.cwd or self._cwd
        env_file = program.env_file or EnvFile("", {})
        env = env_file.values | program.env
        texts = (cwd, *program.command, *env.values(), *(file.path for file in env_file.files))
        if any(self.in_text(text, "", cwd) != text for text in texts):
            return True
        # An activated virtual environment is in the PATH of Redis, too.
        name = program.command[0]
        folders = () if "/" in name or "PATH" in env else self._search_path.split(os.pathsep)
        return any(self._contains(one) and os.path.exists(f"{one}/{name}") for one in folders)

    def with_env_files(self, spec: WireChild, folder: str) -> WireChild:
        """Returns a spec that reads the env files of this release folder."""
        if (files := spec.env_file) is None:
            return spec
        sources = tuple(replace(one, path=self.in_text(one.path, folder)) for one in files.sources)
        path = self.in_text(files.path, folder)
        return replace(spec, env_file=replace(files, path=path, sources=sources))

    def placed(self, spec: WireChild, folder: str) -> WireChild:
        """Returns a spec that runs in this release folder. Its env files must have been read."""

        def place(text: str) -> str:
            return self.in_text(text, folder, spec.cwd or self._cwd)

        env = {name: place(value) for name, value in spec.env.items()}
        if spec.kind == "program" and (search := place(self._search_path)) != self._search_path:
            env.setdefault("PATH", search)
        health = spec.health
        if health is not None:
            ready = _placed_probe(health.ready, place)
            health = replace(health, ready=ready, liveness=_placed_probe(health.liveness, place))
        return replace(
            spec,
            cwd=place(spec.cwd or (self._cwd if self._contains(self._cwd) else "")),
            command=tuple(map(place, spec.command)),
            stop_command=tuple(map(place, spec.stop_command)),
            env=env,
            health=health,
            limits=spec.limits and replace(spec.limits, stdin=place(spec.limits.stdin)),
        )

    def in_environ(self, environ: Mapping[str, str], folder: str) -> dict[str, str]:
        """Replaces the link in inherited variables, such as PYTHONPATH and VIRTUAL_ENV."""
        return {name: self.in_text(value, folder) for name, value in environ.items()}


def _placed_probe(probe: WireProbe | None, place: Callable[[str], str]) -> WireProbe | None:
    return probe and replace(probe, command=tuple(map(place, probe.command)))


# ---------------------------------------------------------------- switching the link
# The switch is atomic, so a node that starts at any moment finds a complete release.


def sync_folder(folder: str) -> None:
    """Writes the file system of a folder to disk. Blocks, and raises OSError.

    An fsync of each file would take much longer, since a virtual environment has thousands.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if libc.syncfs(descriptor):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
    finally:
        os.close(descriptor)


def move_link(link: str, folder: str) -> str:
    """Points the link to this folder, atomically and durably. Blocks.

    Raises OSError if the link is unchanged. Returns a warning if it has moved but is not synced.
    """
    os.stat(folder)  # a cleanup may have deleted it during the trial
    if os.path.realpath(link) == folder:
        return ""
    parent = os.path.realpath(os.path.dirname(link))
    # A relative link survives a move of the whole project, so keep the style that the user chose.
    is_absolute = os.path.islink(link) and os.path.isabs(os.readlink(link))
    # Several nodes may share one link, and in containers they may even have the same pid.
    temporary = os.path.join(parent, f".otp-link-{os.urandom(6).hex()}")
    os.symlink(folder if is_absolute else os.path.relpath(folder, parent), temporary)
    try:
        os.replace(temporary, link)
    except OSError:
        with suppress(OSError):
            os.remove(temporary)
        raise
    try:
        sync(parent)
    except OSError as error:
        return f"a power cut may move {link} back, since syncing it failed: {error.strerror}"
    return ""


def link_problem(link: str, folder: str) -> str:
    """Returns why `move_link` would fail, as far as that is known before any migration runs."""
    if os.path.realpath(link) == folder:
        return ""
    if os.path.lexists(link) and not os.path.islink(link):
        return f"{link} is not a symbolic link; replace it with a link to the running release"
    parent = os.path.dirname(link)
    if not os.access(parent, os.W_OK | os.X_OK):
        return f"cannot move the link {link}; give the node's user write access to {parent}"
    return ""
