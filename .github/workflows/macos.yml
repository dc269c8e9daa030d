# Builds Euston on macOS, starts a cluster and deploys an application. ci.yml and release.yml call it.
name: macOS

on:
  workflow_call:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  smoke-test:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: |
            .
            wasm-examples
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo build --locked --package euston
      - run: wasm-examples/build.sh hello
      - run: cli/packaging/smoke-test.sh wasm-examples/dist/hello.wasm target/debug/euston
