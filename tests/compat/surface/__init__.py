"""The public surface: every name that a program may rely on.

A surface maps names to their facts. A name is a path, such as `("otp", "run", "--timeout")`.
`recorded/` has the surface of all releases, with one file for each subject. `subjects.py` says
which function collects today's surface, and `compare.py` decides what counts as a break.
"""
