# The programs for laptops. A release needs them, so they are built each night too.
name: desktop
on:
  workflow_call:

permissions:
  contents: read

jobs:
  desktop:
    strategy:
      matrix:
        include:
          - { platform: darwin-arm64, runner: macos-15, programs: kubectl-peat peat-node }
          - { platform: darwin-amd64, runner: macos-15-intel, programs: kubectl-peat peat-node }
          - { platform: windows-amd64, runner: windows-2025, programs: kubectl-peat }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    defaults:
      run:
        shell: bash
    env:
      PROGRAMS: ${{ matrix.programs }}
      PEAT_MANUAL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/docs
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - name: Compile each program, and start it once
        run: |
          for program in $PROGRAMS; do
            cargo build --locked --release --package "$program" --bin "$program"
            "target/release/$program" --version
          done
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.platform }}
          path: |
            target/release/kubectl-peat
            target/release/kubectl-peat.exe
            target/release/peat-node
