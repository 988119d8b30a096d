name: release

on:
  push:
    tags: ["v*"]
  # A rehearsal, which does all but publish.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/tests.yml

  # It uses no cache, so that nothing from another run can get into a release.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # A fixed compiler, so that anybody can make the same bytes again.
      - run: rustup default 1.95.0
      - run: cross/release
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

  publish:
    # A run by hand can be on a tag too, so the event decides.
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [tests, build]
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: target/cross/release
      - run: sha256sum --check SHA256SUMS
        working-directory: target/cross/release
      - run: buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: cross/publish "ghcr.io/$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
