"""Starts, monitors and restarts the processes of a supervision tree.

Start reading at `restart_rules`, which says what restarts and when. `machine` applies those rules
as the pure state machine of one supervisor. `events` has its inputs and effects, and `children` its
state.

`supervisor` runs the machines of a whole tree, and carries out their effects: `launcher` completes
a spec, `spawner` has the zygote fork its process, `calls` sends replies, and `child_reports` makes
reports. `probes` and `memory` kill unhealthy processes, and `sockets` keeps ports open across
restarts. `releases/` gives each process the right version of the code.

`running` owns the state of each child. Other packages, such as `otp.updates` with its deploys, ask
a `Child` there or a function of `states`, and send requests to the supervisors.

`docs/contributing/tour.md` follows a restart through this package, function by function.
"""
