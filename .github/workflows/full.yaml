# The full run, with a job for each step.
name: full

on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The HOLDFAST_SEED of an earlier run, instead of a new one
        type: string
  workflow_call:
    inputs:
      release:
        description: Also upgrade from the releases before the last two
        type: boolean
        required: true

permissions:
  contents: read

jobs:
  # "Re-run failed jobs" keeps this job's outputs, and so the seed.
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    outputs:
      seed: ${{ steps.matrix.outputs.seed }}
      jobs: ${{ steps.matrix.outputs.jobs }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install --no-self-update
      - id: matrix
        shell: bash
        env:
          SEED: ${{ inputs.seed }}
        run: |
          [ -z "$SEED" ] || export HOLDFAST_SEED=$SEED
          cargo xtask matrix ${{ inputs.release && '--release' || '' }} | tee --append "$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.name }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    uses: ./.github/workflows/xtask.yaml
    with:
      name: ${{ matrix.name }}
      task: ${{ matrix.task }}
      cargo-cache: ${{ matrix.cargo-cache }}
      seed: ${{ needs.plan.outputs.seed }}
