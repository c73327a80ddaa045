# Publishes a release for a tag such as v1.2.3. The published files are those that were tested.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  tag:
    runs-on: ubuntu-latest
    container: rust:1.95-bookworm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version in Cargo.toml
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package milena | sed 's/.*[#@]//')"

  tests:
    needs: tag
    permissions:
      contents: read
    uses: ./.github/workflows/parts.yml
    with:
      kinds: commit,changed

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

  # Without a binary from the Mac, the release has only the files for Linux.
  files:
    needs: [builds, macos]
    if: ${{ !cancelled() && needs.builds.result == 'success' }}
    permissions:
      contents: read
    uses: ./.github/workflows/parts.yml
    with:
      kinds: release

  files-on-macos:
    needs: [files, macos]
    runs-on: macos-14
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
          path: artifacts
      - run: xtask/packaging/tests/run.sh artifacts

  # Only this job may write, and it runs no code of the repository.
  publish:
    needs: [tests, files, files-on-macos]
    if: >-
      ${{ !cancelled() && needs.tests.result == 'success' && needs.files.result == 'success'
      && needs.files-on-macos.result != 'failure' }}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      # The signature names this workflow, so the repository needs no key.
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - uses: sigstore/cosign-installer@v3
      - name: Sign the checksums
        run: cosign sign-blob --yes --bundle SHA256SUMS.bundle SHA256SUMS
      - name: Push the image and the chart
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          skopeo login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          version=${GITHUB_REF_NAME#v}
          # Testcontainers for Node and Python read the tag as a version of Confluent's platform.
          for tag in "$version" 8.0.0; do
            skopeo copy --all "oci-archive:milena-$version-image.oci.tar:$tag" "docker://$IMAGE:$tag"
          done
          helm registry login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm push "milena-$version.tgz" "oci://${IMAGE%/*}/charts"
      - name: Publish the files
        run: >-
          gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --verify-tag
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
