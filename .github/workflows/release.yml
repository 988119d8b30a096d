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

  build:
    uses: ./.github/workflows/build.yml

  publish:
    # A run by hand can be on a tag too, so the event decides.
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [tests, build]
    permissions:
      contents: write
      packages: write
      # These three are for the attestation.
      id-token: write
      attestations: write
      artifact-metadata: write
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
      # GitHub attests a private repository's files only on its Enterprise plan.
      - if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-checksums: target/cross/release/SHA256SUMS
      - run: buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: cross/publish "ghcr.io/$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
