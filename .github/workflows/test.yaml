name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: cargo test --workspace --locked

  xtask:
    strategy:
      fail-fast: false
      matrix:
        task: [lint, simulation, faults, apiserver, egress, kubelet, upgrade]
    uses: ./.github/workflows/xtask.yaml
    with:
      task: ${{ matrix.task }}
