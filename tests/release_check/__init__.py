"""The two checks of a release: `make pre-release-check`, and then the gate, `make release-check`.

MODULES.
steps: the steps of both checks, and their time limits
runner: runs them, saves their results, and prints the table
keeper: runs one step, and leaves none of its processes behind
install_and_run: the step that installs the distribution, and runs the README
"""
