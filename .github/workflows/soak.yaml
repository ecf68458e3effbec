name: soak

on:
  schedule:
    - cron: "0 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        tier: [simulation, faults, apiserver, egress, kubelet]
    uses: ./.github/workflows/xtask.yaml
    with:
      name: soak-${{ matrix.tier }}
      task: |
        packages
        soak ${{ matrix.tier }}
      minutes: 330
