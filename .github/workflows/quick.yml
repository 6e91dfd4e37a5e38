# The quick stages of the gate. CONTRIBUTING.md describes the whole gate.
name: quick stages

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
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests run earlier releases from the history
          persist-credentials: false
      - run: .ci/run check docs essential
