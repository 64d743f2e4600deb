"""Reads the files with a node's authkey and certificates."""

from __future__ import annotations

import os
import stat

from otp.core.errors import StartError

FILE_BYTES_MAX = 1024 * 1024
"""The largest size of an authkey or a certificate that is read."""
_ROOT = 0
_FOR_SECRETS = "for a Kubernetes Secret, set `defaultMode: 0440` and the pod's `fsGroup`"


def unusable_file(path: str, reason: str) -> StartError:
    """Returns the error for a file with which a node cannot start."""
    error = StartError(who=path, reason=reason)
    error.args = (f"cannot use {path}: {reason}",)
    return error


def read_key_file(path: str, *, secret: bool) -> bytes:
    """Raises StartError, also if a `secret` file is open to other users."""
    try:
        with open(path, "rb") as file:
            status = os.fstat(file.fileno())
            data = file.read(FILE_BYTES_MAX)
    except PermissionError as error:
        remedy = f"let user {os.geteuid()} read it; {_FOR_SECRETS}"
        raise unusable_file(path, f"{error.strerror}; {remedy}") from error
    except OSError as error:
        raise unusable_file(path, error.strerror or str(error)) from error
    if secret and (problem := exposure(status.st_uid, status.st_mode)):
        raise unusable_file(path, problem)
    return data


def exposure(owner: int, mode: int) -> str:
    """Returns why a file with this owner and mode keeps no secret, or an empty text.

    As in PostgreSQL, root may let a group read its file. That is the only way in which Kubernetes
    gives a Secret to a pod that does not run as root.
    """
    allowed = stat.S_IRGRP if owner == _ROOT else 0
    excess = mode & (stat.S_IRWXG | stat.S_IRWXO) & ~allowed
    if not excess:
        return ""
    verb = "change" if excess & 0o022 and not excess & 0o044 else "read"
    problem = f"other users can {verb} it; run chmod 600 on it"
    if owner == _ROOT:
        return f"{problem}, or 640 to let its group read it; {_FOR_SECRETS}"
    return problem
