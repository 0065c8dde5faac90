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
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          # the tests of upgrades take the previous release from the history
          fetch-depth: 0
          persist-credentials: false
      # scripts/setup takes rclone and Compose from conda-forge
      - uses: mamba-org/setup-micromamba@v2
      - run: .github/run-as-root .ci/run
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: ci
          path: .cache/test-*
          include-hidden-files: true

  gate:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Take BuildKit from its image, since no distribution packages it
        run: |
          container=$(docker create moby/buildkit:buildx-stable-1)
          for program in buildkitd buildctl; do sudo docker cp "$container:/usr/bin/$program" /usr/local/bin/; done
      - run: |
          .github/run-as-root scripts/test --gate
          .github/run-as-root scripts/test --branches
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: gate
          path: .cache/test-*
          include-hidden-files: true

  search:
    if: github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .github/run-as-root scripts/test --search --shard ${{ matrix.shard }}/4
