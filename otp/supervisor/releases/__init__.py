"""Gives each process the right version of the code.

This is the supervisor's side of `otp.releases`. The steps of a deploy are in `otp.updates`.

MODULES.
manager            saves releases, chooses one for each start, and removes unused ones
fork_servers       runs the process that imports a release and forks its workers
generated_sources  saves the sources again if a `ready: exit` step has changed them
memory             remembers earlier release folders, and whose migrations may run
file               keeps that memory on disk
"""
