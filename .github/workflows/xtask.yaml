# Runs tasks of `cargo xtask` as root, with caches, and uploads the logs of a failure.
name: xtask

on:
  workflow_call:
    inputs:
      name:
        description: Names the job's cache of tools and its artifacts. It has only letters, digits, dots and dashes
        type: string
        required: true
      task:
        description: The arguments of cargo xtask, quoted as for xargs. Each line is a task
        type: string
        required: true
      seed:
        description: HOLDFAST_SEED
        type: string
        default: ""
      cargo-cache:
        description: The Cargo cache that the job reads and writes. Without one, it reads the main run's
        type: string
        default: ""
      minutes:
        description: The timeout of the tasks. GitHub ends a job after 360 minutes, without its logs
        type: number
        default: 180
      runner:
        description: The runner's label
        type: string
        default: ubuntu-24.04
      uploads-dist:
        description: Upload target/artifacts under the job's name
        type: boolean
        default: false

jobs:
  xtask:
    runs-on: ${{ inputs.runner }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tier builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare the runner
        timeout-minutes: 15
        run: |
          # The builds and the test clusters need more than the 14 GB that a runner promises.
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          # Tests run the checkout's programs without root's right to enter every directory.
          chmod o+rx "$HOME"
          mkdir -p ~/.cache/holdfast/tools
          git config --global --add safe.directory "$PWD"
          rustup toolchain install --no-self-update
      - uses: actions/setup-go@v7
        with:
          go-version-file: xtask/go/go.mod
          # The cache of tools has all that Go builds.
          cache: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: ${{ inputs.cargo-cache || 'dev' }}
          # Every branch and tag can read the caches of the default branch, but not those of each other.
          save-if: ${{ inputs.cargo-cache != '' && github.ref == 'refs/heads/main' }}
      - uses: actions/cache@v6
        with:
          path: ~/.cache/holdfast/tools
          # Each task installs only the tools that it needs, so each has a cache of its own.
          key: tools-${{ runner.arch }}-${{ inputs.name }}-${{ hashFiles('xtask/src/tools.rs', 'xtask/src/cnis.rs', 'xtask/src/releases.rs', 'xtask/go/go.*', 'deploy/image', 'tests/e2e/vm/unpack', 'tests/e2e/vm/initramfs', 'rust-toolchain.toml') }}
      - name: Unpack Debian's kernel, which the runner's apt does not have
        if: startsWith(inputs.name, 'kernel-')
        timeout-minutes: 15
        env:
          PACKAGE: ${{ inputs.name == 'kernel-6.12' && 'linux-image-6.12-amd64' || 'linux-image-amd64' }}
        run: |
          docker run --rm --volume "$PWD/tests/e2e/vm:/vm:ro" --volume "$HOME/.cache/holdfast/tools:/tools" debian:12 sh -ec "
              apt-get update --quiet
              apt-get install --yes --quiet kmod xz-utils
              /vm/unpack $PACKAGE /tools/$PACKAGE"
      - name: cargo xtask ${{ inputs.task }}
        timeout-minutes: ${{ inputs.minutes }}
        env:
          TASKS: ${{ inputs.task }}
          SEED: ${{ inputs.seed }}
          REGISTRY: ${{ vars.REGISTRY }}
        run: |
          export HOLDFAST_TOOLS=$HOME/.cache/holdfast/tools
          [ -z "$SEED" ] || export HOLDFAST_SEED=$SEED
          # The system tiers need root, which uses the runner's toolchains.
          while read -r task; do
              sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" xargs --no-run-if-empty cargo xtask <<< "$task"
          done <<< "$TASKS"
      - name: Pack the logs
        if: failure()
        # An artifact cannot have the colons of some file names, and would follow the Nodes' links.
        run: |
          [ -d target/e2e ] || exit 0
          # After a timeout the tests still write, for which tar exits with 1.
          sudo tar --create --gzip --file "$RUNNER_TEMP/logs.tar.gz" \
              --exclude=disk --exclude=etcd --exclude=images target/e2e || [ $? = 1 ]
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ inputs.name }}-${{ github.run_attempt }}
          path: ${{ runner.temp }}/logs.tar.gz
          if-no-files-found: ignore
          retention-days: 14
      - name: Give root's files to the user who saves the caches
        run: sudo chown --recursive "$(id -u):$(id -g)" target ~/.cargo ~/.cache/holdfast
      - uses: actions/upload-artifact@v7
        if: inputs.uploads-dist
        with:
          name: ${{ inputs.name }}
          path: target/artifacts
          if-no-files-found: error
          overwrite: true
