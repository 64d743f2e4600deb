"""The API with which programs start a node, call its processes and control it.

Start at `node`, the handle that `start` and `connect` return. It sends messages to the mailroom
through `client`, and requests to the node through `nodes.control_connection`. `aio` and
`async_client` are the asyncio counterparts. `finding` chooses among the running nodes.

PACKAGES.
nodes     run directories, and the connection to a node process
calls     parts of the calls that clients send
control   builds deploys and other operations on those requests
starting  what is settled when a node starts
projects  ties a folder with a tree file to its node and its logs
service   runs a node as a system service
handles   connects handles that have come from another process
"""
