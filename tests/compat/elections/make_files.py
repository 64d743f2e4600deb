"""Makes the files of an archive that need no cluster."""

from __future__ import annotations

import shutil
from pathlib import Path

from otp.testing import eventually
from tests.compat.elections.cluster import SECONDS_MAX
from tests.compat.elections.nodes import node, otp

WORKER = """
import otp

class Add(otp.Request[int], frozen=True):
    n: int

class Counter(otp.GenServer):
    def __init__(self, start: int = 0) -> None:
        self.count = start
    def handle_call(self, request: Add, sender: otp.From[int]) -> int:
        print("adds", request.n, flush=True)
        self.count += request.n
        return self.count
"""
PROCFILE = "web: python -m http.server $PORT\nworker: python worker.py\n"
KEPT = """\
id: shop
node: {name: kept}
children:
  - {id: web, command: [sleep, "1000"]}
  - {id: importer, command: [sleep, "1000"]}
  - {id: pool, children: [{id: w1, command: [sleep, "1000"]}, {id: w2, command: [sleep, "1000"]}]}
"""
PLUGIN = """\
from ballot.election.messages import BallotCasted
from ballot.election.projections import Projection


class Precincts(Projection):
    def __init__(self) -> None:
        self.ballots: dict[str, int] = {}

    def ballot_casted(self, event: BallotCasted) -> None:
        precinct = event.ballot.precinct or "unknown"
        self.ballots[precinct] = self.ballots.get(precinct, 0) + 1

    def value(self) -> dict[str, int]:
        return self.ballots
"""
TREE = """\
# Nearly every field of a tree. `otp check` of later versions must accept it.
id: shop
strategy: rest_for_one
max_restarts: 10
max_seconds: 1m
auto_shutdown: never
backoff: {initial: 1s, factor: 2, max: 30s, jitter: 0.2, stable_after: 1m}
give_up: "wait 30s"
node:
  name: shop
  listen: "127.0.0.1:7000"
  peers: {b: "127.0.0.1:7001"}
  heartbeat: 10s
  insecure: false
  isolation: none
  message_max: 1G
  merge_memory: true
  metrics: "127.0.0.1:9464"
  web: "127.0.0.1:9000"
  logs: {output: auto, max_bytes: 10M, files: 5, format: json, mode: "0640"}
  topologies: {pool: {start: "otp:Replicas", args: {replicas: 4}}}
  preload: [json]
children:
  - id: store
    command: [sleep, "${SECONDS_TO_SLEEP:-1000}"]
    env: {A: "1"}
    env_file: settings.env
    cwd: .
    umask: "022"
    nice: 5
    rlimits: {nofile: 1000, core: 0}
    memory_max: 1G
    restart: transient
    shutdown: 10s
    stop_signal: SIGINT
    stop_group: true
    success_codes: [0, 3]
    ready: {tcp: "127.0.0.1:6390", timeout: 10s, interval: 0.5s}
    liveness: {exec: ["true"], interval: 5s, timeout: 1s, failures: 3}
    name: the-store
    essential: true
    autostart: true
  - {id: logs, command: [sleep, "1"], ready: {log: "started"}, significant: false, replicas: 2}
  - {id: web, command: [sleep, "1"], ready: {http: "http://127.0.0.1:8000/"},
     backoff: {initial: 1s}}
  - {id: job, command: ["true"], restart: temporary, ready: exit}
  - {id: notifies, command: ["true"], ready: notify}
  - {id: waits, command: ["true"], ready: {after: 1s}}
  - {include: part.yaml}
  - {id: group, parallel: true, shutdown: infinity, children: []}
  - {id: cleanup, command: ["true"], schedule: "*/5 * * * *",
     logs: {file: cleanup.log, format: raw}}
  - {id: report, command: ["true"], schedule: "@daily", timezone: Europe/Berlin,
     restart: transient, autostart: false}
  - {id: import, command: ["true"], restart: never, retry_within: 10s, stdin: settings.env}
  - {id: proxy, command: [sleep, "9"], reload_signal: SIGHUP,
     logs: {mode: "0640", max_bytes: infinity, files: 0}}
  - id: counts
    start: "shop:Counter"
    args: {start: 1}
    pool: {size: 2, queue_max: 10}
    heartbeat: 30s
    start_timeout: 1m
  - id: patient
    give_up: "wait 1m"
    max_restarts: 3
    children:
      - {id: web, command: [sleep, "9"], logs: {file: "web-{replica}.log"}, replicas: 2}
"""
NODE = """\
# All fields of the file of a node, except those of etcd.
name: MI-A-1
listen: 127.0.0.1:7000
address: 127.0.0.1:7000
tls: {cert: ../certs/MI-A-1.pem, key: ../certs/MI-A-1.key, ca: ../certs/ca.pem}
token_file: ../cluster/officer.token
records_file: records.sqlite
disk_dir: disk
memory_dir: memory
socket_dir: sockets
metrics: 127.0.0.1:9464
log: json
web: {port: 7480, public_name: mi.example.org,
      sites: {CA: "https://ca.example.org", MI: "https://mi.example.org"}}
"""


LOGGING = """\
id: root
node: {name: kept, logs: {dir: LOGS}}
children:
  - {id: a, command: [sh, -c, 'echo "{\\"a\\": 1}"; echo text; sleep 1000']}
  - id: raw
    command: [sh, -c, 'echo raw line; sleep 1000']
    logs: {file: LOGS/own-raw.log, format: raw}
  - id: text
    command: [sh, -c, 'echo text line; sleep 1000']
    logs: {file: LOGS/own-text.log, format: text}
"""


def make_otp(data: Path, work: Path) -> None:
    """Files that users of `otp` keep: trees, files to import, certificates and logs."""
    files = data / "files"
    (files / "Procfile").write_text(PROCFILE)
    (files / "tree.yaml").write_text(TREE)
    (files / "part.yaml").write_text("id: part\nchildren: []\n")
    (files / "node.yaml").write_text(NODE)
    (files / "shop.py").write_text(WORKER)
    (files / "settings.env").write_text("A=1\nexport B='two words'\n")
    otp(data, "certs", data / "certs", "--node", "a", "--node", "MI-A-1", "--days", 3650)
    (data / "logs").mkdir()
    (work / "t.yaml").write_text(LOGGING.replace("LOGS", str(data / "logs")))

    def all_have_logged() -> bool:
        lines = {"a": "text", "raw": "raw line", "text": "text line"}
        return all(line in otp(data, "logs", child) for child, line in lines.items())

    with node(data, work / "t.yaml"):
        eventually(all_have_logged, within=SECONDS_MAX)


def make_state(data: Path, runs: Path) -> None:
    """What a node keeps of `otp stop --keep` in its `OTP_RUNS_DIR`, with its tree."""
    (data / "state").mkdir()
    (data / "files" / "kept.yaml").write_text(KEPT)
    with node(data, "kept.yaml"):
        otp(data, "stop", "--keep", "importer")
        otp(data, "stop", "--keep", "pool/w2")
    for file in runs.iterdir():
        if file.is_file() and file.stat().st_size:
            shutil.copy(file, data / "state")


def make_plugin(data: Path) -> None:
    """A package of a user with the projection of the documentation, as pip installs it."""
    info = data / "plugin" / "precincts-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: precincts\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text(
        "[ballot.projections]\nprecincts = precincts:Precincts\n"
    )
    (data / "plugin" / "precincts.py").write_text(PLUGIN)
