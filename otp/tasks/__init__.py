"""Runs ordinary functions in supervised processes, for executors and tasks.

Start with `executor`, the public interface, which `process_pool` offers in place of the standard
pool. It queues calls for the thread in `pool_calls`, which `pool` extends with direct connections
if the executor has its own node. `runner` executes the calls in a worker.

`forked_pool` makes the workers forks of the program, and `places` records their crashes and
numbers. `submitted_map` and `ignored_hooks` serve libraries that rely on a standard pool's inside.
Outside Linux, `portable` has the workers of the two pools.

`chunks` batches the items of a `map`. `generators` streams results, and `open_streams` keeps them
from holding up a shutdown. `script_run` runs the program's script in the workers, and `lost_setup`
says when a script needs that. `program_logging` forwards log records to the caller, with the
modules `log_*`. `crashes` has the error for a worker that dies.

The modules `variable_*` say when workers that run the script miss a setting of the program.
"""
