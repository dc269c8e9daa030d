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

  extended:
    uses: ./.github/workflows/extended.yml

  package:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: x86_64, build: build-relocatable }
          - { runner: ubuntu-24.04-arm, arch: aarch64, build: build --release --package euston }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    env:
      MANYLINUX: quay.io/pypa/manylinux_2_28_${{ matrix.arch }}
      EUSTON_MAINTAINER: ${{ vars.EUSTON_MAINTAINER }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Check that the tag is the package's version
        if: github.ref_type == 'tag'
        run: test "v$(cargo pkgid euston | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      # A binary needs the glibc that it was built with.
      - name: Build on glibc 2.28
        run: |
          cargo fetch --locked
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/euston" --workdir /euston \
              --volume "$(rustc --print sysroot):/rust:ro" --volume "$HOME/.cargo:/cargo" --env CARGO_HOME=/cargo \
              "$MANYLINUX" sh -c 'PATH=/rust/bin:$PATH cargo --frozen ${{ matrix.build }}'
      - name: Optimise the layout of the code
        if: matrix.arch == 'x86_64'
        run: |
          sudo apt-get update
          sudo apt-get install --yes bolt-19 libbolt-19-dev "linux-tools-$(uname -r)" wrk
          sudo sysctl kernel.perf_event_paranoid=2
          cli/packaging/optimize.sh target/release/euston target/release/euston
      - name: Build the packages
        run: |
          flags=(--binary target/release/euston --max-glibc 2.28)
          if [[ $GITHUB_REF_TYPE == tag ]]; then
              flags+=(--release-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME")
          fi
          cli/packaging/build.sh "${flags[@]}"
          wasm-examples/build.sh hello
      - name: Test the Debian package
        run: |
          sudo apt-get update
          sudo apt-get install --yes lintian ./target/packages/*.deb
          flags=(--fail-on error)
          # Without EUSTON_MAINTAINER, the package has no email address.
          [[ -n $EUSTON_MAINTAINER ]] || flags+=(--suppress-tags "malformed-contact,bogus-mail-host-in-debian-changelog")
          lintian "${flags[@]}" target/packages/*.deb
          cli/packaging/smoke-test.sh wasm-examples/dist/hello.wasm /usr/bin/euston
          cli/packaging/smoke-test.sh --shop /usr/bin/euston
          sudo apt-get purge --yes euston
      - name: Test the wheel
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --no-index target/packages/*.whl
          cli/packaging/smoke-test.sh --shop "$RUNNER_TEMP/venv/bin/euston"
      - name: Test install.sh on glibc 2.28, without root
        run: |
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/euston:ro" --workdir /euston --env HOME=/tmp "$MANYLINUX" sh -ec '
              sh target/packages/install.sh
              cli/packaging/smoke-test.sh wasm-examples/dist/hello.wasm ~/.local/bin/euston
              cli/packaging/smoke-test.sh --shop ~/.local/bin/euston'
      - name: Test the image
        run: |
          docker load --input target/packages/*.oci.tar
          version=$(target/release/euston --version)
          cli/packaging/smoke-test.sh --shop docker run --rm --network host "localhost/euston:${version#euston }"
      # Both architectures produce the same install.sh.
      - if: matrix.arch != 'x86_64'
        run: rm target/packages/install.sh*
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/packages/
          if-no-files-found: error

  # The tested versions of Python's native packages, for users without compilers.
  wasi-wheels:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build the wheels
        run: |
          for project in tests/frameworks/python tests/frameworks/python/native; do
              (cd "$project" && python3 "$GITHUB_WORKSPACE/cli/builder/src/python/adapter/build.py" --wheels "$RUNNER_TEMP/wheels")
          done
          # The crate with libpq's source lacks its licence.
          cp /usr/share/doc/libpq5/copyright "$RUNNER_TEMP/wheels/libpq-copyright"
          tar --create --gzip --file wasi-wheels.tar.gz --directory "$RUNNER_TEMP" wheels
          sha256sum wasi-wheels.tar.gz >wasi-wheels.tar.gz.sha256
      - uses: actions/upload-artifact@v4
        with:
          name: wasi-wheels
          path: wasi-wheels.tar.gz*
          if-no-files-found: error

  # No package is published for macOS, so a failure here does not hold back the release.
  macos:
    uses: ./.github/workflows/macos.yml

  publish:
    if: github.ref_type == 'tag'
    needs: [test, extended, package, wasi-wheels]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
          path: packages
      - run: sha256sum --check ./*.sha256
        working-directory: packages
      - uses: actions/attest-build-provenance@v3
        # A private repository has attestations only with GitHub Enterprise Cloud.
        if: ${{ !github.event.repository.private }}
        with:
          subject-path: |
            packages/*.tar.gz
            packages/*.deb
            packages/*.whl
            packages/*.oci.tar
            packages/install.sh
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes packages/*
        env:
          GH_TOKEN: ${{ github.token }}
