# Builds and checks the packages of a tag, and drafts its release: see docs/releasing.md.
name: Packages
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        include:
          - arch: x86_64
            runner: ubuntu-24.04
            packages: binary deb image chart wheel daemon-wheel
          - arch: aarch64
            runner: ubuntu-24.04-arm
            packages: binary deb image daemon-wheel
          - arch: aarch64
            runner: macos-15
            packages: binary daemon-wheel
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/rust
      - name: Check that the tag names the version
        run: |
          version=$(cargo pkgid | sed 's/.*[#@]//')
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - if: runner.os == 'macOS'
        run: |
          brew install bash coreutils findutils gnu-sed gnu-tar
          for tool in coreutils findutils gnu-sed gnu-tar; do
            echo "$(brew --prefix "$tool")/libexec/gnubin" >> "$GITHUB_PATH"
          done
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          rustup target add ${{ matrix.arch }}-unknown-linux-musl
      - if: contains(matrix.packages, 'deb')
        uses: taiki-e/install-action@v2
        with:
          tool: cargo-deb@3.7.0
      - run: deploy/package ${{ matrix.packages }}
      - name: Check the daemon's wheel
        run: |
          python3 -m venv target/trial
          target/trial/bin/pip install target/package/majorityd_daemon-*.whl
          target/trial/bin/majorityd --version
      - name: Check the image
        if: contains(matrix.packages, 'image')
        run: docker run --rm --read-only "majorityd:${GITHUB_REF_NAME#v}" --version
      - name: Check the Debian package
        if: contains(matrix.packages, 'deb')
        run: tests/deploy/check-package
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/package/majorityd*
          if-no-files-found: error
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Draft the release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum majorityd* > SHA256SUMS
          flags=(--draft --verify-tag --title "$GITHUB_REF_NAME" --notes "")
          [[ $GITHUB_REF_NAME != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" SHA256SUMS majorityd*
