"""The interface to the operating system and the Python runtime.

Start with `linux`, which wraps /proc, prctl and signals. `requirements`, `executables` and
`interpreter_check` explain why something cannot start. `frozen` and `forked_programs` start Python
programs, and `notify` learns when a program is ready. `safe_paths`, `typed_paths` and `key_files`
deal with files, and `files` writes them to disk. `file_systems` explains a missing feature, and
`disks` tells whether files survive a reboot. `descriptors` waits for a descriptor. `call_timer`,
`stacks` and `trackers` end or diagnose a worker that hangs or crashes.
"""
