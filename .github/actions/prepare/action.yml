# What every job needs after its checkout.
name: prepare
description: Installs micromamba, and restores the tools and the third-party crates of a part.
inputs:
  part:
    description: The name of the part.
    required: true
runs:
  using: composite
  steps:
    # It installs SeaweedFS, the programs of Kubernetes, and the compilers of a release.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # The checkout belongs to another user than the container's.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # Without it, the build for arm64 compiles the standard library with unstable options of cargo.
    - run: rustup target add aarch64-unknown-linux-gnu
      shell: bash
    # All parts have the same third-party crates.
    - uses: actions/cache@v4
      with:
        key: crates-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
        path: |
          /usr/local/cargo/registry
          target/debug
    - uses: actions/cache@v4
      with:
        key: tools-${{ inputs.part }}-${{ hashFiles('xtask/src/tools.rs', 'xtask/src/tools/*.rs') }}
        path: target/tools
