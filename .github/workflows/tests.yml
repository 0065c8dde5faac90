name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          # the tests of upgrades take earlier releases from the history
          fetch-depth: 0
          persist-credentials: false
      - run: .github/run-as-root .ci/run
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: ci
          path: .cache/test-*
          include-hidden-files: true

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        tier: [long, search]
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      # scripts/setup takes storage servers and further Pythons from conda-forge
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.tier == 'long'
      - run: .github/run-as-root scripts/test --${{ matrix.tier }} --shard ${{ matrix.shard }}/4
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.tier }}-${{ matrix.shard }}
          path: .cache/test-*
          include-hidden-files: true
