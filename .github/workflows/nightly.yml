# Each part of `make test-long`, on the cgroup v2 of hosted runners, the Dockerfile, and the programs for laptops.
name: nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part:
          - test-all
          - test-node-faults
          - test-pod-faults
          - test-many-sites
          - test-voyage
          - test-simulator
          - test-newest-kubernetes
          - test-kind
          - test-oldest-kind
          - test-cgroup2
          - test-newest-postgres
          - test-release
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests compile an earlier release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: test "$(stat --file-system --format=%T /sys/fs/cgroup)" = cgroup2fs
      - run: as-root make ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/test-logs

  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: make image && docker build --target agent . && docker build --target bridge .

  desktop:
    uses: ./.github/workflows/desktop.yml
