"""Connects the mailroom to clients and to other nodes.

MODULES.
listener     accepts connections
handshake    authenticates them, by TLS or by the authkey
other_nodes  which nodes are known, and which may connect
peers        the outgoing connection to each node, and its reconnects
silence      detects a node that cannot be reached
lanes        sets up direct connections between processes on different nodes

`otp.mailroom.renewal` loads renewed certificates.
"""
