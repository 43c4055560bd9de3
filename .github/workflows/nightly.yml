# The tests that a push leaves out. CONTRIBUTING.md describes the tiers.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    container:
      image: rust:1.100-bookworm
      # The tests make network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The earlier releases are built from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v7 # For ESLint.
        with:
          node-version: 26
      - uses: ./.github/actions/check
        with:
          name: full
          command: timeout 5h make test-full MINUTES=60
