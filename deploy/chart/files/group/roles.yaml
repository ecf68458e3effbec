# `cargo xtask generate` copies this from deploy/group/roles.yaml.
# Maps users and groups to Holdfast's roles: see docs/operations/security.md.
# The replicas pick up a change within about a minute, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-roles
data:
  roles.yaml: |
    node: {groups: ["holdfast:nodes"]}
    viewer: {groups: ["holdfast:viewers"]}
    operator: {groups: ["holdfast:operators"]}
    admin: {groups: ["holdfast:admins"]}
