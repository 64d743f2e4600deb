"""`ballot officer`: who prepares and runs votes on the site of a community."""

from __future__ import annotations

import argparse
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ballot.authorization import TOKEN_BYTES
from ballot.cli.command_line import ConsoleError
from ballot.cli.console import COMMAND_SECONDS, ConsoleSession, connects
from ballot.cli.web import node_file
from ballot.cluster.node import NodeFile, site_addresses
from ballot.cluster.topology import parse_node
from ballot.election.messages import ChangeOfficers, Officer, credential_hash
from ballot.election.officers import officers_problem
from ballot.election.state import BEFORE_RESULT, FINISHED
from ballot.i18n.numbers import count, listing
from ballot.office.database import OfficeStore, office_file
from ballot.office.members.member_list import mail_address
from ballot.requests import OfficeStatus

if TYPE_CHECKING:
    from ballot.web.secret.server_keys import ServerKeys

HELP = """examples:
  ballot officer "Ann Lee"             print her personal link and revoke any earlier one
  ballot officer "Ann Lee" --email ann@lake.example
                                       the same, and email her when another officer needs her
  ballot officer "Ann Lee" --remove    revoke her access

Send each officer only their own link: anyone who has it can act in that officer's name. The new
link also replaces the old one in votes that are in progress, and their history records this."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot officer`."""
    parser = parsers["officer"]
    connects(parser, _officer, HELP)
    parser.add_argument("name", metavar="NAME", help="the officer's name")
    parser.add_argument("--remove", action="store_true", help="revoke this officer's access")
    about = "the address for emails about requests, which officers can also enter themselves"
    parser.add_argument("--email", metavar="ADDRESS", help=about)
    about = "the officer's community (default: the node's community)"
    parser.add_argument("--community", metavar="NAME", help=about)


async def _officer(session: ConsoleSession, arguments: argparse.Namespace) -> None:
    name = " ".join(arguments.name.split())
    email = mail_address(arguments.email) if arguments.email else arguments.email
    if arguments.email and email is None:
        raise ConsoleError(f"{arguments.email!r} is not a valid email address")
    node = node_file(arguments.config, arguments.run_dir, arguments.community)
    community = parse_node(node.name).data_centre
    token = secrets.token_urlsafe(TOKEN_BYTES)
    officer = Officer(name, credential_hash(token))
    of = (node.installation.alone and node.installation.name) or community
    store = OfficeStore(office_file(Path(node.disk_dir), community))
    if arguments.remove:
        if name not in [each.name for each in store.officers()]:
            raise ConsoleError(f"{of} has no officer {name!r}")
        done = await _change(session, store, name)
        store.remove_officer(name)
        if node.installation.alone or node.key_dir:
            _keys(node, store).admit("", is_opened=lambda _: False)  # ends that link's locks
        text = f"{name} is no longer an officer of {of}"
        session.show({"name": name, "community": community}, f"{text}{_votes(done)}")
        return
    others = [each for each in store.officers() if each.name != name]
    if problem := officers_problem([*others, officer]):
        raise ConsoleError(problem)
    store.set_officer(officer)  # first: a repetition gives all votes the same link again
    if email is not None:
        store.set_officer_email(name, email)
    done = await _change(session, store, name, officer)
    if node.installation.alone or node.key_dir:
        session.warn(await _lock_keys(session, node, store, token))
    link = f"{site_addresses(node)[0].rstrip('/')}/office#{token}"
    session.show(
        {"name": name, "community": community, "link": link},
        f"personal link for {name}, an officer of {of}{_votes(done)}:",
        link,
    )


def _keys(node: NodeFile, store: OfficeStore) -> ServerKeys:
    from ballot.web.secret.server_keys import ServerKeys  # it needs the `web` extra

    community = parse_node(node.name).data_centre
    return ServerKeys(Path(node.disk_dir), community, node.installation, store=store)


async def _lock_keys(
    session: ConsoleSession, node: NodeFile, store: OfficeStore, token: str
) -> list[str]:
    """Locks a single server's keys for a new link. Returns notes about those that it cannot lock.

    This ends the locks of the old link, so it comes last: the new link is about to be printed.
    """
    keys = _keys(node, store)
    keys.admit(token, is_opened=lambda _: False)
    notes = [f"cannot lock all keys for the new link: {keys.problem}"] if keys.problem else []
    waiting = []
    for key in store.locked_elections():
        if credential_hash(token) not in store.locks(key):
            status = await session.elections.office(key, timeout=COMMAND_SECONDS)
            if isinstance(status, OfficeStatus) and status.status in BEFORE_RESULT:
                waiting.append(key)
    if waiting:
        notes.append(
            f"the new link cannot unlock the key of {listing(waiting)}: an officer must open an "
            "earlier link, which unlocks the key even if it no longer signs in"
        )
    return notes


def _votes(number: int) -> str:
    return f" ({count(number, 'running vote')} updated)" if number else ""


async def _change(session: ConsoleSession, store: OfficeStore, name: str, *new: Officer) -> int:
    """Removes an officer from all votes that are not over, for the `new` one. Returns how many."""
    changed = set()
    for vote in store.votes():
        for key in vote.sealed if not vote.ended_at else ():
            status = await session.elections.office(key, timeout=COMMAND_SECONDS)
            if not isinstance(status, OfficeStatus) or status.status in FINISHED:
                continue
            others = [officer for officer in status.officers if officer.name != name]
            if len(others) == len(status.officers):
                continue
            officers = (*others, *new)
            if not officers:
                raise ConsoleError(
                    f"{name} is the only officer of {vote.key}; add another officer to that vote "
                    "first"
                )
            await session.command(ChangeOfficers, key, officers=officers)
            changed.add(vote.key)
    return len(changed)
