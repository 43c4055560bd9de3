# The tests need Linux. This builds the development mode in the three ways of the manual, and tries it.
name: macOS

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: rustup default 1.100
      - run: cargo build --release --locked
      - name: make, with the bash and the tools of macOS
        run: PATH=$HOME/.cargo/bin:/usr/bin:/bin make run ARGS=--version
      - run: python -m pip install --verbose . Pyro5
      - run: scripts/platforms/try_programs.sh
