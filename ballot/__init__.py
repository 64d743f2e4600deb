"""A fault-tolerant election system, built on `otp`.

Start with `election`, which has the rules as pure functions. `actors` runs them on a replicated
log, `cluster` places the copies of that log on nodes, and `client` sends commands to them. `web`
serves voters and officers, with `office` for preparing votes and `report` for presenting results.
`files` reads and writes ballots, `server` runs everything on one machine, and `cli` is the command.
"""

import sys

# With PYTHON_LAZY_IMPORTS=all, msgspec would take our lazy `ClassVar` for the type of a field.
if sys.get_lazy_imports() == "all":
    _other = sys.get_lazy_imports_filter() or (lambda *_: True)
    sys.set_lazy_imports_filter(
        lambda name, *rest: str(name).partition(".")[0] != __name__ and _other(name, *rest)
    )
