# The supervision trees of Ballot. `ballot cluster` and `ballot demo` start them, and
# `otp check supervisors.yaml --tree ballot` checks them.
#
# Tree `ballot` is the embedded cluster: four data centres (CA, MI, NY, TX) with two zones each, and
# four nodes in each zone. By default, only the first node of each zone runs (`--nodes`).

id: ballot
max_restarts: 10
max_seconds: 30
node:
  name: host
  listen: "127.0.0.1:${BALLOT_BASE_PORT:-7400}"
  authkey_file: ${BALLOT_RUN}/authkey
  run_dir: ${BALLOT_SOCKETS}/host
children:
  - id: nodes
    max_restarts: 50
    max_seconds: 30
    parallel: true
    children:
      - {id: CA-A-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-1.yaml"], <<: &node {ready: {notify: true, timeout: 2m}, shutdown: 20s}}
      - {id: CA-B-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-1.yaml"], <<: *node}
      - {id: MI-A-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-1.yaml"], <<: *node}
      - {id: MI-B-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-1.yaml"], <<: *node}
      - {id: NY-A-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-1.yaml"], <<: *node}
      - {id: NY-B-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-1.yaml"], <<: *node}
      - {id: TX-A-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-1.yaml"], <<: *node}
      - {id: TX-B-1, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-1.yaml"], <<: *node}
      - {id: CA-A-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-2.yaml"], <<: *node}
      - {id: CA-B-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-2.yaml"], <<: *node}
      - {id: MI-A-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-2.yaml"], <<: *node}
      - {id: MI-B-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-2.yaml"], <<: *node}
      - {id: NY-A-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-2.yaml"], <<: *node}
      - {id: NY-B-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-2.yaml"], <<: *node}
      - {id: TX-A-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-2.yaml"], <<: *node}
      - {id: TX-B-2, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-2.yaml"], <<: *node}
      - {id: CA-A-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-3.yaml"], <<: *node}
      - {id: CA-B-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-3.yaml"], <<: *node}
      - {id: MI-A-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-3.yaml"], <<: *node}
      - {id: MI-B-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-3.yaml"], <<: *node}
      - {id: NY-A-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-3.yaml"], <<: *node}
      - {id: NY-B-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-3.yaml"], <<: *node}
      - {id: TX-A-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-3.yaml"], <<: *node}
      - {id: TX-B-3, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-3.yaml"], <<: *node}
      - {id: CA-A-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-4.yaml"], <<: *node}
      - {id: CA-B-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-4.yaml"], <<: *node}
      - {id: MI-A-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-4.yaml"], <<: *node}
      - {id: MI-B-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-4.yaml"], <<: *node}
      - {id: NY-A-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-4.yaml"], <<: *node}
      - {id: NY-B-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-4.yaml"], <<: *node}
      - {id: TX-A-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-4.yaml"], <<: *node}
      - {id: TX-B-4, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-4.yaml"], <<: *node}
  # One website per community. They start after the nodes, and only if the `web` extra is installed.
  - id: sites
    max_restarts: 1000
    max_seconds: 10
    backoff: {initial: 0.5s}
    give_up: "wait 30s" # so that a site is retried even if its very first start fails
    parallel: true # so that the other sites do not wait for it
    children:
      - {id: CA, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, web, --config, "${BALLOT_RUN}/CA-A-1.yaml", --quiet], ready: {http: "http://${BALLOT_WEB_CA:-127.0.0.1:7409}/health", timeout: 2m}, liveness: {http: "http://${BALLOT_WEB_CA:-127.0.0.1:7409}/health"}, <<: &site {nice: 5, shutdown: 5s}}
      - {id: MI, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, web, --config, "${BALLOT_RUN}/MI-A-1.yaml", --quiet], ready: {http: "http://${BALLOT_WEB_MI:-127.0.0.1:7410}/health", timeout: 2m}, liveness: {http: "http://${BALLOT_WEB_MI:-127.0.0.1:7410}/health"}, <<: *site}
      - {id: NY, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, web, --config, "${BALLOT_RUN}/NY-A-1.yaml", --quiet], ready: {http: "http://${BALLOT_WEB_NY:-127.0.0.1:7411}/health", timeout: 2m}, liveness: {http: "http://${BALLOT_WEB_NY:-127.0.0.1:7411}/health"}, <<: *site}
      - {id: TX, command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, web, --config, "${BALLOT_RUN}/TX-A-1.yaml", --quiet], ready: {http: "http://${BALLOT_WEB_TX:-127.0.0.1:7412}/health", timeout: 2m}, liveness: {http: "http://${BALLOT_WEB_TX:-127.0.0.1:7412}/health"}, <<: *site}
---
# Tree `node` runs inside each node. `coordination` records which node is the writer of each election,
# in one SQLite file shared by all nodes on the machine. `journal` saves to disk whatever this node's
# copies have committed. The manager adds a supervisor to `elections` for each copy on this node, so
# each copy has its own restart intensity. Copies keep running if the manager crashes.
id: node
max_restarts: 10
max_seconds: 10
node:
  preload: [ballot.actors.process, ballot.actors.counting, ballot.actors.journal, ballot.cluster.manager]
  topologies:
    elections: {start: "ballot.cluster.topology:ElectionTopology"}
children:
  - id: coordination
    start: "ballot.cluster.records:ElectionCoordinator"
    args: {store: "${BALLOT_RECORDS}"}
  - id: disk # has its own supervisor, so that elections continue if the journal fails
    max_restarts: 1000
    max_seconds: 10
    children:
      - id: journal
        name: journal
        start: "ballot.actors.journal:Journal"
        args: {folder: "${BALLOT_RUN}/journal", data_dir: "${BALLOT_DATA}", enabled: "${BALLOT_JOURNAL:-on}", copies: "${BALLOT_COPIES:-5}"}
        backoff: {initial: 1s}
        nice: 10
        shutdown: 10s # allows for a slow disk
  - id: elections
    max_restarts: 1000
    max_seconds: 10
    children: []
  - id: counting
    start: "ballot.actors.counting:Counting"
    backoff: {initial: 0.25s, max: 4s} # stays below max_restarts, even if one count keeps running out of memory
  - id: manager
    start: "ballot.cluster.manager:Manager"
    args:
      data_dir: ${BALLOT_DATA}
      token_file: ${BALLOT_TOKEN}
      id: "${BALLOT_ID:-}"
      copies: ${BALLOT_COPIES:-5}
      certificate_expires_at: ${BALLOT_CERTIFICATE_EXPIRES_AT:-0}
      quiet: ${BALLOT_QUIET_SECONDS:-10} # elections move once the set of nodes has been stable for this long
      replace_after: ${BALLOT_REPLACE_SECONDS:-300} # a node's copies are rebuilt elsewhere once it has been unreachable for this long
      sleep_after: "${BALLOT_SLEEP_AFTER:-}" # as in node.yaml: a finished election this old may go to sleep
      sleep_idle: "${BALLOT_SLEEP_IDLE:-}" # after this long without a request
      check_every: ${BALLOT_CHECK_SECONDS:-300} # how often the node verifies the hashes of one sleeping election
---
# `ballot serve` adds the children of tree `server` to those of tree `node`. The site runs its jobs and
# the officers' process on this node. The site is forked, so they all share the modules in `preload`.
id: server
node:
  preload: [ballot.cli.web, ballot.web.app, ballot.web.base.server, ballot.web.job_preload, ballot.web.office_server]
children:
  - id: officers # the site adds their process when there are officers
    max_restarts: 1000
    max_seconds: 10
    children: []
  - id: web
    max_restarts: 100
    max_seconds: 10
    backoff: {initial: 0.5s}
    give_up: "wait 30s" # so that a site is retried even if its very first start fails
    children:
      - id: site
        command: ["${BALLOT_PYTHON:-python3}", -P, -m, ballot, web, --config, "${BALLOT_CONFIG:-node.yaml}", --quiet]
        ready: {http: "http://${BALLOT_WEB:-127.0.0.1:7480}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB:-127.0.0.1:7480}/health", timeout: 20s}
