name: Long tests
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    # Arguments of tests/gate. Each run draws new seeds. Together, the last two are `soak`.
    strategy:
      fail-fast: false
      matrix:
        steps: [gate, deploy, slowest, searches --minutes 300]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/set-up
      # Kubernetes and one test need root.
      - run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" tests/gate ${{ matrix.steps }}
      # For the cache and the logs.
      - if: always()
        run: sudo chown --recursive "$USER" target ~/.cargo
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.steps }}
          path: target/gate
