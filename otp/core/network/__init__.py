"""Sockets, TLS and certificates. Nothing here knows what a message means.

MODULES.
transport          sends frames over a socket; start here
tcp                connects to a host that has several addresses
node_tls           TLS between nodes
client_tls         TLS to the servers of others, such as etcd
certificate_names  the nodes that a certificate is for
"""
