name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/tests.yml

  release:
    needs: tests
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # A fixed compiler, so that anybody can make the same bytes again.
      - run: rustup default 1.95.0
      - run: cross/release
      - run: cross/smoke-test
      - name: Install the packages that will be published
        run: for package in target/cross/release/*.deb; do sudo cross/package-test "$package"; done
      - run: buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: cross/publish "ghcr.io/$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
