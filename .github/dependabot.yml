version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      # Before 1.0 a minor version may break callers, so each of those gets its own pull request.
      patches:
        update-types: [patch]
    ignore:
      # Cargo.toml says why these are pinned.
      - dependency-name: bincode
      - dependency-name: sled

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
