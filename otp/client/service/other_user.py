"""Lets a command that runs as root do a part of its work as another user."""

from __future__ import annotations

import os
import pwd
import sys
from collections.abc import Callable
from types import ModuleType

import msgspec

from otp.core.errors import OtpError
from otp.core.system.linux import create_memory_file

_ACCESS_ERRORS = (
    "Permission denied",
    "PermissionError",
    # SQLite does not pass on the errno.
    "unable to open database file",
    "readonly database",
)


def find_account(user: str) -> pwd.struct_passwd | None:
    """Returns the account with this name or number, if there is one."""
    try:
        return pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        return None


def login_variables(account: pwd.struct_passwd) -> dict[str, str]:
    """Returns the environment variables that describe a user."""
    return {"HOME": account.pw_dir, "USER": account.pw_name, "LOGNAME": account.pw_name}


def access_problem(import_error: str) -> str | None:
    """Describes the missing permission that may have caused a failed import in this process."""
    if any(text in import_error for text in _ACCESS_ERRORS):
        return import_error
    # Python takes an unreadable folder for an empty one, and reports a missing module or name.
    folders = list(sys.path)
    for module in list(sys.modules.values()):
        if type(module) is ModuleType:  # a lazy module would load on access
            folders.extend(vars(module).get("__path__") or ())
    for folder in folders:
        try:
            os.scandir(os.path.join(folder, os.curdir)).close()
        except OSError as error:
            if isinstance(error, PermissionError):
                return f"this user cannot read {folder} ({import_error})"
    return None


def call_as[T](account: pwd.struct_passwd, function: Callable[[], T], kind: type[T]) -> T:
    """Calls a function as this user, in a fork unless it is the current one.

    Raises OtpError if the fork fails in any way. The result is not pickled, since root must not
    unpickle what another user has written.
    """
    if account.pw_uid == os.geteuid():
        return function()
    sys.stdout.flush()
    sys.stderr.flush()
    # A pipe would stay open in any process that an import leaves running.
    with open(create_memory_file("otp-result"), "w+b", buffering=0) as result:
        pid = os.fork()
        if pid == 0:
            try:
                os.initgroups(account.pw_name, account.pw_gid)
                os.setgid(account.pw_gid)
                os.setuid(account.pw_uid)
                os.environ.update(login_variables(account))
                result.write(msgspec.msgpack.encode(function()))
                os._exit(0)
            except Exception as error:
                result.write(str(error).encode(errors="replace"))
            finally:
                os._exit(1)
        _, status = os.waitpid(pid, 0)
        result.seek(0)
        data = result.read()
    if status or not data:
        raise OtpError(data.decode(errors="replace") or "the process exited without a result")
    return msgspec.msgpack.decode(data, type=kind)
