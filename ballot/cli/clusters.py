"""The commands that run a whole cluster: `ballot demo` and `ballot cluster`."""

from __future__ import annotations

import argparse
import os
import signal
from collections.abc import Mapping
from pathlib import Path
from shlex import quote
from types import FrameType
from typing import Any

import msgspec

from ballot.cli.command_line import positive_number, tell
from ballot.cluster import embedded, sites
from ballot.cluster.embedded import Cluster, running_clusters
from ballot.cluster.node import CONFIG, ClusterError
from ballot.cluster.topology import EMBEDDED_MAX, EMBEDDED_MIN
from ballot.demo.demo import KILLS, DemoOptions, run_demo
from ballot.files.export.folder import SAMPLE
from otp.core.system.extras import install_command

DEMO = """Run an election on this machine, while some of its processes are killed with kill -9."""

DEMO_EXAMPLES = """examples:
  ballot demo --play                       kill nodes yourself, on a map in your browser
  ballot demo --kills none                 do not kill anything
  ballot demo --kills writer,writer,node --clients 128
  ballot demo --election DIR --json        compare the result with DIR/result.json

The exit code is 0 if all checks pass: every ballot was acknowledged and counted exactly once, the
five copies are identical, all killed processes recovered, and the result is as expected."""

CLUSTER_EXAMPLES = """examples:
  ballot cluster
  ballot cluster --dir ~/elections         keep the elections in this folder
  ballot cluster --temporary               delete the elections when it stops
  ballot cluster --nodes 32 --base-port 9000
  ballot cluster --public-url 'https://{community}.example.org'     behind a reverse proxy
  ballot create election.yaml              in another terminal, while the cluster runs"""


def add_commands(parsers: Mapping[str, argparse.ArgumentParser]) -> None:
    """Adds the arguments of the commands of this module."""
    demo, cluster = parsers["demo"], parsers["cluster"]
    demo.description, demo.epilog = DEMO, DEMO_EXAMPLES
    _add_demo_options(demo)
    _add_cluster_options(demo)
    text = "folder in RAM for the copies (default: /dev/shm/ballot-UID)"
    demo.add_argument("--data-dir", type=Path, metavar="DIR", help=text)
    demo.set_defaults(run=_demo)
    cluster.epilog = CLUSTER_EXAMPLES
    _add_cluster_options(cluster)
    kept = cluster.add_mutually_exclusive_group()
    text = "the folder on disk that keeps the elections (default: ~/.local/state/ballot/cluster)"
    kept.add_argument("--dir", type=Path, metavar="DIR", help=text)
    text = "start an empty cluster with its copies in RAM, and delete its elections when it stops"
    kept.add_argument("--temporary", action="store_true", help=text)
    text = (
        "keep the copies in this folder in RAM while the cluster runs, so that no ballot waits for "
        "the disk; a power cut can then lose confirmed ballots"
    )
    cluster.add_argument("--data-dir", type=Path, metavar="DIR", help=text)
    text = "let the sites list all votes (default: visitors need the link to a vote)"
    cluster.add_argument("--list-votes", action="store_true", help=text)
    text = (
        "the public address of the sites behind a reverse proxy, such as "
        "'https://{community}.example.org'"
    )
    cluster.add_argument("--public-url", default="", metavar="URL", help=text)
    cluster.add_argument("--no-web", action="store_true", help="do not start the websites")
    cluster.add_argument(
        "-v", "--verbose", action="store_true", help="print the log of the cluster's processes"
    )
    cluster.set_defaults(run=_cluster)


def _add_demo_options(demo: argparse.ArgumentParser) -> None:
    add = demo.add_argument
    text = (
        "a folder containing election.json, ballots.jsonl[.gz] and optionally result.json "
        "(default: a sample with 6,400 ballots)"
    )
    add("--election", type=Path, default=SAMPLE, metavar="DIR", help=text)
    text = "number of concurrent clients (default: 64)"
    add("--clients", type=positive_number, default=64, metavar="N", help=text)
    add("--ballots", type=positive_number, metavar="N", help="cast only N ballots (default: all)")
    text = (
        f"what to kill, in order: any of {', '.join(KILLS)}, or none (default: each of them once)"
    )
    add("--kills", type=_kills, default=KILLS, metavar="a,b,..", help=text)
    text = (
        "cast ballots slowly until you press Ctrl-C, while you kill nodes on a map in your browser"
    )
    add("--play", action="store_true", help=text)
    add("--json", action="store_true", help="print the result as one line of JSON")
    text = "write the result page to this file (default: a file in ~/.local/state/ballot/results)"
    add("--html", type=Path, metavar="FILE", help=text)


def _add_cluster_options(parser: argparse.ArgumentParser) -> None:
    add, port = parser.add_argument, embedded.BASE_PORT
    text = f"number of nodes, {EMBEDDED_MIN} to {EMBEDDED_MAX} (default: {EMBEDDED_MIN})"
    add("--nodes", type=positive_number, default=EMBEDDED_MIN, metavar="N", help=text)
    text = (
        "the first port on 127.0.0.1, followed by one for each node (default: $BALLOT_BASE_PORT or "
        f"{port}; without that variable, a temporary run moves to free ports)"
    )
    default = os.environ.get("BALLOT_BASE_PORT", str(port))
    add("--base-port", type=_port, action=_FixedPort, default=default, metavar="PORT", help=text)
    parser.set_defaults(other_ports="BALLOT_BASE_PORT" not in os.environ)
    text = (
        "folder on disk for the files of temporary runs, where other commands also look for the "
        "cluster (default: ~/.local/state/ballot/runs)"
    )
    add("--run-dir", type=Path, metavar="DIR", help=text)


class _FixedPort(argparse.Action):
    """Records that the user chose the port, so that the cluster does not pick another."""

    def __call__(self, parser: Any, namespace: Any, port: Any, option: Any = None) -> None:
        namespace.base_port, namespace.other_ports = port, False


def _port(text: str) -> int:
    if not text.isdecimal() or not 1024 <= int(text) <= 65_500:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port between 1024 and 65500")
    return int(text)


def _kills(text: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(",") if name.strip() not in ("", "none"))
    for name in names:
        if name not in KILLS:
            raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(KILLS)}")
    return names


def _demo(arguments: argparse.Namespace) -> int:
    _handle_signals()
    options = msgspec.convert(arguments, DemoOptions, from_attributes=True)
    return 0 if run_demo(options, json=arguments.json) else 1


def _cluster(arguments: argparse.Namespace) -> int:
    _handle_signals()
    kept = None if arguments.temporary else arguments.dir or embedded.default_run_dir("cluster")
    # The links of members and the settings of a proxy need the same ports after each start.
    keeps_ports = kept is not None or arguments.public_url
    print(f"starting {arguments.nodes} nodes ...", flush=True)
    with Cluster(
        base_port=arguments.base_port,
        run_dir=arguments.run_dir,
        data_dir=arguments.data_dir,
        nodes=arguments.nodes,
        log="text" if arguments.verbose else "none",
        kept_dir=kept,
        list_votes=arguments.list_votes,
        web=not arguments.no_web and sites.installed(),
        public_url=arguments.public_url,
        other_ports=arguments.other_ports and not keeps_ports,
    ) as cluster:
        print(f"{len(cluster.nodes)} nodes are ready")
        if kept is None:
            tell("Ctrl-C stops them and deletes their elections, so save any results first")
        else:
            tell(f"Ctrl-C stops them; their elections are kept in {kept}")
        choose = ""
        if arguments.run_dir is not None or len(running_clusters()) > 1:
            # The other commands, and what they print as the next one, then need no `--run-dir`.
            choose = f"export {CONFIG}={quote(str(cluster.run_dir / f'{cluster.nodes[0]}.yaml'))}; "
        tell(
            f"next, in another terminal: {choose}ballot create FILE (`ballot create --help` shows "
            "an example file)"
        )
        try:
            if not arguments.no_web:
                _print_sites(cluster)
            code = cluster.host.wait()
        except KeyboardInterrupt:
            return 0
    raise ClusterError(f"the cluster exited with code {code}")


def _print_sites(cluster: Cluster) -> None:
    """Waits for the web sites, and prints their addresses."""
    if not cluster.sites.urls:
        tell(f"to run the websites, install the `web` extra: {install_command('web')}")
        return
    cluster.sites.join()
    print("web sites, one for each community:")
    for name, url in cluster.sites.urls.items():
        public = f", at {at}" if (at := cluster.public_urls.get(name)) else ""
        tell(f"  {name} {cluster.sites.problems.get(name, url + public)}")
    tell("to hold a vote in a browser: ballot officer NAME")


def _handle_signals() -> None:
    """Makes SIGTERM and SIGHUP work like Ctrl-C, which stops all processes.

    With the default handler of SIGINT, `asyncio.run` cancels its tasks. A handler that raises
    KeyboardInterrupt in the middle of a task would print tracebacks.
    """

    def interrupt(number: int, frame: FrameType | None) -> None:
        signal.raise_signal(signal.SIGINT)

    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored in a background job
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # nohup ignores SIGHUP
            signal.signal(number, interrupt)
