# What a contributor runs, and a sample on two other systems. CONTRIBUTING.md describes the whole gate.
name: quick checks

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests run earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make check test

  systems:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m pip install --constraint constraints.txt "./library[all]" flask pytest-asyncio pytest-timeout
      - run: python -m pytest --noconftest tests/systems/sample.py
      - if: runner.os == 'macOS'
        run: make test PYTEST_ARGS="-m '' tests/kvstore/cli/test_cluster.py tests/kvstore/embed/test_fixtures.py"
