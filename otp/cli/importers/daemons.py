"""Recognises commands that daemonize, and suggests how to keep them in the foreground.

Other tools let such a daemon run on. otp kills what a program leaves running, unless the child has
`daemon: true`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from typing import NamedTuple

from otp.cli.importers.blocks import Block, Imported

SHELLS = ("sh", "bash", "dash", "ash", "zsh")


class Server(NamedTuple):
    """A well-known server program, and the options that decide whether it daemonizes.

    An option in `stays` keeps it in the foreground, and one in `leaves` makes it a daemon.

    `command` stays in the foreground.
    """

    command: str
    stays: Sequence[str] = ()
    leaves: Sequence[str] = ()


NGINX = Server("nginx -g 'daemon off;'", stays=("daemon off",))
APACHE = Server("apachectl -D FOREGROUND", stays=("FOREGROUND", "-DFOREGROUND", "-X"))
CROND = Server("crond -n", stays=("-n", "-f", "-d"))
PHP = Server("php-fpm --nodaemonize", stays=("-F", "--nodaemonize"))
SERVERS = {
    "apache2": APACHE,
    "apache2ctl": APACHE,
    "apachectl": APACHE,
    "cron": Server("cron -f", stays=("-f",)),
    "crond": CROND,
    "dnsmasq": Server("dnsmasq --keep-in-foreground", stays=("-k", "-d", "--keep-in-", "--no-dae")),
    "gunicorn": Server("gunicorn without --daemon", leaves=("-D", "--daemon")),
    "haproxy": Server("haproxy without -D", leaves=("-D",)),
    "httpd": APACHE,
    "memcached": Server("memcached without -d", leaves=("-d", "--daemon")),
    "mongod": Server("mongod without --fork", leaves=("--fork",)),
    "mysqld": Server("mysqld without --daemonize", leaves=("-D", "--daemonize")),
    "named": Server("named -f", stays=("-f", "-g")),
    "nginx": NGINX,
    "pg_ctl": Server("postgres -D FOLDER", leaves=("start", "restart")),
    "php-fpm": PHP,
    "postfix": Server("postfix start-fg", leaves=("start",)),
    "redis-server": Server("redis-server --daemonize no", leaves=("--daemonize",)),
    "rsyslogd": Server("rsyslogd -n", stays=("-n",)),
    "sshd": Server("/usr/sbin/sshd -D", stays=("-D", "-d", "-ddd")),
    "supervisord": Server("supervisord --nodaemon", stays=("-n", "--nodaemon")),
    "uwsgi": Server("uwsgi without --daemonize", leaves=("-d", "--daemonize")),
}
"""By the name of the program. The options are those of its manual."""
SERVICES = {
    "mysql": "mysqld",
    "mariadb": "mysqld",
    "postgresql": "pg_ctl",
    "redis": "redis-server",
    "rsyslog": "rsyslogd",
    "ssh": "sshd",
    "supervisor": "supervisord",
}
"""The programs of services with another name."""
LEAVES = ("--daemon", "--daemonize", "--detach", "--background")
"""Options by which other programs become a daemon."""
_ONLY_ASKS = ("-t", "-T", "-v", "-V", "--version", "--help", "-h")
"""Options by which a program tests its configuration, and starts no daemon."""
_OFF = re.compile(r"(=|\s)(no|false|off|0)\b", re.IGNORECASE)
_SEPARATORS = re.compile(r"&&|\|\||[;|&\n]")


def foreground(command: Sequence[str]) -> str:
    """Returns what to run instead of a command that starts a daemon. Empty for other commands."""
    words = _last_command(command)
    if not words:
        return ""
    name, options = os.path.basename(words[0]), words[1:]
    is_service = name == "service" and len(options) > 1
    if is_service or "/init.d/" in words[0]:
        service = options[0] if is_service else name
        if options[-1] not in ("start", "restart"):
            return ""
        server = _server(SERVICES.get(service, service))
        return server.command if server else f"the {service} program itself, in the foreground"
    server = _server(name)
    if server is not None and server.stays:
        stays = any(word.startswith(tuple(server.stays)) for word in options)
        return "" if stays or {*options} & {*_ONLY_ASKS, "stop"} else server.command
    leaves = server.leaves if server is not None else LEAVES
    for number, word in enumerate(options):
        if word.partition("=")[0] in leaves and not _OFF.search(" ".join(options[number:][:2])):
            return server.command if server is not None else f"{name} without {word}"
    return ""


def _server(name: str) -> Server | None:
    """Finds also php-fpm8.2 and php8.2-fpm."""
    return PHP if re.fullmatch(r"php[\d.]*-fpm[\d.]*", name) else SERVERS.get(name)


def _last_command(command: Sequence[str]) -> list[str]:
    """Returns the words of the command that a shell runs last, since it waits for the others."""
    if len(command) < 3 or os.path.basename(command[0]) not in SHELLS or command[1][-1:] != "c":
        return [*command]
    quoted: dict[str, str] = {}  # separators in quotes separate nothing

    def hide(match: re.Match[str]) -> str:
        quoted[key := f"\0{len(quoted)}\0"] = match[0]
        return key

    line = re.sub(r"""'[^']*'|"[^"]*\"""", hide, command[2])
    last = next((one for one in reversed(_SEPARATORS.split(line)) if one.strip()), "")
    for key, text in quoted.items():
        last = last.replace(key, text)
    try:
        words = shlex.split(last)
    except ValueError:
        return []
    return words[1:] if words[:1] == ["exec"] else words


def keep_daemons(imported: Imported, block: Block | None = None) -> None:
    """Lets daemons run on, as with the old tool, and warns about each."""
    block = block or imported.root
    for child in block.children or ():
        keep_daemons(imported, child)
    command = block.fields.get("command")
    if command and not block.commented_out and (better := foreground(command)):
        block.fields["daemon"] = True
        text = (
            "this starts a daemon, which `daemon: true` keeps running. It is better "
            f"to run `{better}`"
        )
        imported.warn(f"{block.fields['id']}:", text, block)
