# The configuration of one node: /etc/ballot/node.yaml. Paths are relative to this file.
# Check it with `ballot node --config node.yaml --check`. docs/elections/node-yaml.md lists all keys.
name: MI-A-1
address: MI-A-1.ballot.example.org:7400
listen: 0.0.0.0:7400
tls: {ca: ca.pem, cert: node.pem, key: node.key}
token_file: officer.token
# The metrics name every running election, and have no password. To let Prometheus on another
# machine read them, follow "Protect the metrics" in docs/elections/maintenance.md.
metrics: 127.0.0.1:9464
# Final or void elections older than this sleep when they are idle. A request wakes them.
sleep_after: 21d
sleep_idle: 10m
etcd:
  endpoints:
    - https://CA-A-1.ballot.example.org:2379
    - https://MI-A-1.ballot.example.org:2379
    - https://NY-A-1.ballot.example.org:2379
    - https://TX-A-1.ballot.example.org:2379
  ca: ca.pem
  cert: node.pem
  key: node.key
