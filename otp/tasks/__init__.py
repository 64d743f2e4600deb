"""Runs ordinary functions in supervised processes, for executors and tasks.

Start with `executor`, the public interface. It queues calls for the thread in `pool_calls`, which
`pool` extends with direct connections if the executor has its own node. `runner` executes the calls
in a worker. `submitted_map` serves libraries that replace `submit`.

`map_pool` and `process_pool` replace the two standard pools. They need no node: their engine is
`otp.pools`, to which `pool_logs` and `pool_streams` add log records and `generate`. `ignored_hooks`
serves their subclasses.

`chunks` batches the items of a `map`. `generators` streams results, and `open_streams` keeps them
from holding up a shutdown. `script_run` runs the program's script in the workers, and `lost_setup`
says when a script needs that. `program_logging` forwards log records to the caller, with the
modules `log_*`. `crashes` has the error for a worker that dies.
"""
