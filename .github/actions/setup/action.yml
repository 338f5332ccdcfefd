name: Set up
description: Prepares a hosted runner for the tests, which run as root
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version: "1.26"
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
        micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cargo/registry
          ~/.cache/peat
        key: peat-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'tests/cluster/**', 'xtask/src/**') }}
        restore-keys: peat-${{ runner.os }}-${{ runner.arch }}-
    - shell: bash
      run: |
        # AppArmor of Ubuntu 24.04 forbids the user namespaces that tests create.
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
        # The build needs more disk than the runner has free.
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
        sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
        # The toolchain of rust-toolchain.toml.
        rustup toolchain install
        # `as-root COMMAND` keeps the user's tools and variables, and gives the files back for the cache.
        cat > "$RUNNER_TEMP/bin/as-root" <<'END'
        #!/bin/sh
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"
        code=$?
        sudo chown -R "$(id -u)" "$HOME/.cargo" "$HOME/.cache" "$GITHUB_WORKSPACE"
        exit $code
        END
        chmod +x "$RUNNER_TEMP/bin/as-root"
        echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
