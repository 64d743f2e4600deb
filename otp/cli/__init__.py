"""The `otp` command.

Start at `main`, whose table names the module of each subcommand. That module defines a
`command.Command`: its arguments, and a function that runs it. Commands parse and print; operations
on a running node are in `otp.client.control`. `bench`, `durable` and `top` are larger commands, and
`importers` has the converters of `otp import`. Only for a terminal, a command imports `failure`,
`status_screen` or `tables`.
"""
