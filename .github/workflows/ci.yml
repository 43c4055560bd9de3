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
