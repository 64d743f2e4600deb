# The configuration of one etcd member: /etc/etcd/etcd.yaml. Each data centre runs one member, so
# etcd survives the loss of any one data centre.
name: MI-A-1
data-dir: /var/lib/etcd/ballot
listen-client-urls: https://0.0.0.0:2379
advertise-client-urls: https://MI-A-1.ballot.example.org:2379
listen-peer-urls: https://0.0.0.0:2380
initial-advertise-peer-urls: https://MI-A-1.ballot.example.org:2380
initial-cluster-token: ballot
initial-cluster: "\
  CA-A-1=https://CA-A-1.ballot.example.org:2380,\
  MI-A-1=https://MI-A-1.ballot.example.org:2380,\
  NY-A-1=https://NY-A-1.ballot.example.org:2380,\
  TX-A-1=https://TX-A-1.ballot.example.org:2380"
client-transport-security: &tls
  trusted-ca-file: /etc/etcd/ca.pem
  cert-file: /etc/etcd/node.pem
  key-file: /etc/etcd/node.key
  client-cert-auth: true
peer-transport-security: *tls
# Nodes use the JSON interface, which is off by default when etcd uses a configuration file.
enable-grpc-gateway: true
# Nodes never read old revisions. Keep only the last minute, so that they cannot fill the database.
auto-compaction-mode: periodic
auto-compaction-retention: 1m
# A member that returns after an outage must not force an election. etcd 3.4 has this off.
pre-vote: true
# These suit a round trip between data centres of up to 200 ms.
heartbeat-interval: 200
election-timeout: 2000
