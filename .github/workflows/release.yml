# Pushing the tag vX.Y.Z builds and tests the packages, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run

  package:
    strategy:
      matrix:
        # The oldest runners, because a binary needs the glibc that it was built with.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Check that the tag is the package's version
        if: github.ref_type == 'tag'
        run: test "v$(cargo pkgid euston | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: cli/packaging/build.sh
      - run: sudo apt-get update && sudo apt-get install --yes lintian && lintian --fail-on error target/packages/*.deb
      - name: Install the package and deploy an application
        run: |
          sudo apt-get install --yes ./target/packages/*.deb
          wasm-examples/build.sh hello
          cli/packaging/smoke-test.sh wasm-examples/dist/hello.wasm
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/packages/
          if-no-files-found: error

  # No package is published for macOS, so a failure here does not hold back the release.
  macos:
    runs-on: macos-14
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package euston

  publish:
    if: github.ref_type == 'tag'
    needs: [test, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes ./*
        env:
          GH_TOKEN: ${{ github.token }}
