name: tests

on:
  push:
    branches: [main]
  pull_request:
  # For the workflow `release`.
  workflow_call:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # Debian 12, where the peers come from. The compiler is fixed, because each new Clippy has new warnings.
      image: rust:1.95-bookworm
      # Tests make namespaces and mounts, and their ended processes must be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/run

  # Most gateways are ARM, and this target also has 32-bit pointers. It is built as in the workflow `release`.
  armhf:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup default 1.95.0
      - run: cross/build armhf
