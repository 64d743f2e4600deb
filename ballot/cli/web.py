"""`ballot web`: serves the site of a community."""

from __future__ import annotations

import argparse
import os
import socket
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from ballot.cli.command_line import ConsoleError, lasting_objects, tell
from ballot.cli.node import add_config_option, add_run_dir_option
from ballot.cluster.embedded import find_cluster
from ballot.cluster.node import SERVER_FILE, NodeFile, load_node
from ballot.cluster.sites import installed
from ballot.cluster.topology import parse_node
from otp.core.system.extras import install_command

if TYPE_CHECKING:
    from ballot.web.audit.signatures import Signer
    from ballot.web.base.cluster_reader import ClusterReader
    from ballot.web.base.office_process import OfficeProcess
    from ballot.web.secret.opener import Opener

CONNECTIONS_WAITING_MAX = 128
"""Connections that the kernel keeps until the site accepts them."""
EXAMPLES = """examples:
  ballot web --config node.yaml            on the same machine as a node
  ballot web --community MI --port 8080    for a cluster started with `ballot cluster`

`ballot cluster` starts the sites of all communities automatically.

in the node file (YAML):
  web:
    port: 7480                             # on 127.0.0.1; a reverse proxy makes it public
    public_name: mi.example.org
    sites: {CA: "https://ca.example.org", MI: "https://mi.example.org"}
    local: {MI: "http://127.0.0.1:7480"}   # how this machine reaches a site; never used in links
    language: pl                           # the language for members (default: en)

The sites listed in `sites` compare their counts with each other."""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot web`."""
    parser = parsers["web"]
    parser.epilog = EXAMPLES
    add_config_option(parser, "the configuration file (node.yaml) of a node on this machine")
    add_run_dir_option(parser)
    about = "the community whose site to run (default: the node's community)"
    parser.add_argument("--community", metavar="NAME", help=about)
    about = "the port to listen on, on 127.0.0.1 (default: `web: port` in the node file)"
    parser.add_argument("--port", type=int, metavar="PORT", help=about)
    parser.add_argument("--quiet", action="store_true", help="do not print the site's address")
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    file = node_file(arguments.config, arguments.run_dir, arguments.community)
    community = arguments.community or parse_node(file.name).data_centre
    port = arguments.port or file.web.port
    if not installed():
        raise ConsoleError(f"websites need the `web` extra: {install_command('web')}")
    with lasting_objects():
        from ballot.web.app import application
        from ballot.web.base.cluster_reader import ClusterReader
        from ballot.web.base.disk_health import disk_route
        from ballot.web.base.dormant_cache import dormant_cache_path
        from ballot.web.base.server import allow_connections, serve

    listener = _listen(port)
    allow_connections()
    dormant_cache = dormant_cache_path(Path(file.disk_dir), community)
    reader = ClusterReader(
        community,
        Path(file.socket_dir),
        live=file.web.live,
        dormant_cache=dormant_cache,
        installation=file.installation,
    )
    if not arguments.quiet:
        tell(f"{community}: http://127.0.0.1:{port}/ (Ctrl-C stops it)")
    signer = _signer(file, community)
    # A site on the machine of a cluster's node may lack access to the copies.
    copies = [file.memory_dir] if file.installation.alone else []
    site = application(
        reader,
        routes=[disk_route(file.disk_dir, *copies)],
        sites=file.web.sites,
        public_name=file.web.public_name,
        office=_office(file, community),
        signer=signer,
        opener=_opener(file, reader, signer),
        language=_language(file.web.language),
    )
    with suppress(KeyboardInterrupt):
        serve(site, listener, on_stop=reader.streams.close)
    return 0


def _language(code: str) -> str:
    """Returns the language of the site. Raises ConsoleError if it has none of this name."""
    from ballot.i18n.language import languages

    if code and code not in languages():
        known = ", ".join(languages())
        raise ConsoleError(f"web: language: {code[:40]!r} is not available; use one of {known}")
    return code


def _office(file: NodeFile, community: str) -> OfficeProcess:
    """Returns the process with the officers' pages of this community."""
    from ballot.office.mail.smtp import mail_server
    from ballot.web.base.office_process import OfficeProcess
    from ballot.web.base.office_socket import Settings

    mail_server(os.environ)  # the process reads it again; a mistake must end the start
    return OfficeProcess(
        Settings(
            community=community,
            sockets=file.socket_dir,
            disk_dir=file.disk_dir,
            token_file=file.token_file,
            sites={community: f"http://127.0.0.1:{file.web.port}", **file.web.sites},
            language=file.web.language,
            installation=file.installation,
        )
    )


def _signer(file: NodeFile, community: str) -> Signer:
    """Returns the key of this community. Without a writable folder, the site signs nothing."""
    from ballot.web.audit.signatures import KeyProblem, Signer, load_signer

    try:
        return load_signer(Path(file.disk_dir), community)
    except KeyProblem as error:
        tell(f"This site cannot sign its counts: {error}", sys.stderr)
        return Signer(community)


def _opener(file: NodeFile, reader: ClusterReader, signer: Signer) -> Opener | None:
    """Returns what opens the envelopes of secret votes. Without a writable folder, nothing."""
    from ballot.web.secret.key_file import KeyFile, KeyFileError, keys_file
    from ballot.web.secret.opener import Opener

    if signer.community.public_key is None:
        return None  # it has said why
    try:
        keys = KeyFile(keys_file(Path(file.disk_dir), reader.community))
    except KeyFileError as error:
        tell(f"This site cannot open envelopes: {error}", sys.stderr)
        return None
    return Opener(reader, signer, keys, file.web.sites)


def _listen(port: int) -> socket.socket:
    """Opens a port of this machine. Raises ConsoleError, for example if it is in use."""
    try:
        return socket.create_server(("127.0.0.1", port), backlog=CONNECTIONS_WAITING_MAX)
    except (OSError, OverflowError) as error:
        code = getattr(error, "errno", None)
        reason = os.strerror(code) if code else error
        raise ConsoleError(
            f"cannot listen on 127.0.0.1:{port}: {reason}; choose another port with --port, or "
            "stop the program that is using this port"
        ) from None


def node_file(config: Path | None, run_dir: Path | None, community: str | None = None) -> NodeFile:
    """Returns the file of a node, as `--config` and `--run-dir` tell. Raises ClusterError.

    In a cluster of `ballot cluster`, it is a node of this community. Raises ConsoleError.
    """
    if config is not None and run_dir is None:
        file = load_node(config)
        own = parse_node(file.name).data_centre
        if community not in (None, own):
            raise ConsoleError(
                f"{config} configures a node of {own}, not of {community}; run this command on the "
                f"machine of {community}'s site, or leave out --community"
            )
        return file
    folder = find_cluster(run_dir).run_dir
    files = [*folder.glob(SERVER_FILE), *sorted(folder.glob(f"{community or '*'}-*.yaml"))]
    if not files:
        raise ConsoleError(f"the cluster has no community {community}")
    return load_node(files[0])
