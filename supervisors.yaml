# The supervision trees of Ballot. This file has three, separated by `---`:
#
#   ballot  the embedded cluster, which `ballot cluster` and `ballot demo` start
#   node    the processes inside each node
#   server  what `ballot serve` adds to its node
#
# To check one: `otp check supervisors.yaml --tree ballot`.

# The embedded cluster has four data centres (CA, MI, NY, TX) with two zones each, and four nodes in
# each zone. By default, only the first node of each zone runs (`--nodes`).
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
      # The first node of each zone. `&node` names this child, and `<<: *node` copies its fields.
      - &node
        id: CA-A-1
        command: [&python "${BALLOT_PYTHON:-python3}",
                  -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-1.yaml"]
        ready: {notify: true, timeout: 2m}
        shutdown: 20s
      - id: CA-B-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-1.yaml"]
      - id: MI-A-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-1.yaml"]
      - id: MI-B-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-1.yaml"]
      - id: NY-A-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-1.yaml"]
      - id: NY-B-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-1.yaml"]
      - id: TX-A-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-1.yaml"]
      - id: TX-B-1
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-1.yaml"]

      # The second node of each zone.
      - id: CA-A-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-2.yaml"]
      - id: CA-B-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-2.yaml"]
      - id: MI-A-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-2.yaml"]
      - id: MI-B-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-2.yaml"]
      - id: NY-A-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-2.yaml"]
      - id: NY-B-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-2.yaml"]
      - id: TX-A-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-2.yaml"]
      - id: TX-B-2
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-2.yaml"]

      # The third node of each zone.
      - id: CA-A-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-3.yaml"]
      - id: CA-B-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-3.yaml"]
      - id: MI-A-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-3.yaml"]
      - id: MI-B-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-3.yaml"]
      - id: NY-A-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-3.yaml"]
      - id: NY-B-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-3.yaml"]
      - id: TX-A-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-3.yaml"]
      - id: TX-B-3
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-3.yaml"]

      # The fourth node of each zone.
      - id: CA-A-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-A-4.yaml"]
      - id: CA-B-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/CA-B-4.yaml"]
      - id: MI-A-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-A-4.yaml"]
      - id: MI-B-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/MI-B-4.yaml"]
      - id: NY-A-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-A-4.yaml"]
      - id: NY-B-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/NY-B-4.yaml"]
      - id: TX-A-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-A-4.yaml"]
      - id: TX-B-4
        <<: *node
        command: [*python, -P, -m, ballot, node, --config, "${BALLOT_RUN}/TX-B-4.yaml"]

  # One website per community. They start after the nodes, and only if the `web` extra is installed.
  - id: sites
    max_restarts: 1000
    max_seconds: 10
    backoff: {initial: 0.5s}
    give_up: "wait 30s" # so that a site is retried even if its very first start fails
    parallel: true # so that the other sites do not wait for it
    children:
      - &site
        id: CA
        command: [*python, -P, -m, ballot, web, --config, "${BALLOT_RUN}/CA-A-1.yaml", --quiet]
        ready: {http: "http://${BALLOT_WEB_CA:-127.0.0.1:7409}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB_CA:-127.0.0.1:7409}/health"}
        nice: 5
        shutdown: 5s
      - id: MI
        <<: *site
        command: [*python, -P, -m, ballot, web, --config, "${BALLOT_RUN}/MI-A-1.yaml", --quiet]
        ready: {http: "http://${BALLOT_WEB_MI:-127.0.0.1:7410}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB_MI:-127.0.0.1:7410}/health"}
      - id: NY
        <<: *site
        command: [*python, -P, -m, ballot, web, --config, "${BALLOT_RUN}/NY-A-1.yaml", --quiet]
        ready: {http: "http://${BALLOT_WEB_NY:-127.0.0.1:7411}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB_NY:-127.0.0.1:7411}/health"}
      - id: TX
        <<: *site
        command: [*python, -P, -m, ballot, web, --config, "${BALLOT_RUN}/TX-A-1.yaml", --quiet]
        ready: {http: "http://${BALLOT_WEB_TX:-127.0.0.1:7412}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB_TX:-127.0.0.1:7412}/health"}

---
# This tree runs inside each node.
id: node
max_restarts: 10
max_seconds: 10
node:
  preload:
    - ballot.actors.process
    - ballot.actors.counting
    - ballot.actors.journal
    - ballot.cluster.manager
  topologies:
    elections: {start: "ballot.cluster.topology:ElectionTopology"}

children:
  # Records which node is the writer of each election, in one SQLite file that all nodes on the
  # machine share.
  - id: coordination
    start: "ballot.cluster.records:ElectionCoordinator"
    args: {store: "${BALLOT_RECORDS}"}

  # The journal saves to disk whatever this node's copies have committed. It has its own supervisor,
  # so that elections continue if it fails.
  - id: disk
    max_restarts: 1000
    max_seconds: 10
    children:
      - id: journal
        name: journal
        start: "ballot.actors.journal:Journal"
        args:
          folder: "${BALLOT_RUN}/journal"
          copies_dir: "${BALLOT_DATA}"
          enabled: "${BALLOT_JOURNAL:-on}"
          copies: "${BALLOT_COPIES:-5}"
        backoff: {initial: 1s}
        nice: 10
        shutdown: 10s # allows for a slow disk

  # The manager adds a supervisor here for each copy on this node, so each copy has its own restart
  # intensity. Copies keep running if the manager crashes.
  - id: elections
    max_restarts: 1000
    max_seconds: 10
    children: []

  - id: counting
    start: "ballot.actors.counting:Counting"
    # Stays below max_restarts, even if one count keeps running out of memory.
    backoff: {initial: 0.25s, max: 4s}

  - id: manager
    start: "ballot.cluster.manager:Manager"
    args:
      copies_dir: ${BALLOT_DATA}
      token_file: ${BALLOT_TOKEN}
      id: "${BALLOT_ID:-}"
      copies: ${BALLOT_COPIES:-5}
      certificate_expires_at: ${BALLOT_CERTIFICATE_EXPIRES_AT:-0}
      # Elections move once the set of nodes has been stable for this long.
      quiet: ${BALLOT_QUIET_SECONDS:-10}
      # A node's copies are rebuilt elsewhere once it has been unreachable for this long.
      replace_after: ${BALLOT_REPLACE_SECONDS:-300}
      # As in node.yaml: a finished election may go to sleep once it is `sleep_after` old, and has
      # had no request for `sleep_idle`.
      sleep_after: "${BALLOT_SLEEP_AFTER:-}"
      sleep_idle: "${BALLOT_SLEEP_IDLE:-}"
      # How often the node verifies the hashes of one sleeping election.
      check_every: ${BALLOT_CHECK_SECONDS:-300}

---
# `ballot serve` adds these children to those of the tree `node`. The site runs its jobs and the
# officers' process on this node. The site is forked, so they all share the modules in `preload`.
id: server
node:
  preload:
    - ballot.cli.web
    - ballot.web.app
    - ballot.web.base.server
    - ballot.web.job_preload
    - ballot.web.office_server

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
        command: ["${BALLOT_PYTHON:-python3}",
                  -P, -m, ballot, web, --config, "${BALLOT_CONFIG:-node.yaml}", --quiet]
        ready: {http: "http://${BALLOT_WEB:-127.0.0.1:7480}/health", timeout: 2m}
        liveness: {http: "http://${BALLOT_WEB:-127.0.0.1:7480}/health", timeout: 20s}
