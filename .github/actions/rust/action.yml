name: Rust
description: Installs the version of Rust that checks and builds this repository.
runs:
  using: composite
  steps:
    # The runner has the newest Rust. Its new lints would fail `-D warnings` without a change of ours.
    - shell: bash
      env:
        VERSION: 1.100.1
      run: |
        rustup toolchain install "$VERSION" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$VERSION"
