"""A fault-tolerant election system, built on `otp`.

Start with `election`, which has the rules as pure functions. `actors` runs them on a replicated
log, `cluster` places the copies of that log on nodes, and `client` sends commands to them. `web`
serves voters and officers, with `office` for preparing votes and `report` for presenting results.
`files` reads and writes ballots, `server` runs everything on one machine, and `cli` is the command.
"""
