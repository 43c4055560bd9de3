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
      image: rust:1.100-bookworm
      # The tests make network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The earlier releases are built from the history.
          fetch-depth: 0
      - uses: actions/setup-go@v7 # For actionlint.
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v7 # For ESLint.
        with:
          node-version: 26
      - run: rustup component add clippy rustfmt
      - uses: ./.github/actions/check
        with:
          name: ci
          command: timeout 80m .ci/run

  # The README's test command on the newest Ubuntu, which has Python 3.14 and the Rust coreutils, and with the Rust that a
  # new user gets.
  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: ubuntu:26.04
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make rustup
      - run: rustup default stable
      - uses: actions/checkout@v7
      - uses: ./.github/actions/check
        with:
          name: newest
          # As for a user, the comparisons that need another OpenSSL or Python may skip themselves.
          command: CI=false timeout 80m make test

  windows-wheel:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # Wine needs a heap at a fixed address, and Docker's default filter of system calls refuses `setarch`.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$PWD"
      - run: make wheel ARCH=windows
      - uses: actions/upload-artifact@v7
        with:
          name: windows-wheel
          path: target/wheels/*-win_amd64.whl
          if-no-files-found: error

  # The tests that scripts/platforms/wine.sh runs under Wine.
  windows:
    needs: windows-wheel
    runs-on: windows-2025
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: actions/download-artifact@v8
        with:
          name: windows-wheel
      - name: The sources give the client without a compiler
        run: python -m pip install . && hearth-ns --version && python -m pip uninstall --yes hearth-ns
      - run: python -m pip install -r scripts/requirements/test.txt ./*-win_amd64.whl
      - run: python -m pytest @python/tests/windows.txt
