"""The API with which programs start a node, call its processes and control it.

Start at `node`, the handle that `start` and `connect` return. It sends messages to the mailroom
through `client`, and requests to the node through `control_connection`. `aio` and `async_client`
are the asyncio counterparts. `finding` and `run_dir` locate running nodes.

PACKAGES.
control   builds deploys and other operations on those requests
starting  what is settled when a node starts
projects  ties a folder with a tree file to its node and its logs
service   runs a node as a system service
handles   connects handles that have come from another process
"""
