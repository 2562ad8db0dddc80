# Runs all checks on a tag such as v0.10.0, builds the files of a release, and attaches them to a draft. A maintainer
# publishes that.
name: Release

on:
  push:
    tags: ['v[0-9]*']
  # A rehearsal: it keeps the files as an artifact, and creates no draft.
  workflow_dispatch:

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  checks:
    permissions:
      contents: read
    uses: ./.github/workflows/checks.yml
    with:
      all: true

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    # The static programs are built in a chroot, which needs root, mounts and Debian's debootstrap.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          # The program's version is computed from the history.
          fetch-depth: 0
          persist-credentials: false

      - name: Check that the tag names the version in Cargo.toml
        if: github.ref_type == 'tag'
        run: |
          version=$(src/version.sh)
          if [[ $GITHUB_REF_NAME != "v${version%%+*}" ]]; then
            echo "The tag is $GITHUB_REF_NAME, but the version is $version" >&2
            exit 1
          fi

      # The program for macOS needs micromamba.
      - uses: ./.github/actions/prepare

      - name: Build the files for all architectures
        run: scripts/package.sh --all --strict --out target/files

      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/files
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository or its dependencies.
  draft:
    if: github.event_name == 'push'
    needs: [checks, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release

      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes --title "Keva ${GITHUB_REF_NAME#v}" ./*
