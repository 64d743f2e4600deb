"""Changes a running tree on request: restart, reload, scale, deploy and rollback.

Start reading at `deploy.py`, which lists the steps of a deploy. `queue.py` turns each request into
an `Update`, which holds its progress and cancellation, and builds the parts that do the work.
`Restarter`, `Reloader` and `Deployer` choose the order of the children. `CodeChange` loads a
release, watches it and undoes it, and `DurableSteps` protects stored data meanwhile. They all
replace processes through `ProcessReplacer`, by the rules in `policy.py`. The parts are written as
coroutines, which `steps.py` explains. Before the first replacement, `checks.py` runs the children's
own checks.

`Deployer._undo` undoes a deploy that fails before its commit. In both directions, `rollout.py`
decides which release and spec each child gets at its next start.
"""
