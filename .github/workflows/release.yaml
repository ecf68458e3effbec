# A tag vVERSION publishes a release. A run that is started by hand rehearses one, and pushes nothing.
# RELEASING.md names the variable and the secrets for another registry than GitHub's.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Each job finds the registry itself. GitHub drops a job's output that contains a secret, such as the user's name.
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build xtask, without the secrets
        run: |
          rustup toolchain install --no-self-update
          cargo build --locked --package xtask
      - run: target/debug/xtask publish check
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}

  full:
    needs: check
    uses: ./.github/workflows/full.yaml

  amd64:
    needs: check
    uses: ./.github/workflows/xtask.yaml
    with:
      name: dist-amd64
      task: |
        packages
        publish build
        registry
      cargo-cache: dist
      uploads-dist: true

  arm64:
    needs: check
    uses: ./.github/workflows/xtask.yaml
    with:
      name: dist-arm64
      task: publish build
      cargo-cache: dist
      uploads-dist: true
      runner: ubuntu-24.04-arm

  publish:
    needs: [full, amd64, arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build xtask, without the secrets
        run: |
          rustup toolchain install --no-self-update
          cargo build --locked --package xtask
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          path: target/downloads
      - run: target/debug/xtask publish push target/downloads
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
