name: xtask

on:
  workflow_call:
    inputs:
      task:
        description: The arguments of cargo xtask
        type: string
        required: true

jobs:
  xtask:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tier builds the releases.
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version-file: xtask/go/go.mod
          cache-dependency-path: xtask/go/go.sum
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/cache@v6
        with:
          path: ~/.cache/holdfast/tools
          # Each task installs only the tools that it needs, so each has a cache of its own.
          key: tools-${{ runner.arch }}-${{ inputs.task }}-${{ hashFiles('xtask/src/tools.rs', 'xtask/src/releases.rs', 'xtask/go/go.*', 'rust-toolchain.toml') }}
      - name: Unpack Debian's kernels, which the runner's apt does not have
        if: contains(inputs.task, '--full')
        run: |
          mkdir -p ~/.cache/holdfast/tools
          docker run --rm --volume "$PWD/tests/e2e/vm:/vm:ro" --volume "$HOME/.cache/holdfast/tools:/tools" debian:12 sh -ec '
              apt-get update --quiet
              apt-get install --yes --quiet kmod xz-utils
              /vm/unpack linux-image-amd64 /tools/linux-image-amd64
              /vm/unpack linux-image-6.12-amd64 /tools/linux-image-6.12-amd64'
      - name: cargo xtask ${{ inputs.task }}
        env:
          TASK: ${{ inputs.task }}
        run: |
          # The system tiers need root, which uses the runner's toolchains and may read its checkout.
          as_root() { sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"; }
          git config --global --add safe.directory "$PWD"
          read -ra task <<< "$TASK"
          export HOLDFAST_TOOLS=$HOME/.cache/holdfast/tools
          as_root cargo xtask packages
          as_root cargo xtask "${task[@]}"
