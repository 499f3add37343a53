name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  packages:
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm # ops/deploy/glibc is written for Debian 12's C library.
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag names the version in the source
        run: grep -Fx "const release = \"${GITHUB_REF_NAME#v}\"" ops/version/version.go
      - name: Build the packages and SHA256SUMS
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends crossbuild-essential-arm64
          make package VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: bin/packages/
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository.
  draft:
    needs: [ci, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: packages
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Muster ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md says what is new. SHA256SUMS has the checksums of the packages." ./*
