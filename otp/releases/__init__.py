"""Saves versions of a project's code, so that restarts and rollbacks run the right one.

Start reading at `save`: it finds the sources with `scan` and `packages`, and writes them to a file
of `store`. In a worker, `import_hook` installs `import_finders`, which import from that file as far
as `permissions` allows. `table` records which release each child runs. `folders`, `current_link`
and `moved_links` handle deploys that switch a symbolic link between folders. A node uses these
parts through `otp.supervisor.releases.manager`. The deploy itself is in `otp.updates`.

`inputs` reads what a release does not save, such as the files that `git` lists, for `comparison`.
`copy_rule` decides whether another user's node of the same file blocks a start.
"""
