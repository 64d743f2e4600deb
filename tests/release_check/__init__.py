"""`make release-check`: all checks of a release, with their results saved for one commit.

MODULES.
steps: the list of checks, and their time limits
runner: runs them, saves their results, and prints the table
keeper: runs one step, and leaves none of its processes behind
"""
