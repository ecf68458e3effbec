# The full run, with a job for each step, and the README's commands in kind.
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
          cargo xtask matrix | tee --append "$GITHUB_OUTPUT"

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

  # This runs as the README's reader would: without root, and with the machine's own Docker, kind, kubectl and Helm.
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: dev
          save-if: false
      - run: cargo xtask kind
        timeout-minutes: 60
      - name: Collect the logs
        if: failure()
        run: |
          kubectl get pods,events --all-namespaces --output wide --request-timeout 1m || true
          kind export logs "$RUNNER_TEMP/kind" || true
          tar --create --gzip --file "$RUNNER_TEMP/logs.tar.gz" --directory "$RUNNER_TEMP" kind
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-kind-${{ github.run_attempt }}
          path: ${{ runner.temp }}/logs.tar.gz
          if-no-files-found: ignore
          retention-days: 14
