"""Logs, Prometheus metrics and health warnings of a node.

For logs, start at `logger`, the process that captures the output of children. It formats lines with
`log_format`, and writes them to `log_files`, `log_daemons` or a `stream`. For metrics, start at
`exporter`, also a process. `health` decides which warnings a node has, and `certificates` and
`durable_health` cover TLS and shards.
"""
