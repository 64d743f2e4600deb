"""Replaces the code of a running node and its zygote, while its programs keep running.

Both call `execve`, so they keep their pids, and each program keeps its parent.

1. The tree shuts down as usual, except that a running program is set aside instead of stopped.
2. The zygote kills its other children, and waits. If the node exits now, it kills the rest.
3. The node executes the new version, which opens everything and only then tells the zygote to
   follow. They never change at the same moment, so one can always clean up after the other.
4. The tree starts as usual, except that a program that was set aside is taken back, not started.
5. If a worker fails before the trial is over, the same steps lead back to the previous version.

A node of `otp run` imports this package at its start, since the disk may later hold another
version. Other nodes never import it. `otp.cli.upgrade` is the command, and `otp.node.resume` is
where the new version begins.

MODULES.
handover  the stored format that crosses versions, and the `execve` that passes it on
refusals  finds what a running tree could not carry over
upgrader  the steps of both versions; start reading here
exits     notes when programs exit while they have no supervisor
output    keeps programs from blocking on their output while the tree has no logger
rows      shows the programs that are set aside in `otp ps`
"""
