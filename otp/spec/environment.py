r"""The environment of a child: env files, and users by name.

    # a comment; `export` before a name is allowed
    PORT=8080
    GREETING="two words\n"      # double quotes: \n \t \" \\ \$ are escapes
    URL=http://localhost:${PORT}
    PATTERN='as ${it} $is'
    KEY="-----BEGIN KEY-----
    MC4CAQAwBQYDK2VwBCIEIJ"     # a value in quotes can have several lines

An unquoted value ends at the end of the line, or at a `#` after a space. If a name occurs twice,
the last value counts, as in a shell.

Outside single quotes, `${NAME}` and `${NAME:-default}` stand for a variable that an earlier line
has set. Any other NAME stays as text, since it may be part of a password, or the program may
replace it. It is not looked up in the environment: the node and each command read the file, each
with its own environment. Every other `$` stays too.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from otp.core.system.safe_paths import ROOT, open_regular
from otp.core.system.typed_paths import absolute
from otp.core.tree import EnvSource, UserIds, WireChild
from otp.spec.next_release import redirected

if TYPE_CHECKING:
    import pwd

ENV_FILE_BYTES_MAX = 256 * 1024
"""The kernel allows about 2 MB for arguments and environment together."""

_LINE = re.compile(r"\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*=[ \t]*(.*)")
_DOUBLE = re.compile(r'"((?:[^"\\]|\\.)*)"\s*(?:#.*)?', re.DOTALL)
_OPEN = re.compile(r"""("(?:[^"\\]|\\.)*\\?|'[^']*)""", re.DOTALL)
_SINGLE = re.compile(r"'([^']*)'\s*(?:#.*)?")
_COMMENT = re.compile(r"(?:^|\s)#.*")
_REFERENCE = r"\$\{(?P<name>[A-Za-z_][A-Za-z0-9_]*)(?:(?P<operator>:?-)(?P<default>[^${}]*))?\}"
_IN_DOUBLE = re.compile(rf"\\(?P<escaped>.)|{_REFERENCE}", re.DOTALL)
_IN_UNQUOTED = re.compile(rf"(?<!\\){_REFERENCE}")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\n": "", '"': '"', "\\": "\\", "$": "$"}


class EnvFileError(ValueError):
    """An env file cannot be read, or has an invalid line. The message has file and line."""


def sources(env_file: Any) -> tuple[EnvSource, ...]:
    """Returns the files of a checked `env_file`, with absolute paths."""
    items = env_file if isinstance(env_file, list | tuple) else [env_file] if env_file else []
    given = (EnvSource(**item) if isinstance(item, Mapping) else EnvSource(item) for item in items)
    return tuple(EnvSource(absolute(file.path), file.required) for file in given)


def read_all(
    files: Iterable[EnvSource], user: UserIds | None = None, *, expands: bool = True
) -> dict[str, str]:
    """Reads several env files; a later one overrides those before it. Raises EnvFileError."""
    variables: dict[str, str] = {}
    for file in files:
        variables |= read(file.path, user, required=file.required, expands=expands)
    return variables


def read(
    path: str,
    user: UserIds | None = None,
    *,
    required: bool = True,
    expands: bool = True,
    warn: Callable[[str], object] = lambda text: None,
) -> dict[str, str]:
    """Reads the variables of an env file for a child of this `user`. Raises EnvFileError.

    The file may be in a folder of this user, whoever has made the links that lead there. Unless
    it is `required`, it may be missing, but not unreadable or invalid. Unless it `expands`,
    `${NAME}` is plain text, as it is for systemd. `warn` is as for `parse`.
    """
    try:
        with open(open_regular(redirected(path), also=user.uid if user else ROOT), "rb") as stream:
            data = stream.read(ENV_FILE_BYTES_MAX + 1)
        if len(data) > ENV_FILE_BYTES_MAX:
            raise ValueError(f"it is larger than {ENV_FILE_BYTES_MAX:,} bytes")
    except (OSError, ValueError) as error:
        if not required and isinstance(error, FileNotFoundError):
            return {}
        reason = getattr(error, "strerror", None) or error
        raise EnvFileError(f"{path} cannot be read: {reason}") from None
    try:
        return parse(data.decode("utf-8-sig"), path, expands=expands, warn=warn)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise EnvFileError(f"{path}:{line}: this is not UTF-8 text") from None


def parse(
    text: str, file: str, *, expands: bool = True, warn: Callable[[str], object] = lambda text: None
) -> dict[str, str]:
    """Parses the text of an env file. `file` is its name in errors. Raises EnvFileError.

    `warn` gets each line with a reference that stays as text, without the value: it may be secret.
    """
    variables: dict[str, str] = {}
    references = _References(variables, expands=expands)
    lines = enumerate(text.replace("\r\n", "\n").split("\n" if "\n" in text else "\r"), 1)
    for number, line in lines:
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        match = _LINE.fullmatch(line)
        if "\0" in line or match is None:
            raise EnvFileError(f"{file}:{number}: this line is not KEY=VALUE")
        written = match[2]
        while _OPEN.fullmatch(written) and (more := next(lines, None)) is not None:
            written += f"\n{more[1]}"
        references.has_kept = False
        try:
            value = _value(written, references)
        except ValueError as error:
            raise EnvFileError(f"{file}:{number}: {match[1]}: {error}") from None
        if value is None or "\0" in value:
            text = "the quote is not closed, or text follows it"
            raise EnvFileError(f"{file}:{number}: {match[1]}: {text}")
        if references.has_kept:
            warn(
                f"{file}:{number}: {match[1]}: its ${{...}} stays as text, since no earlier line "
                "of this file sets that name; set it there, or put the value in single quotes"
            )
        variables[match[1]] = value
    return variables


class _References:
    """Replaces `${NAME}` in one file, by the `variables` that it has set so far."""

    def __init__(self, variables: Mapping[str, str], *, expands: bool) -> None:
        self._variables = variables
        self._expands = expands
        self._chars_left = ENV_FILE_BYTES_MAX  # each line could double a value
        self.has_kept = False

    def expand(self, reference: re.Match[str]) -> str:
        """Returns the value of a reference. Raises ValueError."""
        if not self._expands:
            return reference[0]

        name = reference["name"]
        if name not in self._variables:
            self.has_kept = True
            return reference[0]

        value = self._variables[name]
        if not value and reference["operator"] == ":-":
            value = reference["default"]

        self._chars_left -= len(value)
        if self._chars_left < 0:
            raise ValueError(f"the references add more than {ENV_FILE_BYTES_MAX:,} characters")
        return value


def _value(text: str, references: _References) -> str | None:
    """Returns the right side of a line, or None for invalid quotes. Raises ValueError."""

    def in_double_quotes(part: re.Match[str]) -> str:
        if part["escaped"] is None:
            return references.expand(part)
        return _ESCAPES.get(part["escaped"], part[0])

    if text.startswith('"'):
        quoted = _DOUBLE.fullmatch(text)
        return _IN_DOUBLE.sub(in_double_quotes, quoted[1]) if quoted else None
    if text.startswith("'"):
        quoted = _SINGLE.fullmatch(text)
        return quoted[1] if quoted else None
    return _IN_UNQUOTED.sub(references.expand, _COMMENT.sub("", text).strip())


def login(user: UserIds | None) -> dict[str, str]:
    """Returns the environment variables that a login of this user would set."""
    if user is None or not user.name:
        return {}
    return {"USER": user.name, "LOGNAME": user.name, "HOME": user.home}


def complete(child: WireChild, node: str) -> tuple[WireChild, str]:
    """Returns a child that is about to start with all its variables, and the problem, if any.

    With OTP_NODE, the `otp` commands that a program runs are for its own node.

    Its env files are read again. If one fails, the last values count: a restart must not depend on
    a file that somebody has removed meanwhile. `env_file` of the result has the values that count.
    """
    user = child.limits.user if child.limits else None
    values, problem = {}, ""
    if child.env_file is not None:
        values = child.env_file.values
        try:
            values = read_all(child.env_file.files, user) if child.env_file.files else values
        except EnvFileError as error:
            problem = f"{error}; using its previous values"
        as_read = msgspec.structs.replace(child.env_file, values=values)
        child = msgspec.structs.replace(child, env_file=as_read)
    own = {"OTP_NODE": node} if child.kind == "program" else {}
    env = {**own, **login(user), **values, **child.env}
    return (msgspec.structs.replace(child, env=env) if env != child.env else child), problem


ID_MAX = 2**32 - 2
"""User and group ids have 32 bits. The highest one has a special meaning."""


def find(text: str) -> UserIds:
    """Looks up a user such as "www-data", "1000", "www-data:adm" or "1000:1000".

    A known user gets all its groups; a group in the text becomes the primary group. A number needs
    no entry in the user database. Raises LookupError for an unknown name.
    """
    user, colon, group = text.partition(":")
    entry = _user(user)
    if entry is None:
        uid = int(user)
        gid = _group(group) if colon else uid
        return UserIds(uid, gid, (gid,))
    gid = _group(group) if colon else entry.pw_gid
    groups = dict.fromkeys((gid, *os.getgrouplist(entry.pw_name, gid)))
    return UserIds(entry.pw_uid, gid, tuple(groups), entry.pw_name, entry.pw_dir)


def _user(text: str) -> pwd.struct_passwd | None:
    try:
        import pwd  # Windows has none

        return pwd.getpwuid(int(text)) if _is_number(text) else pwd.getpwnam(text)
    except ImportError, KeyError, ValueError:
        if _is_number(text):
            return None
        raise LookupError(f"there is no user {text!r} on this machine") from None


def _group(text: str) -> int:
    if _is_number(text):
        return int(text)
    try:
        import grp  # Windows has none

        return grp.getgrnam(text).gr_gid
    except ImportError, KeyError, ValueError:
        raise LookupError(f"there is no group {text!r} on this machine") from None


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 10 and int(text) <= ID_MAX
