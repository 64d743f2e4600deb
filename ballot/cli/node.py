"""`ballot node`. Each start of a node runs it, so it imports nothing of the other commands."""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ballot.cli.command_line import tell
from ballot.cluster.node import (
    CONFIG,
    certificate_expires_at,
    check_files,
    expiry_warning,
    load_node,
    run_node,
    save_node,
)
from ballot.cluster.records import open_election_records

NODE_EXAMPLES = """examples:
  ballot node --config node.yaml --check
  ballot node --config node.yaml

a node file (YAML):
  name: MI-A-1                          # DATACENTRE-ZONE-NUMBER
  listen: 0.0.0.0:7400
  address: mi-a-1.example.org:7400      # the address that other nodes connect to
  tls: {ca: ca.pem, cert: node.pem, key: node.key}
  token_file: officer.token             # must be the same on all nodes
  etcd: {endpoints: ["https://etcd-mi.example.org:2379"], ca: ca.pem, cert: node.pem, key: node.key}
  disk_dir: /var/lib/ballot             # holds the elections and the node's identity
  socket_dir: /run/ballot               # where other `ballot` commands connect
  log: text                             # text, json or none
  sleep_after: 21d                      # a finished election this old stops its processes
  sleep_idle: 10m                       # after being idle this long; a request wakes it

A ballot is confirmed once three nodes have written it to their disks. `memory_dir: /dev/shm/ballot`
keeps the copies in RAM instead, where a power cut can lose confirmed ballots. `copies: 1` is meant
for `ballot serve`.

If all nodes run on one machine, you can use `records_file: FILE` instead of `etcd`, and
`authkey_file: FILE` instead of `tls`. `insecure: true` also allows an authkey between machines;
use it only on a network that you trust.

SIGTERM or Ctrl-C shuts the node down gracefully."""


def add_config_option(parser: Any, about: str, *, required: bool = False) -> None:
    """Adds `--config`, the file of a node."""
    default = os.environ.get(CONFIG)
    parser.add_argument(
        "--config",
        type=Path,
        default=default,
        required=required and default is None,
        metavar="FILE",
        help=f"{about} (default: ${CONFIG})",
    )


def add_run_dir_option(parser: argparse.ArgumentParser) -> None:
    """Adds `--run-dir` or `--dir`, the folder of an embedded cluster or of a single server."""
    about = (
        "the folder given to `ballot cluster --run-dir` or `ballot serve --dir` (default: find the "
        "cluster or server that is running)"
    )
    parser.add_argument("--run-dir", "--dir", type=Path, metavar="DIR", help=about)


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of `ballot node`."""
    node = parsers["node"]
    node.epilog = NODE_EXAMPLES
    add_config_option(node, "the node's configuration file", required=True)
    text = "check the configuration and certificates without starting the node"
    node.add_argument("--check", action="store_true", help=text)
    text = "save the copies of a stopped node from its `memory_dir` to disk, before a reboot"
    node.add_argument("--save", action="store_true", help=text)
    node.set_defaults(run=_node)


def _node(arguments: argparse.Namespace) -> int:
    file = load_node(arguments.config)
    if arguments.save:
        if os.environ.get("SERVICE_RESULT", "success") == "success":  # else systemd restarts it now
            save_node(file)
        return 0
    if not arguments.check:
        run_node(file)
    check_files(file)
    if file.etcd is not None:
        open_election_records(file.etcd)  # reports a missing package; does not connect
    if warning := expiry_warning(file.name, certificate_expires_at(file), time.time()):
        tell(f"ballot: {warning}", sys.stderr)
    print(f"{arguments.config}: ok")
    return 0
