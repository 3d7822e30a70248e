name: Set up
description: Installs what the scripts of this repository can't install by themselves.
runs:
  using: composite
  steps:
    # Before the cache, whose key contains the version of Rust.
    - uses: ./.github/actions/rust
    - uses: Swatinem/rust-cache@v2
    # The cache drops the files of the tools in target/, but keeps their folders and links. pip and micromamba can't
    # use what is left, so keep only cargo's builds.
    - shell: bash
      run: |
        shopt -s extglob
        rm -rf target/!(CACHEDIR.TAG|debug|dist|soak)
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-deb@3.7.0
    # The step `alerts` downloads a package without root, so it can't update the lists.
    - shell: bash
      run: sudo apt-get update
