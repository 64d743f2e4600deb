"""The engine of `otp.ProcessPool` and `otp.ProcessPoolExecutor`. It needs no node.

Its workers are processes of `multiprocessing`. The path of a call:

    program                                                    a worker
    submit, map, imap     tasks/process_pool.py, map_pool.py   worker.py: runs the function
      pickles the call    calls.py, pickles.py                   |    place.py: tickets, and the
      a queue             dispatch.py, which is pure             |    results that survive a crash
      one thread          engine.py                              |
      a socket each       link.py          ---- wire.py ---->    |
      the result          calls.py         <--- errors.py ---

The executor returns a `future`. The pool returns `results`, and `jobs` has its life. `options`
checks the arguments of both.

`start_method` chooses how workers start, and `launcher` starts them. `forks` forks the program,
and `template` keeps a copy of it for replacements. Other workers run what `script_file` finds, and
the modules `variable_*` notice when they miss a setting of the program.

`worker_exit` ends a worker, `orphans` and `undertaker` end the programs that it has started, and
`held_locks` notices the locks that it has left behind.

Every program with a pool pays for the imports of this package, so it avoids msgspec and `typing`.
"""
