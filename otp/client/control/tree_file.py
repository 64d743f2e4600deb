"""Checks a node's tree file: whether the next start could load it, and whether the node runs it.

It imports none of the app's code, since a status must be quick and have no side effects.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress

from otp.client.control.node_code import node_environ
from otp.client.control.production import marked_like, production_notes
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects.origin import OTP_VERSION, Origin
from otp.core.errors import OtpError, SpecError
from otp.core.imports import importer
from otp.core.protocol.release import CodeError, is_within, moved
from otp.core.requests import Condition, Declared
from otp.core.system.safe_paths import NO_BLOCK
from otp.core.text import without_urls
from otp.core.tree import WireChild
from otp.spec.tree import Supervisor

PEEK_BYTES = 1 << 20
"""A larger file is always loaded."""


def tree_conditions(
    control: ControlConnection, declared: Declared, file: str, *, started: float, is_updating: bool
) -> Iterator[Condition]:
    """Yields what is wrong with the file that a node has read when it `started`."""
    origin = Origin.of(declared.fixed)
    if origin is None or not (file := _file_of(origin, file)):
        return
    is_upgraded = origin.otp_version != OTP_VERSION
    if not is_upgraded and _is_as_loaded(file, started):
        return
    try:
        environ = importer.without_python_path(origin.before_imports(node_environ(control)))
    except CodeError:  # with other variables, the result would mean nothing
        return
    # Only now, since health checks must start fast.
    from otp.client.starting.fixed_options import option_notes
    from otp.spec.loader import load_with_files

    try:
        tree, files = load_with_files(file, tree=origin.tree, environ=environ)
    except SpecError as error:
        effect = "its file no longer loads, so the next start would fail (see `otp check`)"
        # After a typo in `alerts`, the error may quote the secret URL.
        yield Condition("invalid_tree", f"{effect}: {without_urls(str(error.problems[0]))}")
        return
    # Flags and `otp scale` also make a node differ from its file.
    if is_updating or is_upgraded or not any(_is_written(one, started) for one in files):
        return
    if differs(declared, tree):
        text = f"{file} has changed since it was loaded; see `otp diff`, then reload or deploy"
        yield Condition("changed_tree", text)
    for text in production_notes(declared, tree) + option_notes(declared, tree.node):
        yield Condition("changed_option", text)


def _file_of(origin: Origin, file: str) -> str:
    """Returns the YAML file that the next start would read, or "". The last one has read `file`."""
    if file.startswith(("/dev/stdin", "/dev/fd/", "/proc/")):  # here, that is another file
        return ""
    if os.path.islink(origin.release) and is_within(file, origin.first):
        return moved(file, origin.first, origin.release)
    return file


def _is_written(file: str, since: float) -> bool:
    """Uses the time of the inode's last change, which `mv` and `rsync` cannot keep."""
    try:
        return max(os.stat(file).st_ctime, os.lstat(file).st_ctime) >= since
    except OSError:
        return True


def _is_as_loaded(file: str, started: float) -> bool:
    """Whether the node has started from this very text. That spares most checks the parser."""
    if not _is_written(file, started):
        with suppress(OSError), open(os.open(file, os.O_RDONLY | NO_BLOCK), "rb") as stream:
            text = stream.read(PEEK_BYTES)
            return len(text) < PEEK_BYTES and b"include" not in text
    return False


def differs(declared: Declared, tree: Supervisor) -> bool:
    """Whether a reload would change anything, other than for new code or `otp scale`."""
    from msgspec.structs import replace

    from otp.client.control.previous_release import as_known
    from otp.client.control.reload import align, spelled_like
    from otp.client.control.run_options import RunOptions
    from otp.client.starting.fixed_options import cluster_of
    from otp.spec import encode
    from otp.spec.diff import merged, plan
    from otp.spec.replicas import expanded
    from otp.spec.scaling import with_scaling

    def with_code(was: WireChild, now: WireChild) -> WireChild:
        if not (was.payload and now.payload):
            return now
        of_code = ("kind", "takes_replica", "extra", "modules")
        return replace(now, **{field: getattr(was, field) for field in of_code})

    old = expanded(declared.tree)
    tree = RunOptions.of(declared.fixed).applied_to(tree)
    try:
        new = expanded(encode.tree(tree, cluster_of(declared), imports=False))
        new = with_scaling(new, old, declared.file_sizes)
        new = as_known(declared, new, True, False)
        new = spelled_like(old, align(old, merged(old, new, with_code)), declared.folder)
        return bool(plan(old, marked_like(declared, new)))
    except OtpError, ValueError:  # such as an unknown user, or another root: `otp diff` says so
        return True
