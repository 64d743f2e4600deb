"""Finds the folders in which nodes keep their state files: that of this shell, and of services."""

from __future__ import annotations

import os
import pwd
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from otp.client.service import systemd_unit
from otp.client.service.other_user import find_account
from otp.core.errors import OtpError
from otp.supervisor.state_file import state_folder

SYSTEM_STATE = "/var/lib"
"""The folder in which systemd creates the `StateDirectory=` of a system unit."""


class Place(NamedTuple):
    """A folder with state files. It has an `account` if its service runs as another user."""

    folder: str
    account: pwd.struct_passwd | None = None


def places() -> list[Place]:
    """Returns the folder of a node that starts here, and those of the installed services."""
    found = [Place(state_folder(os.environ))]
    for folder in unit_folders():
        for unit, _ in systemd_unit.installed_units(folder):
            settings = [*_settings(unit)]
            if any(key == "ExecStart" and "otp run" in value for key, value in settings):
                found += _places_of(settings, is_system=folder == systemd_unit.SYSTEM_FOLDER)
    return list(dict.fromkeys(found))


def unit_folders() -> list[Path]:
    """Returns the folders with the services of this user and of the system."""
    folders = [systemd_unit.SYSTEM_FOLDER]
    with suppress(OtpError):  # a user without a home has no services
        folders.insert(0, systemd_unit.user_folder())
    return folders


def _settings(unit: Path) -> Iterator[tuple[str, str]]:
    """Yields the settings in their order, with those of `systemctl edit` last."""
    for file in (unit, *sorted(unit.with_name(f"{unit.name}.d").glob("*.conf"))):
        yield from _assignments(file)


def _assignments(file: Path) -> list[tuple[str, str]]:
    with suppress(OSError):
        if file.is_file():
            text = file.read_text(errors="replace")
            return re.findall(r"^[ \t]*([\w-]+)[ \t]*=[ \t]*(.*?)[ \t]*$", text, re.MULTILINE)
    return []


def _places_of(settings: list[tuple[str, str]], *, is_system: bool) -> list[Place]:
    if is_system:
        account = find_account(dict(settings).get("User") or "root")
        if account is None:
            return []
        folder = _folder_of(settings, account.pw_dir, SYSTEM_STATE)
        return [Place(folder, None if account.pw_uid == os.geteuid() else account)]

    # Before version 254, systemd kept the state of a user unit among its configuration. Later
    # versions link the new place to the old one, if that exists.
    home = os.path.expanduser("~")
    configuration = os.environ.get("XDG_CONFIG_HOME") or os.path.join(home, ".config")
    new = _folder_of(settings, home, os.path.join(home, ".local/state"))
    old = _folder_of(settings, home, configuration)
    if os.path.realpath(new) == os.path.realpath(old):
        return [Place(new)]
    return [Place(new), Place(old)]


def _folder_of(settings: list[tuple[str, str]], home: str, states: str) -> str:
    """Returns the state folder of a unit, if systemd creates `StateDirectory=` in `states`."""
    last = dict(settings)

    def expanded(text: str) -> str:
        return re.sub("%[%hS]", lambda one: {"%%": "%", "%h": home, "%S": states}[one[0]], text)

    environ = {"HOME": home}
    for name in _words(last.get("StateDirectory", ""))[:1]:
        environ["STATE_DIRECTORY"] = os.path.join(states, name)
    for key, value in settings:
        if key == "Environment":
            environ.update(word.partition("=")[::2] for word in _words(expanded(value)))
    for key, value in settings:  # these files take precedence
        if key == "EnvironmentFile":
            for name, text in _assignments(Path(expanded(value).removeprefix("-"))):
                environ[name] = " ".join(_words(text))
    return os.path.join(expanded(last.get("WorkingDirectory", os.sep)), state_folder(environ))


def _words(text: str) -> list[str]:
    with suppress(ValueError):  # an unmatched quote, for which systemd ignores the line too
        return shlex.split(text)
    return []
