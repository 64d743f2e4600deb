"""The systemd unit of a program that becomes a node: its text and its file."""

from __future__ import annotations

import glob
import graphlib
import math
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.client.service.other_user import find_account
from otp.client.service.volumes import mount_points, mount_unit, required_paths
from otp.core.errors import OtpError
from otp.core.system.files import PUBLIC, make_folder, write_file
from otp.spec.tree import ChildSpec, Supervisor

MARK = "# Written by `otp install-service`, which may overwrite this file."
STOP_MARGIN_SECONDS = 10
"""How much longer systemd waits than the children need to exit."""
RESTART_SECONDS = 2
"""The pause before systemd restarts a node. Without a start limit, its 100 ms are a busy loop."""
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH that systemd sets. The programs of the virtual environment come first."""
SYSTEM_FOLDER = Path("/etc/systemd/system")
SYSTEM_UID_MAX = 999
"""logind deletes the shared memory of users with a higher id when they log out."""
NODE_NAME_KEY = "X-OtpNodeName"
"""Records the node's name for later installations. systemd ignores keys that begin with X-."""
_START = re.compile(r'^ExecStart=.* -m \w+ \w+(?: --\w+)? ("(?:\\.|[^"\\])*"|\S+)', re.MULTILINE)
"""Finds what a unit runs: the file or folder that is the first argument of its command."""
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class Unit(msgspec.Struct, frozen=True, kw_only=True):
    """A service whose `command` runs a tree.

    - folder, path: its working directory, and its PATH
    - system_user: the user of a unit of the system. Without one, the unit belongs to this user
    - stop_seconds: how long the tree may take to stop
    - used_paths: the files and folders whose volumes it waits for
    - optional_volumes: the mount points among those volumes without which it starts, too
    - reload_command: applies a changed file. The node's pid is appended to it
    """

    name: str
    description: str
    command: list[str]
    stop_seconds: float
    folder: str
    path: str
    system_user: str = ""
    env_file: str = ""
    node_name: str = ""
    used_paths: tuple[str, ...] = ()
    optional_volumes: tuple[str, ...] = ()
    reload_command: tuple[str, ...] = ()

    def required_volumes(self) -> list[str]:
        """Returns the mount points without which it does not start, except for /."""
        return mount_points(self._required_paths(), noauto=bool(self.system_user))

    def _own_paths(self) -> list[str]:
        return [*filter(os.path.isabs, (self.folder, self.env_file, *self.command))]

    def _required_paths(self) -> list[str]:
        return required_paths([*self._own_paths(), *self.used_paths], self.optional_volumes)

    def _wanted_volumes(self) -> list[str]:
        """Returns the optional volumes, and those inside them. Raises OtpError for a wrong one."""
        own = mount_points(required_paths(self._own_paths()), noauto=True)
        used = mount_points(required_paths(self.used_paths), noauto=True)
        for volume in self.optional_volumes:
            problem = f"{volume} cannot be an optional volume"
            if volume == "/" or volume in own:
                raise OtpError(f"{problem}: the node needs its own files there in order to start")
            if volume not in used:
                choices = ", ".join(other for other in used if other not in own)
                advice = f"use one of {choices}" if choices else "mount it, or add it to /etc/fstab"
                raise OtpError(f"{problem}: it is not a mount point that the tree uses; {advice}")
        return [path for path in used if any(map(Path(path).is_relative_to, self.optional_volumes))]

    def text(self) -> str:
        """Returns the content of its file. Raises OtpError for a value that it cannot hold."""
        seconds = self.stop_seconds + STOP_MARGIN_SECONDS
        system = bool(self.system_user)
        wanted = " ".join(map(mount_unit, self._wanted_volumes()))
        required = self._required_paths()
        reload = f"ExecReload={' '.join(map(_quote, self.reload_command))} $MAINPID"
        lines = [
            MARK,
            "[Unit]",
            f"Description={_description(self.description)}",
            # The manager of a user does not know this target.
            *(f"{key}=network-online.target" for key in ("After", "Wants") if system),
            *(f"RequiresMountsFor={_quote_path(path)}" for path in required),
            # `WantsMountsFor=` needs systemd 256. The manager of a user cannot mount anything.
            *(f"{key}={wanted}" for key in ("After", "Wants") if system and wanted),
            # By default, systemd gives up for good after five quick failures, as on a full disk.
            "StartLimitIntervalSec=0",
            *([f"{NODE_NAME_KEY}={_verbatim(self.node_name)}"] if self.node_name else []),
            "",
            "[Service]",
            "# The unit counts as started when the whole tree is ready.",
            "Type=notify",
            "TimeoutStartSec=infinity",
            *([f"User={_verbatim(self.system_user)}"] if system else []),
            f"WorkingDirectory={_verbatim(self.folder)}",
            f'Environment="PATH={_in_quotes(self.path)}"',
            *(
                [f"EnvironmentFile={_verbatim(glob.escape(self.env_file))}"]
                if self.env_file
                else []
            ),
            *([] if system else _mount_checks(required)),
            f"ExecStart={' '.join(_quote(word) for word in self.command)}",
            *([reload] if self.reload_command else []),
            f"SyslogIdentifier={self.name}",
            "Restart=on-failure",
            f"RestartSec={RESTART_SECONDS}",
            "# Only the node receives SIGTERM. It stops its children in order, each "
            "within its `shutdown`.",
            "KillMode=mixed",
            "# The node extends this time for as long as its children need.",
            f"TimeoutStopSec={'infinity' if math.isinf(seconds) else math.ceil(seconds)}",
            "# If the kernel's OOM killer kills a child, the node restarts it and the "
            "others keep running.",
            "OOMPolicy=continue",
            *(["OOMScoreAdjust=-900"] if system else []),
            "",
            "[Install]",
            f"WantedBy={'multi-user' if system else 'default'}.target",
        ]
        return "\n".join(lines) + "\n"

    def file(self) -> Path:
        """Returns the path at which systemd looks for it."""
        return (SYSTEM_FOLDER if self.system_user else user_folder()) / f"{self.name}.service"

    def write(self, *, advice: str, force: bool = False, force_advice: str = "") -> Path:
        """Writes the file where systemd looks for it, and returns its path.

        Raises OtpError with `advice` if another program has written this file, or if it runs
        something else. `force` replaces the latter, and `force_advice` says how to ask for that.
        """
        file = self.file()
        folder = file.parent
        text = self.text()
        old = file.read_text(errors="replace") if file.exists() else text
        if not old.startswith(MARK):
            raise OtpError(f"{file} already exists and was not written by otp: {advice}")
        before, after = _START.search(old), _START.search(text)
        if before and after and before[1] != after[1] and not force:
            advice += f", or {force_advice}" if force_advice else ""
            raise OtpError(f"{file} already exists and runs {before[1]}: {advice}")
        make_folder(folder, mode=0o777, parents_mode=0o777)
        write_file(file, text, mode=PUBLIC)
        return file

    def next_commands(self) -> list[str]:
        """Returns the commands that start it, now and at each boot."""
        sudo = "sudo " if "SUDO_USER" in os.environ else ""
        systemctl = f"{sudo}systemctl" if self.system_user else "systemctl --user"
        commands = [f"{systemctl} daemon-reload", f"{systemctl} enable --now {self.name}.service"]
        if not self.system_user:
            commands.append("loginctl enable-linger    # keeps it running after you log out")
        elif (account := find_account(self.system_user)) and account.pw_uid > SYSTEM_UID_MAX:
            linger = f"{sudo}loginctl enable-linger {shlex.quote(account.pw_name)}"
            commands.append(f"{linger}    # keeps its shared memory after a logout")
        return commands


def user_folder() -> Path:
    """Returns the folder with the units of the current user. Raises OtpError without a home."""
    try:
        return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "systemd", "user")
    except RuntimeError:
        raise OtpError("this user has no home folder for its services; set HOME") from None


def installed_units(folder: Path) -> Iterator[tuple[Path, dict[str, str]]]:
    """Yields the file and the settings of each readable service in a folder."""
    for name in sorted(glob.glob("*.service", root_dir=folder)):
        file = folder / name
        with suppress(OSError):
            if file.is_file():
                text = file.read_text(errors="replace")
                yield file, dict(re.findall(r"^([\w-]+)=(.*)$", text, re.MULTILINE))


def _mount_checks(paths: list[str]) -> list[str]:
    """Returns the lines that make a user unit fail, and so retry, until its volumes are mounted.

    A user's systemd does not read /etc/fstab, so `RequiresMountsFor=` ignores a missing volume.
    """
    program = shutil.which("mountpoint", path=SYSTEM_PATH)
    if program is None:
        return []
    return [f"ExecStartPre={program} {_quote(folder)}" for folder in mount_points(paths)]


def stop_seconds(spec: Supervisor | ChildSpec) -> float:
    """Returns how long a tree may take to stop.

    Children stop one after the other. With `parallel`, the longest chain of `depends_on` counts,
    and that of a durable child may only begin after it.
    """
    own = {"brutal_kill": 0.0, "infinity": math.inf}.get(str(spec.shutdown))
    limit = float(spec.shutdown) if own is None else own
    if isinstance(spec, ChildSpec):
        return limit
    if not spec.parallel:
        return min(limit, sum(map(stop_seconds, spec.children)))
    children = {child.id: child for child in spec.children}
    needs = {id: getattr(child, "depends_on", ()) for id, child in children.items()}
    chains: dict[str, float] = {}
    for id in graphlib.TopologicalSorter(needs).static_order():
        rest = max((chains[needed] for needed in needs[id]), default=0.0)
        chains[id] = stop_seconds(children[id]) + rest
    late = [chains[id] for id, child in children.items() if getattr(child, "durable", None)]
    return min(limit, max(chains.values(), default=0.0) + max(late, default=0.0))


def _escape(text: str) -> str:
    return text.replace("%", "%%")


def _description(text: str) -> str:
    """Makes any text safe as the value of `Description=`.

    A line break would start another setting, and a final backslash would swallow the next line.
    """
    return _escape(_CONTROL.sub(" ", text).rstrip("\\ "))


def _verbatim(text: str) -> str:
    """Returns the value of a setting that has no quoting. Raises OtpError if it would need any."""
    if "\n" in text or "\r" in text or text.endswith(("\\", " ", "\t")):
        problem = "it has a line break, or ends with a backslash or a space"
        raise OtpError(f"a systemd unit cannot contain {text!r}: {problem}; use another name")
    return _escape(text)


def _in_quotes(text: str) -> str:
    text = re.sub(r'(["\\])', r"\\\1", _escape(text))
    return _CONTROL.sub(lambda match: f"\\x{ord(match[0]):02x}", text)


def _quote_path(path: str) -> str:
    """Quotes an item of a list of paths, in which `$` has no meaning."""
    return _escape(path) if shlex.quote(path) == path else f'"{_in_quotes(path)}"'


def _quote(word: str) -> str:
    """Quotes a word of a command line for systemd."""
    return _quote_path(word.replace("$", "$$"))
