# Publishes the release of a tag under the name of this repository. docs/internals/releasing.md names the secrets.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  # The programs for laptops. `build` packages them.
  desktop:
    uses: ./.github/workflows/desktop.yml

  build:
    needs: desktop
    runs-on: ubuntu-24.04
    # Programs that are built on Debian 12 need no newer glibc than 2.34, as the packages say.
    container: rust:1-bookworm
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install
          apt-get update && apt-get install --yes gcc-aarch64-linux-gnu libc6-dev-arm64-cross python3-venv
      - uses: actions/download-artifact@v4
        with:
          pattern: "{darwin,windows}-*"
          path: target/desktop
      - name: The tag names the version
        run: test "v$(cargo pkgid xtask | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: >-
          cargo xtask release --repository "ghcr.io/$GITHUB_REPOSITORY" --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          --desktop target/desktop --key env://COSIGN_PRIVATE_KEY
        env:
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/dist
          compression-level: 0

  suites:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests compile an earlier release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target/dist
      - run: PEAT_RELEASE=$PWD/target/dist as-root cargo xtask test --long --only pods --only workloads
      - run: PEAT_RELEASE=$PWD/target/dist as-root cargo test --locked --package peat-tests --test release arm64

  publish:
    needs: [test, suites]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target/dist
      # crane, cosign and helm read Docker's credentials.
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
      - run: cargo xtask publish --key env://COSIGN_PRIVATE_KEY
        env:
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." target/dist/*
