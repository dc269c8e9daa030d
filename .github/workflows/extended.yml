# The slow checks: every night, and before a release.
name: Extended

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  extended:
    strategy:
      fail-fast: false
      matrix:
        part: [tests, features, components, soak, upgrade]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade builds the last release.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest@0.9.132
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.part == 'tests'
      - run: sudo --preserve-env env "PATH=$PATH" .ci/extended ${{ matrix.part }}
