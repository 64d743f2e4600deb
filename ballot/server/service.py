"""`ballot serve --install`: the systemd unit that starts a server at each boot."""

from __future__ import annotations

import os
import pwd
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from ballot.cluster.node import NodeFile, node_tree
from ballot.cluster.topology import parse_node
from ballot.server.start import site_tree
from otp.client.service.systemd_unit import SYSTEM_PATH, Unit, stop_seconds
from otp.client.service.volumes import used_paths


@contextmanager
def as_service_user(folder: Path) -> Iterator[None]:
    """Lets root act as the folder's owner, so that the service can read the files it creates.

    It also gets the owner's state folder, which the service will use for its working keys.
    """
    owner = None
    if os.getuid() == 0 and folder.exists():
        with suppress(KeyError):  # `check_owner` refuses the folder of an unknown user
            owner = pwd.getpwuid(folder.stat().st_uid)
    if owner is None or owner.pw_uid == 0:
        yield
        return
    group = os.getegid()
    groups = os.getgroups()
    environ = dict(os.environ)
    try:
        os.environ["XDG_STATE_HOME"] = f"{owner.pw_dir}/.local/state"
        os.initgroups(owner.pw_name, owner.pw_gid)
        os.setegid(owner.pw_gid)
        os.setresuid(owner.pw_uid, owner.pw_uid, 0)
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setegid(group)
        os.setgroups(groups)
        del os.environ["XDG_STATE_HOME"]
        os.environ.update(environ)


def server_unit(folder: Path, file: NodeFile, *, system: bool) -> Unit:
    """Returns a unit of this user, or one of the `system` that runs as the folder's owner."""
    code = parse_node(file.name).data_centre.lower()
    tree = node_tree(file)
    tree = replace(tree, children=[*tree.children, *site_tree(folder, file).children])
    return Unit(
        name=f"ballot-{code}",
        description=f"Ballot: {file.web.name or code}",
        command=[sys.executable, "-P", "-m", "ballot", "serve", "--dir", str(folder)],
        stop_seconds=stop_seconds(tree),
        used_paths=tuple(used_paths(file)),
        folder=str(folder),
        path=f"{os.path.dirname(sys.executable)}:{SYSTEM_PATH}",
        system_user=folder.owner() if system else "",
    )
