"""Lets a command find the modules of a running node, whichever shell it is typed in."""

from __future__ import annotations

import glob
import os
import shlex
import site
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from importlib.machinery import ModuleSpec
from importlib.util import find_spec

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes import previous_release
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects import project
from otp.client.projects.origin import PYTHON_VERSION, Origin
from otp.core.errors import OtpError, Undecodable
from otp.core.node_files import run_marker
from otp.core.protocol.release import is_within
from otp.core.requests import Declared, Environment, GetDeclared, GetEnvironment
from otp.core.system.typed_paths import absolute


def is_ours(control: ControlConnection) -> bool:
    """Whether the node has our user. Any other user must not choose code for this process."""
    try:
        return os.stat(f"/proc/{control.node_pid()}").st_uid == os.geteuid()
    except OSError:  # it is in another container
        return False


def node_environment(control: ControlConnection) -> tuple[dict[str, str], str]:
    """Returns the variables that the node was started with, and its folder. Raises CodeError.

    The node is asked, since /proc hides both from its own user if the node has a capability.
    """
    try:
        found: Environment = control.ask(GetEnvironment(), timeout=ANSWER_SECONDS_MAX)
    except Undecodable:
        found = previous_release.read_environment(control.node_pid())
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in found.variables.items()}
    return variables, os.fsdecode(found.cwd)


def node_environ(control: ControlConnection) -> dict[str, str]:
    """Returns the variables that the node was started with. Raises CodeError."""
    return node_environment(control)[0]


def usable_origin(control: ControlConnection, declared: Declared) -> Origin | None:
    """Returns the origin of a node whose modules this process can import."""
    origin = Origin.of(declared.fixed)
    is_usable = origin and origin.python_version == PYTHON_VERSION and is_ours(control)
    return origin if is_usable else None


def as_node_names(control: ControlConnection, file: str) -> str:
    """Returns the node's own name for its tree file, if that is in a release. Others stay.

    Without the link in its name, `../data` in the file would be another folder. So this raises
    OtpError for the file of another release, which would start durable children without their data.
    """
    mark = run_marker.read(control.run_dir)
    if mark is None or not os.path.exists(file):
        return file
    if absolute(file) == mark.file:
        return file
    origin = Origin.of(control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).fixed)
    if origin is None or not is_within(mark.file, origin.release):
        return file
    if project.is_same(file, mark.file):
        return mark.file
    if os.path.islink(origin.release):
        real = os.path.realpath(file)
        folder = real.removesuffix(mark.file.removeprefix(origin.release))
        releases = os.path.dirname(os.path.realpath(origin.release))
        if folder != real and os.path.dirname(folder) == releases:
            raise OtpError(
                f"{file} belongs to another release; specify {mark.file} for the running one, or "
                f"switch with `otp deploy {shlex.quote(folder)}` (--dry-run shows the changes)"
            )
    return file


@contextmanager
def searching(path: Iterable[str]) -> Iterator[None]:
    """Also finds modules in these folders, without a lasting change of `sys.path`."""
    added = [folder for folder in dict.fromkeys(path) if folder not in sys.path]
    sys.path += added
    try:
        yield
    finally:
        sys.path[:] = [folder for folder in sys.path if folder not in added]


class ReleaseModules:
    """While open, imports fall back on the node's release, as for a reply with a class of the app.

    Most calls need none of them, so only the first missing module costs a request.
    """

    def __init__(self, run_dir: str) -> None:
        self._run_dir = run_dir
        self._has_asked = False
        sys.meta_path.append(self)

    def close(self) -> None:
        sys.meta_path.remove(self)

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: object = None
    ) -> ModuleSpec | None:
        if self._has_asked or path is not None:
            return None
        self._has_asked = True
        origin = None
        with suppress(OtpError), closing(ControlConnection.of(self._run_dir)) as control:
            origin = usable_origin(control, control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX))
        if origin is None or not (origin.release or origin.python):
            return None
        sys.path += [folder for folder in origin.path if folder not in sys.path]
        if origin.python:
            prefix = glob.escape(os.path.dirname(os.path.dirname(origin.python)))
            for folder in glob.glob(f"{prefix}/lib/python*/site-packages"):
                site.addsitedir(folder)
        return find_spec(name)
