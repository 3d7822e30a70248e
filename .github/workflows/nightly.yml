name: Long tests
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    # Groups and steps of tests/steps.toml. Each run draws new seeds.
    strategy:
      fail-fast: false
      matrix:
        steps: [night, long-simulation, seeds]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/set-up
      - run: tests/gate ${{ matrix.steps }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.steps }}
          path: target/gate
