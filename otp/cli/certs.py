"""`otp certs`: creates the TLS certificates with which nodes authenticate each other."""

from __future__ import annotations

import argparse
import time
from pathlib import Path

from otp.cli.command import Command, UsageError, complain, print_answer
from otp.core.errors import OtpError
from otp.core.imports.late_imports import InstallationChanged
from otp.core.system import extras
from otp.spec import rules
from otp.telemetry.certificates import expiry_text

DAYS = 90
"""Default validity of certificates."""
DAYS_MAX = 3_650


def _arguments(parser: argparse.ArgumentParser) -> None:
    text = "folder for the files; created with mode 0700 if missing"
    parser.add_argument("folder", metavar="DIR", type=Path, help=text)
    text = "name of a node that needs a certificate; can be repeated"
    parser.add_argument("--node", action="append", metavar="NAME", help=text)
    text = f"number of days until the nodes' certificates expire (default: {DAYS})"
    parser.add_argument("--days", type=int, default=DAYS, help=text)
    text = "also make the certificates valid for this host name or IP address"
    parser.add_argument("--host", action="append", default=[], metavar="HOST", help=text)
    text = "also make the certificates valid for node names like 'web-*' (needs `discover`)"
    parser.add_argument("--pattern", action="append", default=[], metavar="PREFIX*", help=text)
    text = "extend these nodes' certificates, with the same keys and hosts"
    parser.add_argument("--renew", action="store_true", help=text)
    text = "extend ca.pem to ten years from now; existing certificates keep working"
    parser.add_argument("--renew-authority", action="store_true", help=text)


def _run(arguments: argparse.Namespace) -> None:
    nodes = list(dict.fromkeys(arguments.node or ()))
    if not nodes and (arguments.renew or not arguments.renew_authority):
        raise UsageError("--node is required: name each node that needs a certificate")
    if nodes and arguments.renew_authority and not arguments.renew:
        raise UsageError("--renew-authority creates no certificates; add --renew, or remove --node")
    renews = arguments.renew or arguments.renew_authority
    if renews and arguments.host:
        raise UsageError("--host: a renewal keeps the hosts; to change them, create new files")
    if renews and arguments.pattern:
        raise UsageError("--pattern: a renewal keeps them; to change them, create new files")
    for pattern in arguments.pattern:
        if rules.ID(pattern) or pattern.find("*") != len(pattern) - 1:
            raise UsageError(
                f"--pattern {pattern!r} is not the start of a name followed by one *; "
                f"write it in quotes, such as {extras.for_shell(['web-*'])}"
            )
    for node in nodes:
        if problem := rules.ID(node):
            raise UsageError(f"--node: {problem}")
    if "ca" in nodes:
        raise UsageError(
            "--node ca: this name is reserved for the certificate authority; choose another"
        )
    if not 1 <= arguments.days <= DAYS_MAX:
        raise UsageError(f"--days {arguments.days} is out of range; use 1 to {DAYS_MAX}")
    try:
        from otp.cli.certificates import AUTHORITY, AUTHORITY_DAYS, authority_ends, make, renew
    except InstallationChanged:
        raise
    except ImportError as error:
        if isinstance(error, ModuleNotFoundError) and error.name == "cryptography":
            remedy = f"install the extra `certs`: {extras.install_command('certs')}"
        else:
            remedy = "repair it: pip install --force-reinstall cryptography"
        raise OtpError(f"cannot import `cryptography` ({error}); {remedy}") from error
    if renews:
        days = {AUTHORITY: AUTHORITY_DAYS} if arguments.renew_authority else {}
        made = renew(
            arguments.folder, days | dict.fromkeys(nodes, arguments.days), may_shorten=False
        )
    else:
        made = make(
            arguments.folder,
            nodes,
            days=arguments.days,
            hosts=arguments.host,
            patterns=arguments.pattern,
        )
    files = [str(file) for file in made]
    print_answer(arguments, files, *files)
    now = time.time()
    if (ends := authority_ends(arguments.folder)) < now + arguments.days * 86_400:
        problem = expiry_text("these certificates work only as long as ca.pem, which", ends, now)
        command = extras.for_shell(["otp", "certs", str(arguments.folder), "--renew-authority"])
        complain(0, f"otp certs: warning: {problem} with `{command}`, and copy it to all nodes")


CERTS = Command(
    arguments=(_arguments,),
    run=_run,
    json="print the paths of the new files as a JSON array",
    examples="""\
examples:
  otp certs certs --node a --node b      creates ca.pem, ca.key, a.pem, a.key, b.pem, b.key
  otp certs certs --node c --days 30     adds a node, signed by the same certificate authority
  otp certs certs --node web --pattern "web-*"
                                         creates web.pem and web.key for web-0, web-x7k2p and so on
  otp certs certs --renew --node a       replaces a.pem; a running node loads it by itself
  otp certs certs --renew-authority      replaces ca.pem

To use them in a tree:
  node: {name: a, tls: {cert: certs/a.pem, key: certs/a.key, ca: certs/ca.pem}}

A new authority lasts ten years. Only a renewal overwrites files.
Keep ca.key on a machine that does not run a node.""",
)
