# The long tests, on the cgroup v2 of hosted runners, and the Dockerfile.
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
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade begins with an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: test "$(stat --file-system --format=%T /sys/fs/cgroup)" = cgroup2fs
      # A hosted job may take six hours.
      - run: as-root make test-long SOAK=20m
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: target/test-logs

  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: make image && docker build --target agent .
