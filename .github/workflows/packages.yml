name: Packages
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  wheel-for-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          rustup target add aarch64-unknown-linux-musl
      - run: deploy/package daemon-wheel
      - name: pip takes it, and the program runs
        run: |
          python3 -m venv target/trial
          target/trial/bin/pip install target/package/*.whl
          target/trial/bin/majorityd --version
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-for-arm64
          path: target/package/*.whl
  packages:
    needs: wheel-for-arm64
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/set-up
      - uses: azure/setup-helm@v4
      - name: The tag names the version
        run: test "v$(cargo pkgid | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          rustup target add x86_64-unknown-linux-musl
      - uses: actions/download-artifact@v4
        with:
          name: wheel-for-arm64
          path: target/package
      - run: deploy/package
      - run: tests/deploy/check-package
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          cd target/package
          awk '{ print $2 }' SHA256SUMS | xargs gh release create "$GITHUB_REF_NAME" --draft --notes "" SHA256SUMS
