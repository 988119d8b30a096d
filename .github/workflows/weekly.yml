name: weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  weekly:
    strategy:
      fail-fast: false
      matrix:
        check: [dependencies, oldest-rust, fuzz, promises, new-seeds, campaign, armhf, arm64, first-build, cargo-test]
    runs-on: ubuntu-24.04
    # `promises` takes longest: eight campaigns, one after the other.
    timeout-minutes: 330
    container:
      # As in the workflow `tests`.
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes: ["/dev:/dev"]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # Two campaigns build the previous release from the history.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and git refuses to read or clone it as the container's root.
      - run: git config --global --add safe.directory '*'
      - run: .ci/weekly ${{ matrix.check }}

  # All seven programs as they ship, arm64 among them, with each check of a release. So none fails for the first time at a tag.
  build:
    uses: ./.github/workflows/build.yml

  # README's two commands as a plain user, with Ubuntu's own packages and AppArmor.
  ubuntu:
    runs-on: ubuntu-26.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: cross/try demo
      - run: tests/run

  # It boots systemd, so it runs on the runner itself, as the tests of the packages do in the workflow `build`.
  move:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup default 1.95.0
      - run: cross/package amd64
      - run: sudo cross/tests/move-test target/cross/packages/tidegate_*_amd64.deb

  # The playbook, with the Ansible of each Debian. It boots systemd too.
  fleet:
    strategy:
      fail-fast: false
      matrix:
        suite: [bookworm, trixie]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup default 1.95.0
      - run: cross/package amd64
      - run: sudo SUITE=${{ matrix.suite }} cross/tests/fleet-test target/cross/packages/tidegate_*_amd64.deb
