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
      # A container's own /dev lacks the loop devices that are made after its start.
      volumes: ["/dev:/dev"]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            target/debug
            target/optimised
          # These files name the libraries, their profiles and the compiler.
          key: tests-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.github/workflows/tests.yml') }}
      - run: .ci/run
      - name: Leave only the libraries for the cache
        run: cargo clean --workspace && cargo clean --workspace --profile optimised

  # Most gateways are ARM, and this target also has 32-bit pointers. It is built as in the workflow `build`.
  armhf:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup default 1.95.0
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target/dist
            target/armv7-unknown-linux-gnueabihf
          key: armhf-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'cross/lib.sh', '.github/workflows/tests.yml') }}
      - run: cross/build armhf
      - name: Leave only the libraries for the cache
        run: cargo clean --workspace --profile dist --target armv7-unknown-linux-gnueabihf
