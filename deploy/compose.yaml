# etcd and five nodes on one computer, to try out a cluster of containers:
#
#   podman compose -f deploy/compose.yaml up --build
#   podman compose -f deploy/compose.yaml exec mi-a-1 ballot status
#
# To run a cluster on several computers, follow docs/elections/four-communities.md.
name: ballot

x-node: &node
  image: ballot
  build: {context: .., dockerfile: deploy/Containerfile}
  stop_grace_period: 1m
  restart: unless-stopped
  volumes:
    - ./compose-node.yaml:/etc/ballot/node.yaml:ro
    - keys:/etc/ballot/keys:ro
    - nodes:/var/lib/ballot
  depends_on:
    etcd: {condition: service_started}
    keys: {condition: service_completed_successfully}

services:
  etcd:
    image: quay.io/coreos/etcd:v3.5.17
    command:
      - etcd
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
      - --auto-compaction-retention=1m
    volumes: ["etcd:/data"]
    restart: unless-stopped

  keys: # creates the certificates and the officer token on the first start
    image: ballot
    build: {context: .., dockerfile: deploy/Containerfile}
    command:
      - sh
      - -ec
      - |
        if ! test -f keys/officer.token; then
          otp certs keys --node CA-A-1 --node MI-A-1 --node NY-A-1 --node TX-A-1 --node CA-B-1
          umask 077
          python -c "import secrets; print(secrets.token_hex(24))" > keys/officer.token
        fi
        # Anyone with ca.key can add nodes, so it moves to a volume that no node mounts.
        if test -f keys/ca.key; then mv keys/ca.key /var/lib/ballot/; fi
    volumes: ["keys:/etc/ballot/keys", "authority:/var/lib/ballot"]

  ca-a-1: {<<: *node, environment: {NODE: CA-A-1, HOST: ca-a-1}}
  mi-a-1: {<<: *node, environment: {NODE: MI-A-1, HOST: mi-a-1}}
  ny-a-1: {<<: *node, environment: {NODE: NY-A-1, HOST: ny-a-1}}
  tx-a-1: {<<: *node, environment: {NODE: TX-A-1, HOST: tx-a-1}}
  ca-b-1: {<<: *node, environment: {NODE: CA-B-1, HOST: ca-b-1}}

volumes: {authority: {}, etcd: {}, keys: {}, nodes: {}}
