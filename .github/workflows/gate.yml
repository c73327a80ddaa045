# The gate for each change, and everything each night. They need Debian and root:
# they install packages, mount file systems, and make namespaces.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 90 || 360 }}
    container:
      image: rust:1.95-bookworm
      # The tests wait for the end of daemons, so the container needs an init process that reaps them.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade tests build earlier commits.
          fetch-depth: 0
      # It installs SeaweedFS, the programs of Kubernetes, and the compilers of a release.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Otherwise the nightly run would build arm64 in another way than release.yml does.
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: rustup target add aarch64-unknown-linux-gnu
      - run: .ci/run ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '--all' || '' }}
