name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/xtask.yaml
    with:
      name: ci
      task: ci
      cargo-cache: dev
      minutes: 120
