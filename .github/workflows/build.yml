name: build

# Makes and tests all files of a release. The workflows `release` and `weekly` call it.
on:
  workflow_call:

permissions:
  contents: read

jobs:
  # It uses no cache, so that nothing from another run can get into a release.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # A fixed compiler, so that anybody can make the same bytes again, with the two profiles of the release.
      - run: rustup default 1.95.0
      # It merges the counts of the guided builds.
      - run: rustup component add llvm-tools
      - run: cross/tests/compile-test
      - run: cross/release
        env:
          # Variables of the repository, which name the maintainer of the packages.
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      # Before their tests, so that a file which fails one can be examined.
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/cross/release
          if-no-files-found: error
          # The files are compressed already.
          compression-level: 0
          # For a job that is run again.
          overwrite: true
      - run: cross/tests/smoke-test
      - name: Install the packages that will be published
        run: for package in target/cross/release/*.deb; do sudo cross/tests/package-test "$package"; done
      - run: sudo cross/tests/container-test
      - run: cross/images
