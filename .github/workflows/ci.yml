name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The tests make network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The earlier releases are built from the history.
          fetch-depth: 0
      - uses: actions/setup-go@v6 # For actionlint.
        with:
          go-version: stable
          cache: false
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/hearth/rocksdb
            ~/.cache/hearth/releases/*-x86_64
          key: test-${{ hashFiles('Cargo.lock', 'scripts/build/*rocksdb.sh', 'tests/releases/*/surface.txt') }}
          restore-keys: test-
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  # hearthd does not run on Windows. The tests that need it run under Wine: scripts/platforms/wine.sh.
  windows:
    runs-on: windows-2025
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: python -m pip install -r scripts/requirements/test.txt
      - run: python -m pytest python/tests/test_without_programs.py
      # After the tests, which load the plugin of pytest from the sources.
      - run: python -m pip install .
      - run: hearth-ns --version
