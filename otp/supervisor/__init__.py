"""Starts, monitors and restarts the processes of a supervision tree.

Start reading at `strategy`, the pure state machine of one supervisor. `events` has its inputs and
effects, and `children` its state. `supervisor` runs the machines of a whole tree, and carries out
their effects through `spawner`, which has the zygote fork each process. `probes` and `memory` kill
unhealthy processes, `schedules` starts jobs, and `sockets` keeps ports open across restarts.
`release_manager` and `fork_servers` give each process the right version of the code. Deploys and
reloads are in `otp.updates`, which sends requests to these supervisors.
"""
