"""Starts processes quickly, by forking them from one that has already imported their modules.

Start with `zygote`, the main loop of that process. `imports` loads the modules, and asks
`descriptors` and `libraries` whether forks can share them. `spares` keeps forks ready, and
`warm_up` prepares their memory. In a fork, `child` applies the spec, and `worker_setup` runs the
remaining imports. A deployed release gets a `fork_server` of its own, whose forks the zygote takes
over in `adoption`. Workers that need a new interpreter run through `confined`.
"""
