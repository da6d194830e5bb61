# Builds a release when a tag such as v1.2.3 is pushed, and creates a draft of it. A manual run only builds.
#
# To publish the container image as well, set the repository variables IMAGE_REPOSITORY (HOST/OWNER/granary) and
# REGISTRY_USER, and the secret REGISTRY_PASSWORD. The image is attached to the draft as an archive in any case.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:

permissions:
  contents: read

env:
  IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the binary's version depends on the commit in releases.txt
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: azure/setup-helm@v4
      - uses: docker/setup-buildx-action@v3
      - name: Check that the tag names this version
        run: |
          version=$(prod/package/version.sh)
          [ "$GITHUB_EVENT_NAME" != push ] || [ "$GITHUB_REF_NAME" = "v$version" ]
          echo "VERSION=$version" >>"$GITHUB_ENV"
      - name: Build the binaries, packages and bills of materials
        run: make release
      - name: Check and package the Helm chart
        run: |
          prod/package/helm/check.sh bin/release/granary-amd64
          helm package prod/package/helm/granary -d bin/release
      - name: Build the container image, and run it
        run: |
          build=(docker buildx build -f prod/package/container/Dockerfile)
          "${build[@]}" --platform linux/amd64 --load -t granary bin/release
          docker run --rm granary version | grep -Fx "granary $VERSION"
          "${build[@]}" --platform linux/amd64,linux/arm64 -t "granary:$VERSION" \
            --output "type=oci,dest=$RUNNER_TEMP/granary-image.tar" bin/release
          mv "$RUNNER_TEMP/granary-image.tar" bin/release/
      - name: Add the chart and the image to the checksums
        working-directory: bin/release
        run: sha256sum -- *.tgz *.tar >>SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: bin/release
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - name: Push the container image
        if: env.IMAGE_REPOSITORY != ''
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          skopeo login --username "$REGISTRY_USER" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"$REGISTRY_PASSWORD"
          skopeo copy --all oci-archive:granary-image.tar "docker://$IMAGE_REPOSITORY:${GITHUB_REF_NAME#v}"
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "granary ${GITHUB_REF_NAME#v}" \
            --notes "See CHANGELOG.md. The binaries for macOS and FreeBSD are cross-compiled and untested." ./*
