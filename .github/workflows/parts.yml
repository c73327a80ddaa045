# Runs some kinds of parts side by side, as `xtask/src/parts/table.rs` lists them. They need Debian and root:
# they install packages, mount file systems, and make namespaces.
name: parts

on:
  workflow_call:
    inputs:
      kinds:
        description: The argument of `cargo xtask part --list`.
        type: string
        required: true

permissions:
  contents: read

# In a container, the default is `sh`.
defaults:
  run:
    shell: bash

jobs:
  table:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container: rust:1.95-bookworm
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        env:
          KINDS: ${{ inputs.kinds }}
        run: |
          parts=$(cargo xtask part --list "$KINDS")
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    needs: table
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.table.outputs.parts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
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
      - uses: ./.github/actions/prepare
        with:
          part: ${{ matrix.part }}
      - if: inputs.kinds == 'release'
        uses: actions/download-artifact@v4
        with:
          pattern: binary-*
          path: target/cross
          merge-multiple: true
      - if: inputs.kinds == 'release'
        run: |
          find target/cross -type f -name milena -exec chmod +x {} +
          echo "BINARIES=--amd64 $(echo target/cross/amd64/*/dist/milena) --arm64 $(echo target/cross/arm64/*/dist/milena)" >>"$GITHUB_ENV"
      - env:
          PART: ${{ matrix.part }}
        run: |
          read -ra binaries <<<"${BINARIES:-}"
          .ci/run part "$PART" "${binaries[@]}"
      # With `overwrite`, a re-run of the job replaces the artifacts of its earlier attempt.
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: result-${{ matrix.part }}
          path: target/results/${{ matrix.part }}.json
          if-no-files-found: error
          overwrite: true
      # A job that exceeds its timeout counts as cancelled. Each attempt has new seeds, so it keeps its own logs.
      - if: (failure() || cancelled()) && matrix.part == 'search'
        uses: actions/upload-artifact@v4
        with:
          name: search-logs-${{ github.run_attempt }}
          path: target/search
      - if: inputs.kinds == 'build'
        uses: actions/upload-artifact@v4
        with:
          name: binary-${{ matrix.part }}
          path: target/cross/*/*/dist/milena
          if-no-files-found: error
          overwrite: true
      - if: matrix.part == 'package'
        uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error
          overwrite: true
