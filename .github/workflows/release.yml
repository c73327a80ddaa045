# Publishes a release for a tag such as v1.2.3 or v1.2.3-rc.1. The published files are those that were tested.
#
# No job on the way to `publish` has `needs` on a Mac job, because a job without a runner stays queued for 24 hours.
# Instead, `macos-deadline` and `select` wait a limited time for the artifact that each Mac job uploads last.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  tag:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: rust:1.95-bookworm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version in Cargo.toml
        run: |
          version=$(cargo pkgid --package milena | sed 's/.*[#@]//')
          if [[ $GITHUB_REF_NAME != "v$version" || $version = *-dev ]]; then
            echo "::error::The tag is $GITHUB_REF_NAME, and Cargo.toml has $version. Both must name one version, without -dev."
            exit 1
          fi

  tests:
    needs: tag
    permissions:
      contents: read
    uses: ./.github/workflows/parts.yml
    with:
      kinds: commit,long

  builds:
    needs: tag
    permissions:
      contents: read
    uses: ./.github/workflows/parts.yml
    with:
      kinds: build

  macos:
    needs: tag
    permissions:
      contents: read
    uses: ./.github/workflows/macos.yml

  macos-deadline:
    needs: builds
    runs-on: ubuntu-latest
    timeout-minutes: 75
    permissions:
      actions: read
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Wait up to 60 minutes for the Mac's binary
        env:
          GH_TOKEN: ${{ github.token }}
        run: .github/scripts/wait-for-artifact.sh binary-macos "macos / build" 3600 || echo "Continuing without it."

  # Also packs the Mac's binary if it exists by then. The job `select` decides whether those packages are published.
  files:
    needs: [builds, macos-deadline]
    permissions:
      contents: read
    uses: ./.github/workflows/parts.yml
    with:
      kinds: release

  files-on-macos:
    needs: [files, macos]
    runs-on: macos-15
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      - id: files
        name: Check the files
        working-directory: release
        run: |
          grep -e -macosx_ SHA256SUMS || { echo "::error::The Mac's binary arrived after the packaging."; exit 1; }
          shasum --algorithm 256 --check SHA256SUMS
          echo "digest=$(shasum --algorithm 256 SHA256SUMS | cut -d' ' -f1)" >>"$GITHUB_OUTPUT"
      - run: xtask/packaging/tests/run.sh release
      # This must be the last step: `select` takes the artifact as proof that these files have passed.
      - uses: actions/upload-artifact@v4
        with:
          name: tested-on-macos-${{ steps.files.outputs.digest }}
          path: release/SHA256SUMS
          overwrite: true

  select:
    needs: [tests, files]
    runs-on: ubuntu-latest
    timeout-minutes: 75
    permissions:
      actions: read
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      - uses: actions/download-artifact@v4
        with:
          pattern: result-*
          path: test-results
          merge-multiple: true
      - name: Wait up to 45 minutes for the tests on the Mac, and select the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: .github/scripts/select-files.sh release test-results 2700
      - uses: actions/upload-artifact@v4
        with:
          name: selected
          path: release
          if-no-files-found: error
          overwrite: true

  # Only this job may write, and it runs no code of the repository.
  publish:
    needs: select
    # This image includes skopeo and helm.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      # The signature names this workflow, so the repository needs no key.
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      # Otherwise a re-run would replace the published image with another build.
      - name: Check that the release is not published yet
        run: |
          if [ "$(gh release view "$GITHUB_REF_NAME" --json isDraft --jq .isDraft)" = false ]; then
            echo "::error::$GITHUB_REF_NAME is already published."
            exit 1
          fi
      - uses: actions/download-artifact@v4
        with:
          name: selected
          path: release
      - uses: sigstore/cosign-installer@v3
      - name: Sign the checksums
        working-directory: release
        run: |
          sha256sum --check --strict SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.bundle SHA256SUMS
      - name: Push the image and the chart
        if: vars.IMAGE != ''
        working-directory: release
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
          REGISTRY_AUTH_FILE: ${{ runner.temp }}/registry-auth.json
        run: |
          skopeo login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          version=${GITHUB_REF_NAME#v}
          tags=("$version")
          # Testcontainers for Node and Python read the tag as a version of Confluent's platform.
          [ "$PRERELEASE" = true ] || tags+=(8.0.0)
          for tag in "${tags[@]}"; do
            skopeo copy --all "oci-archive:milena-$version-image.oci.tar:$tag" "docker://$IMAGE:$tag"
          done
          helm registry login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm push "milena-$version.tgz" "oci://${IMAGE%/*}/charts"
      - name: Publish the files
        run: >-
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --prerelease="$PRERELEASE" --title "$GITHUB_REF_NAME"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
