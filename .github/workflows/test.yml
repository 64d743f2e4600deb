# The README's two commands. `.ci/run` has the long checks.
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
          python-version: "3.11" # the oldest that we support
      - run: make demo
      - run: make test
