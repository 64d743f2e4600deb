"""The API with which programs start a node, call its processes and control it.

Start at `node`, the handle that `start` and `connect` return. It sends messages to the mailroom
through `client`, and requests to the node through `control_connection`. `control` builds deploys
and other operations on those requests. `aio` and `async_client` are the asyncio counterparts.
`finding`, `project` and `run_dir` locate running nodes.
"""
