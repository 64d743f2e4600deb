"""`ballot serve`: the votes of a club on one server."""

from __future__ import annotations

import argparse
import errno
import os
import sqlite3
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from shlex import quote

from ballot.cli.command_line import ConsoleError, tell, wrapped
from ballot.cluster.embedded import running_clusters, with_home
from ballot.cluster.node import SERVER_FILE, NodeFile, load_node, site_addresses
from ballot.cluster.sites import installed
from ballot.cluster.topology import parse_node
from ballot.installation import SERVER_BACKUP_NOTE
from ballot.office.database import OfficeError, OfficeStore
from ballot.server.backup_source import officers_file
from ballot.server.folder import MAIL_FILE, announce, is_set_up, open_folder
from ballot.server.key_dir import default_places
from ballot.server.options import ServerOptions, caddy_lines, public_address
from ballot.server.service import as_service_user, server_unit
from ballot.server.start import check_no_twin, check_ports, mail_settings, run_server
from ballot.web.secret.key_folder import ADVICE, place_problem
from otp.core.system.extras import install_command

EXAMPLES = """examples:
  ballot serve --url https://vote.club.example --name "Lindenhof owners" --dir ~/votes
  ballot serve --dir ~/votes               start again with the options saved in ~/votes/node.yaml
  ballot officer "Ann Lee"                 in another terminal: print an officer's link
  ballot serve --dir ~/votes --install     start the server at boot
  ballot backup votes.backup
  ballot serve --dir ~/new --restore votes.backup

The email settings are in DIR/mail.env. The keys of secret votes are outside DIR, in
~/.local/state/ballot/keys: to move a server, move both folders. SIGTERM or Ctrl-C shuts the server
down gracefully."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot serve`."""
    parser = parsers["serve"]
    parser.epilog = EXAMPLES
    add = parser.add_argument
    add("--dir", type=Path, required=True, help="the folder on disk that stores all votes")
    about = "the site's public address, behind a reverse proxy (required the first time)"
    add("--url", help=about)
    add("--name", help="the club's name, shown on pages and in emails (required the first time)")
    about = (
        "a short name of 2 to 8 letters or digits, used in the web addresses of votes (default: "
        "derived from --name)"
    )
    add("--code", help=about)
    about = "the site's port on 127.0.0.1; the server also uses the next port (default: 7480)"
    add("--port", type=int, help=about)
    about = "list all votes on the front page, even for visitors without a link (default: no)"
    add("--list-votes", action=argparse.BooleanOptionalAction, help=about)
    about = "write a systemd unit that starts the server at boot, without starting it now"
    add("--install", action="store_true", help=about)
    about = "restore a backup made with `ballot backup` into a new folder"
    add("--restore", type=Path, metavar="FILE", help=about)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    if not installed():
        raise ConsoleError(f"a server needs the `web` extra: {install_command('web')}")
    folder = with_home(arguments.dir).resolve()
    try:
        _serve(folder, arguments)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        text = (
            f"the disk that holds {folder} is full; nothing has been lost, so free some space and "
            "start the server again"
        )
        raise ConsoleError(text) from None
    return 0


def _serve(folder: Path, arguments: argparse.Namespace) -> None:
    options = ServerOptions(**{f: getattr(arguments, f) for f in ServerOptions.__struct_fields__})
    if arguments.restore is not None:
        _restore(arguments.restore, folder, options, as_owner=arguments.install)
    elif arguments.install and is_set_up(folder) and options == ServerOptions():
        _install(folder, load_node(folder / SERVER_FILE))  # also while it runs, and with sudo
        return
    before = load_node(folder / SERVER_FILE) if is_set_up(folder) else None
    with as_service_user(folder) if arguments.install else nullcontext():
        file, lock = open_folder(folder, options)
        key_notes = [*_key_notes(folder, before, file), *_gather_keys(folder, file)]
    try:
        for note in key_notes:
            sentence, *command = note.split("\n", 1)  # a command must not be wrapped
            print(wrapped(sentence, sys.stdout), *command, sep="\n", flush=True)
        if before is None or arguments.restore or _proxy_lines(before) != _proxy_lines(file):
            print(*_proxy_lines(file), sep="", end="")
        mail = mail_settings(folder)
        if arguments.install:
            _install(folder, file)
            return
        check_no_twin(folder, file)
        check_ports(file)
        tell("\n".join(_next_steps(folder, file, has_mail="SMTP_URL" in {**os.environ, **mail})))
        run_server(folder, file, lock, mail)
    finally:
        os.close(lock)


def _restore(backup: Path, folder: Path, options: ServerOptions, *, as_owner: bool) -> None:
    from ballot.server.backup import restore

    if options.url is not None:
        public_address(options.url)  # a mistake must not leave a used folder behind
    restore(backup, folder, as_owner=as_owner, tell=tell)


def _key_notes(folder: Path, before: NodeFile | None, file: NodeFile) -> Iterator[str]:
    """Yields what an administrator must know about the place for working keys."""
    if before is not None and before.key_dir not in (None, file.key_dir):
        yield f"the keys of secret votes are now kept in {file.key_dir}, not in {before.key_dir}"
    if file.installation.alone and (problem := place_problem(Path(file.key_dir or ""), folder)):
        yield f"no secret vote can be sealed, because {problem}; {ADVICE}"


def _gather_keys(folder: Path, file: NodeFile) -> list[str]:
    """Moves working keys to a changed `key_dir`. Returns notes about keys that are elsewhere."""
    from ballot.web.secret.key_file import KeyFileError  # they need the `web` extra
    from ballot.web.secret.server_keys import ServerKeys

    notes = []
    keys = ServerKeys(Path(file.disk_dir), parse_node(file.name).data_centre, file.installation)
    with closing(keys):
        for place in default_places(folder):
            try:
                keys.take_over(place)
            except KeyFileError as error:
                notes.append(f"the keys of secret votes are still in {place}: {error}")
        with suppress(KeyFileError):  # the site reports a damaged file
            notes += keys.notes_on_others()
    return notes


def _proxy_lines(file: NodeFile) -> list[str]:
    """Returns the lines that tell how to make the site public, each with its line break."""
    url = site_addresses(file)[0]
    if not url.startswith("https://"):
        return []
    text = (
        "To make the site public, add this to /etc/caddy/Caddyfile and run `systemctl reload "
        "caddy`:"
    )
    lines = [wrapped(text, sys.stdout), "", *caddy_lines(public_address(url), file.web.port), ""]
    return [f"{line}\n" for line in lines]


def _next_steps(folder: Path, file: NodeFile, *, has_mail: bool) -> Iterator[str]:
    is_found = announce(folder) and len(running_clusters()) == 1
    choice = "" if is_found else f" --run-dir {quote(str(folder))}"
    yield f"starting {file.web.name} at {site_addresses(file)[0]}; Ctrl-C stops it"
    if file.copies > 1 and file.etcd is None:
        yield (
            "`copies: 5` needs `etcd` and four more nodes for new votes; otherwise set `copies: 1`"
        )
    if not has_mail:
        yield f"no emails will be sent until you fill in {folder / MAIL_FILE}"
    if not (folder / SERVER_BACKUP_NOTE).exists():
        yield f"there is no backup yet; to make one, run: ballot backup FILE{choice}"
    if not _has_officers(file):
        yield f'next, in another terminal: ballot officer "YOUR NAME"{choice}'


def _has_officers(file: NodeFile) -> bool:
    if officers_file(file).exists():
        with (
            suppress(OfficeError, OSError, sqlite3.Error),  # the site says what is wrong
            closing(OfficeStore(officers_file(file))) as store,
        ):
            return bool(store.officers())
    return False


def _install(folder: Path, file: NodeFile) -> None:
    unit = server_unit(folder, file, system=os.getuid() == 0)
    written = unit.write(advice="disable and delete it first")
    tell(f"wrote {written}; stop the server if it is running in a terminal, then run:")
    print(*(f"  {command}" for command in unit.next_commands()), sep="\n")
