name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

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
      - run: sudo install -d -o "$USER" /var/cache/euston-ci
      - uses: actions/cache/restore@v4
        with:
          path: /var/cache/euston-ci
          key: ci-${{ github.sha }}
          restore-keys: ci-
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest@0.9.132,cargo-deny@0.19.0
      - run: sudo chown -R root:root /var/cache/euston-ci
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - name: Let the cache read what root has built
        run: sudo chown -R "$USER" /var/cache/euston-ci
      - uses: actions/cache/save@v4
        if: github.ref == 'refs/heads/main'
        with:
          path: /var/cache/euston-ci
          key: ci-${{ github.sha }}

  fuzz-targets:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: control/fuzz -> ../../target/fuzz
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/fuzz

  macos:
    uses: ./.github/workflows/macos.yml
