"""Controls a running node, for commands, the dashboard and programs. Nothing here prints.

`deploy`, `reload` and `lifecycle` prepare a change, and `updates` sends it to the node and follows
its progress. The node carries it out in `otp.updates`. `status`, `usage` and `snapshot` read the
node's state, and `view` formats it. `selection` resolves the paths that users type. Start at
`operations`, which shows a whole restart and reload.
"""
