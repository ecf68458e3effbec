# A tag vVERSION makes a draft release. RELEASING.md names the variable and the secrets for a registry.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # Such as HOST/ORGANISATION. Without it, nothing is pushed.
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  full:
    uses: ./.github/workflows/full.yaml
    with:
      release: true

  dist:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - name: Compare the tag with Cargo.toml
        run: |
          version=$(cargo pkgid --locked --package holdfast | sed 's/.*[#@]//')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "the tag $GITHUB_REF_NAME is not v$version"; exit 1; }
      - uses: actions/setup-go@v7
        with:
          go-version-file: xtask/go/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v3
      - name: Build, and on amd64 install from a registry
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
        run: |
          as_root() { sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"; }
          git config --global --add safe.directory "$PWD"
          as_root cargo xtask packages
          as_root cargo xtask dist --repository "${REGISTRY:+$REGISTRY/}holdfast"
          [ "$ARCHITECTURE" != amd64 ] || as_root cargo xtask registry
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: target/artifacts
          if-no-files-found: error

  publish:
    needs: [dist, full]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Merge the artifacts
        run: |
          for architecture in amd64 arm64; do
              (cd "$architecture" && sha256sum --check SHA256SUMS)
          done
          # Both have the chart. The one of amd64 was tested.
          mkdir release
          mv ./*/*-linux-* amd64/*.tgz release
          cd release
          sha256sum holdfast-* > SHA256SUMS
      - name: Push the image and the chart
        if: env.REGISTRY != ''
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v} host=${REGISTRY%%/*}
          buildah login --username "$REGISTRY_USER" --password-stdin "$host" <<< "$REGISTRY_PASSWORD"
          helm registry login --username "$REGISTRY_USER" --password-stdin "$host" <<< "$REGISTRY_PASSWORD"
          buildah manifest create index
          for image in release/*.oci.tar; do
              buildah manifest add index "oci-archive:$image"
          done
          buildah manifest push --all index "docker://$REGISTRY/holdfast:$version"
          helm push "release/holdfast-$version.tgz" "oci://$REGISTRY/charts"
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag release/*
