"""Converts circus.ini to a tree. Values are read as `circus.config.get_config` does."""

from __future__ import annotations

import configparser
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from fnmatch import fnmatch
from typing import Any

from otp.cli.importers.blocks import (
    RESTARTS,
    TRUE,
    Block,
    Ids,
    Imported,
    at_once,
    literal,
    log_file,
    signal_name,
)  # fmt: skip
from otp.cli.importers.supervisord import PROCESSES_MAX, read_ini
from otp.core.tree import SOCKET_MARK
from otp.spec import socket_address
from otp.spec.replicas import MARK

STOP_SECONDS = 30
"""Default of circus."""
NOTE = "Imported from circus.ini. `otp logs` shows the children's output."
ON_DEMAND_GUIDE = "docs/otp/on-demand.md"
PRIVATE_PORTS = range(18_000, 19_000)
"""For watchers with `on_demand`, whose relay takes over their own port."""
_VARIABLE = re.compile(r"\$\(circus\.([\w.-]+)\)|\(\(circus\.([\w.-]+)\)\)", re.I)
_SOCKET = re.compile(r"circus\.sockets\.([\w.-]+)", re.I)
_SOCKET_KEYS = (
    "host",
    "port",
    "path",
    "family",
    "type",
    "backlog",
    "replace",
    "so_reuseport",
    "blocking",
    "proto",
)
"""Settings of a socket that are converted, or that a socket of the node does not need."""
DEFAULTS = {"numprocesses": "1", "working_dir": "$(circus.env.PWD)"}
"""Options that a command can name although they are not set."""
_SERVER = re.compile(r".*endpoint.*|statsd|pidfile|log.*|debug.*|check_delay|fqdn_prefix|httpd_.*")
"""Settings in [circus] of circusd itself."""
_CONVERTED = frozenset(
    {
        *("args", "autostart", "cmd", "copy_env", "executable", "gid", "graceful_timeout"),
        *("numprocesses", "priority", "respawn", "shell", "singleton", "stop_children"),
        *("stop_signal", "uid", "virtualenv", "working_dir", "check_flapping"),
        *("close_child_stdin", "on_demand", "use_sockets"),
    }
)  # fmt: skip
WITHOUT_EQUAL = {
    "max_retry": "otp retries indefinitely, with increasing delays",
    "warmup_delay": (
        "otp starts the next child immediately, or as soon as this child's `ready:` probe succeeds"
    ),
    "max_age": "add a child with `command: [otp, restart, {id}]` and a `schedule:`",
    "send_hup": "`otp restart` sends the stop signal. To send SIGHUP, use kill",
}


def parse(texts: Sequence[str]) -> configparser.RawConfigParser:
    """Parses several files into one configuration. The first value of a key counts."""
    parser = configparser.RawConfigParser(inline_comment_prefixes=(";",), strict=False)
    parser.optionxform = str  # type: ignore[assignment, method-assign]
    for text in reversed(texts):
        read_ini(parser, text)
    for section in parser.sections():
        for key, value in parser.items(section):
            parser.set(section, key, "" if value in (None, '""') else value)
    return parser


def included(parser: configparser.RawConfigParser) -> list[str]:
    """The file patterns of `include` and `include_dir`."""
    folders = parser.get("circus", "include_dir", fallback="").split()
    files = parser.get("circus", "include", fallback="").split()
    return [*files, *(f"{folder}/*.ini" for folder in folders)]


def from_circus(
    parser: configparser.RawConfigParser,
    environ: Mapping[str, str] | None = None,
    *,
    relays: bool = False,
) -> Imported:
    """Converts each watcher to a child. `environ` has the names of variables, since those in
    `$(circus.env.home)` may have another case. Raises ValueError if there is no watcher.

    `relays` converts `on_demand`. It is a choice, since a relay hides the clients' addresses.
    """
    imported = Imported(Block({"id": "circus", **RESTARTS}, [NOTE], []))
    common = dict(parser["circus"]) if parser.has_section("circus") else {}
    ids = Ids()
    users: dict[str, str] = {}
    watchers: list[tuple[int, str, Block]] = []
    on_demand: list[tuple[int, str, _Watcher]] = []
    for section in parser.sections():
        kind, _, name = section.partition(":")
        if kind == "watcher":
            watcher = _Watcher(parser, section, environ or {}, ids, imported, users)
            rank = -watcher.number("priority", 0)
            watchers.append((rank, name, watcher.convert()))
            if watcher.is_on_demand():
                on_demand.append((rank, name, watcher))
        elif kind == "plugin" and "flapping" not in parser.get(section, "use", fallback=""):
            text = "ignored: otp has `memory_max:` and `liveness:` for each child"
            imported.warn(f"[{section}]", text, imported.root)
    if not watchers:
        raise ValueError("no [watcher:..] section")

    # Relays get their ids last, so that each watcher keeps its own.
    ports = _unused_ports(parser)
    for rank, name, watcher in on_demand:
        if not relays:
            watcher.suggest_relay()
        elif relay := watcher.put_behind_relay(ids, ports):
            watchers.append((rank, name, relay))

    if common.get("httpd", "").lower() in TRUE:
        text = 'httpd: for a dashboard, add `node: {web: "127.0.0.1:9001"}` at the root'
        imported.warn("[circus]", text, imported.root)
    for key in common:
        if not _SERVER.fullmatch(key) and key not in ("httpd", "include", "include_dir", "umask"):
            imported.warn("[circus]", f"{key} ignored: no equivalent in otp", imported.root)
    imported.root.children = [block for *_, block in sorted(watchers, key=lambda one: one[:2])]
    return imported


def _unused_ports(parser: configparser.RawConfigParser) -> Iterator[int]:
    """Returns the private ports that the configuration does not mention."""
    text = " ".join(value for section in parser.values() for value in section.values())
    return (port for port in PRIVATE_PORTS if str(port) not in text)


def _private_address(public: str, ports: Iterator[int]) -> str:
    """Returns another address of the same family, which the program may rely on, or ""."""
    if not public:
        return ""
    if socket_address.is_path(public):
        return f"{public}.private"

    port = next(ports, None)
    if port is None:
        return ""
    return f"[::1]:{port}" if public.startswith("[") else f"127.0.0.1:{port}"


def _replace(text: str, value: Callable[[re.Match[str]], str]) -> str:
    """Replaces `$(circus.x)` and `((circus.x))`, and escapes the rest for YAML."""
    pieces, end = [], 0
    for match in _VARIABLE.finditer(text):
        pieces += [literal(text[end : match.start()]), value(match)]
        end = match.end()
    return "".join((*pieces, literal(text[end:])))


class _Watcher:
    """Converts one watcher. `users` has the watcher that has taken each socket so far."""

    def __init__(
        self,
        parser: configparser.RawConfigParser,
        section: str,
        environ: Mapping[str, str],
        ids: Ids,
        imported: Imported,
        users: dict[str, str],
    ) -> None:
        name = section.partition(":")[2]
        self._options, self._umask = parser[section], parser.get("circus", "umask", fallback="")
        self._section, self._environ, self._imported = section, environ, imported
        self._names = {name.lower(): name for name in environ}
        self._users = users
        self._sockets = {
            heading.partition(":")[2].lower(): parser[heading]
            for heading in parser.sections()
            if heading.startswith("socket:")
        }
        self._block = Block({"id": ids.make(name)})
        self._env: dict[str, str] = {}
        for heading in parser.sections():
            kind, _, patterns = heading.partition(":")
            wanted = ["*"] if heading == "env" else patterns.split(",")
            if kind == "env" and any(fnmatch(name, pattern.strip()) for pattern in wanted):
                self._env.update(parser.items(heading))

    def _warn(self, text: str) -> None:
        self._imported.warn(f"[{self._section}]", text, self._block)

    def number(self, key: str, default: int) -> int:
        """The value of an option as a whole number."""
        try:
            return int(self._value(key, str(default)))
        except ValueError:
            self._warn(f"{key} is not a number; using {default}")
            return default

    def _is_true(self, key: str, default: str = "false") -> bool:
        value = self._value(key, default)
        if "${" in value:
            self._warn(f"{key} is a variable, which otp cannot use there; using {default}")
            value = default
        return value.lower() in TRUE

    def _autostart(self) -> bool | str:
        """A variable stays one, so that each machine decides by itself."""
        if variable := re.fullmatch(r"\$\{(\w+)\}", self._value("autostart")):
            name, where = variable[1], f"[{self._section}]"
            return self._imported.switch(name, self._environ.get(name), where, self._block)
        return self._is_true("autostart", "true")

    def _value(self, key: str, default: str = "", wid: str = "") -> str:
        """The value of an option as text of the tree: with variables, and without `$(circus.x)`."""
        return self._expanded(self._options.get(key, default), wid)

    def _expanded(self, text: str, wid: str = "", *, depth: int = 3) -> str:
        """Replaces `$(circus.wid)`, other options, and variables, which can be in [env]."""

        def value(match: re.Match[str]) -> str:
            name = (match[1] or match[2]).lower()
            if name.startswith("env."):
                variable = name.removeprefix("env.")
                known = {key.lower(): one for key, one in self._env.items()}
                if variable not in known:
                    return self._variable(match)
                return _replace(known[variable], self._variable)
            if name == "wid":
                return wid
            if name.startswith("sockets."):
                return SOCKET_MARK
            option = self._options.get(name, DEFAULTS.get(name))
            if option is None or not depth:
                return literal(match[0])
            return self._expanded(option, wid, depth=depth - 1)

        return _replace(text, value)

    def _variable(self, match: re.Match[str]) -> str:
        """A variable of circus' own environment. The case of its name does not matter."""
        kind, _, name = (match[1] or match[2]).partition(".")
        known = f"${{{self._names.get(name.lower(), name)}}}"
        return known if kind.lower() == "env" and name else literal(match[0])

    def convert(self) -> Block:
        """The child, or a supervisor if each process has its own number in the command."""
        options = self._options
        line = f"{options.get('cmd', '')} {options.get('args', '')}"
        count = 1 if self._is_true("singleton") else self.number("numprocesses", 1)
        if count > PROCESSES_MAX:
            self._warn(f"numprocesses is {count}, the limit is {PROCESSES_MAX}; using 1")
            count = 1
        has_number = re.search(r"circus\.wid|\$WID", line, re.I)
        try:
            address = self._socket(line)
        except ValueError as error:
            address = ""
            self._comment_out(str(error))
        if has_number and count > 1 and not address:
            children = [self._child(str(wid)) for wid in range(1, count + 1)]
            name = self._block.fields["id"]
            for wid, child in enumerate(children, 1):
                child.fields = {**child.fields, "id": f"{name}-{wid}"}
            self._block.fields, self._block.children = {"id": name, **RESTARTS}, children
            at_once(self._block)
        else:
            if has_number and count > 1:  # only replicas can share a socket
                self._warn(f"wid: {MARK} counts from 0 instead of from 1")
            child = self._child(MARK if count > 1 else "1")
            self._block.fields = child.fields | ({"socket": address} if address else {})
            if count != 1:
                self._block.fields |= {"replicas": count} if count else {"autostart": False}
        self._warn_about_settings()
        return self._block

    def is_on_demand(self) -> bool:
        """Whether circus starts the watcher at its first connection."""
        return self._is_true("on_demand")

    def suggest_relay(self) -> None:
        """Warns that `on_demand` was not converted."""
        self._warn(
            "on_demand ignored: otp starts it immediately. To start it at its first connection, "
            f"import with --on-demand; see {ON_DEMAND_GUIDE}"
        )

    def put_behind_relay(self, ids: Ids, ports: Iterator[int]) -> Block | None:
        """Moves the converted child to a private socket, and returns a relay for its own."""
        fields = self._block.fields
        public = fields.get("socket", "")
        private = _private_address(public, ports)
        if not private or self._block.commented_out:
            self._warn(f"on_demand ignored: add `otp on-demand` as shown in {ON_DEMAND_GUIDE}")
            return None

        command = ["otp", "on-demand", fields["id"], "--to", private]
        relay = {"id": ids.make(f"{fields['id']}-port"), "command": command, "socket": public}
        relay["shutdown"] = fields["shutdown"]
        if "autostart" in fields:
            relay["autostart"] = fields["autostart"]
        if socket_address.is_path(private):
            relay["cwd"] = "."  # like `socket`, --to must be relative to the file
        fields |= {"socket": private, "autostart": False}

        self._warn(
            f"on_demand: it now listens on {private}, behind {relay['id']}, which hides the "
            f"clients' addresses and stops it when it is idle; see {ON_DEMAND_GUIDE}"
        )
        return Block(relay)

    def _socket(self, line: str) -> str:
        """The `socket` for a command, or "". Raises ValueError if otp cannot hold it."""
        names = sorted({name.lower() for name in _SOCKET.findall(line)})
        if self._options.get("stdin_socket"):
            raise ValueError("otp passes a socket as descriptor 3, not as stdin")
        if not names and self._sockets and self._is_true("use_sockets"):
            raise ValueError(
                "its command does not refer to a socket: add `socket:`, which is "
                "passed as descriptor 3"
            )
        if not names:
            return ""
        name, *others = names
        if others:
            raise ValueError(
                f"it uses the sockets {', '.join(names)}, but a child can only have one"
            )
        if name not in self._sockets:
            raise ValueError(f"there is no [socket:{name}]")
        options = {key: self._expanded(value) for key, value in self._sockets[name].items()}
        if options.get("type", "SOCK_STREAM").upper() != "SOCK_STREAM":
            raise ValueError(
                f"otp cannot hold a socket of type {options['type']}: let the program "
                "open it itself"
            )
        address = self._address(options)
        if (user := self._users.setdefault(name, self._section)) != self._section:
            raise ValueError(
                f"[{user}] already uses the socket {name}, and only replicas can share a socket"
            )
        for key in options:
            if key == "umask":
                self._warn(
                    f"umask of socket {name} ignored: restrict access through the "
                    "permissions of its folder"
                )
            elif key not in _SOCKET_KEYS:
                self._warn(f"{key} of socket {name} ignored: no equivalent in otp")
        return address

    def _address(self, options: Mapping[str, str]) -> str:
        """The address of a [socket:x]. Raises ValueError if otp does not accept it."""
        if path := options.get("path"):
            for name in re.findall(r"^\$\{(\w+)\}$", path):
                self._imported.examples[name] = "a.sock"
            return path if socket_address.is_path(path) else f"./{path}"
        host = options.get("host", "localhost") or "0.0.0.0"
        if host == "localhost" and options.get("family", "").upper() == "AF_INET6":
            host = "::1"
        address = f"{f'[{host}]' if ':' in host else host}:{options.get('port', '8080')}"
        for name in re.findall(r"^\$\{(\w+)\}$", host):
            self._imported.examples[name] = "localhost"
        if "${" not in address:
            try:
                socket_address.parse(address)
            except ValueError as error:
                raise ValueError(f"its socket {address} {error}") from None
        return address

    def _child(self, wid: str) -> Block:
        fields: dict[str, Any] = {"id": self._block.fields["id"]}
        line = " ".join(self._value(key, wid=wid) for key in ("cmd", "args")).replace("$WID", wid)
        try:
            fields["command"] = shlex.split(line)
        except ValueError as error:
            self._warn(f"cmd: {error}; running it in a shell")
            fields["command"] = ["sh", "-c", line]
        if program := self._value("executable"):
            fields["command"][:1] = [program]
        fields["cwd"] = self._value("working_dir") or "."
        if user := self._value("uid"):
            fields["user"] = user
        if "gid" in self._options:
            fields["user"] = f"{fields.get('user', '')}:{self._value('gid')}"
        if "user" in fields:
            fields["inherit_env"] = True
        if self._umask:
            fields["umask"] = self._umask
        # A value in [env] takes its variables from the environment of circus: also `$HOME`.
        env = {
            key: re.sub(r"\$([A-Z][A-Z0-9_]*)", r"${\1}", _replace(value, self._variable))
            for key, value in self._env.items()
        }
        if folder := self._value("virtualenv"):
            env |= {"VIRTUAL_ENV": folder, "PATH": f"{folder}/bin:{env.get('PATH', '${PATH}')}"}
        if env:
            fields["env"] = env
        limits = {
            key.removeprefix("rlimit_"): int(value) if value.isdecimal() else "infinity"
            for key, value in self._options.items()
            if key.startswith("rlimit_")
        }
        if limits:
            fields["rlimits"] = limits
        if not self._is_true("respawn", "true"):
            fields["restart"] = "never"
        if (name := signal_name(self._value("stop_signal", "TERM"))) != "SIGTERM":
            fields["stop_signal"] = name
        if self._is_true("stop_children"):
            fields["stop_group"] = True
        fields["shutdown"] = self._stop_time()
        if (starts := self._autostart()) is not True:
            fields["autostart"] = starts
        return Block(fields)

    def _stop_time(self) -> str:
        text = self._value("graceful_timeout", str(STOP_SECONDS)).strip()
        if not re.fullmatch(r"[0-9]{1,6}(\.[0-9]{0,6})?", text):
            self._warn(f"graceful_timeout is not a number; using {STOP_SECONDS}")
            text = str(STOP_SECONDS)
        milliseconds = max(round(float(text) * 1000), 1)
        return f"{milliseconds}ms" if milliseconds % 1000 else f"{milliseconds // 1000}s"

    def _warn_about_settings(self) -> None:
        options, is_group = self._options, self._block.children is not None
        if not options.get("cmd"):
            self._comment_out("it has no `cmd`")
        files = [options.get(f"{one}_stream.filename", "") for one in ("stdout", "stderr")]
        if files := [self._expanded(file) for file in files if file]:
            size = options.get("stdout_stream.max_bytes", "0")
            backups = options.get("stdout_stream.backup_count", "0")
            limits: dict[str, Any] = (
                {"max_bytes": int(size)} if size.isdecimal() and int(size) else {}
            )
            limits |= {"files": int(backups) + 1} if backups.isdecimal() and int(backups) else {}
            for block in (self._block.children or ()) if is_group else (self._block,):
                log_file(self._imported, f"[{self._section}]", block, files, **limits)
        for key in options:
            if key in WITHOUT_EQUAL:
                self._warn(f"{key}: {WITHOUT_EQUAL[key].format(id=self._block.fields['id'])}")
            elif key not in _CONVERTED and not key.startswith(("rlimit_", "std")):
                self._warn(f"{key} ignored: no equivalent in otp")

    def _comment_out(self, reason: str) -> None:
        self._block.commented_out = True
        self._warn(f"commented out: {reason}")
