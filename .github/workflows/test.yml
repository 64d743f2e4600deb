# The README's two commands, and what works outside Linux. `.ci/run` has the long checks.
# `make release-check` reads only the result of `.ci/run`, so look at these jobs before you tag a release.
name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some tests run earlier commits
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make demo
      - run: make test

  # What needs no node. The other tests, and our plugins for pytest, need Linux.
  elsewhere:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, macos-15-intel, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: python -m pip install --only-binary ":all:" -c requirements.lock ".[web]" pydantic pytest
      - name: The pools, and the commands that need no node
        run: >-
          python -m pytest --noconftest -o addopts=
          tests/otp/tasks/test_everywhere.py tests/system/machines/test_commands_everywhere.py
